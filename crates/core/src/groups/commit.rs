//! `CommitOffsets`, `CommitTransactionOffsets` and `SeekGroup` (an offset reset). They store a
//! consumer group's offsets, after checking them against each partition's high watermark.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::stream::{self, StreamExt};
use tidelog_proto::v1::commit_offsets_result::Result as CommitResult;
use tidelog_proto::v1::offset_spec::Spec;
use tidelog_proto::v1::seek_group_result::Result as SeekResult;
use tidelog_proto::v1::{
    CommitOffsetsRequest, CommitOffsetsResponse, CommitOffsetsResult,
    CommitTransactionOffsetsRequest, CommitTransactionOffsetsResponse, CommittedOffset, Error,
    OffsetBound, OffsetCommit, SeekGroupRequest, SeekGroupResponse, SeekGroupResult, SeekTarget,
};
use tidelog_state::group::{Command, Committer, Consumer, OffsetChange, Outcome};
use tidelog_state::transaction::Participant;
use tidelog_types::transaction::Isolation;
use tidelog_types::{CollectTree, ErrorCode, GroupName, Offset, failpoint};
use tracing::info;

use super::coordinator::new_partitions;
use super::heartbeat::committed_to_proto;
use super::offset_checks::Found;
use super::route::{Call, to_coordinator};
use super::{command_error, member_id};
use crate::auth::Operation;
use crate::cluster::rejected;
use crate::coordinator::LocalCoordinator;
use crate::fetch::offsets::find_offset;
use crate::request::{at_most, invalid};
use crate::transactions::coordinator::{Enlistment, enlist};
use crate::transactions::route::prepare;
use crate::transactions::{authorized_id, producer, transactional_id};
use crate::{Session, limits};

/// The maximum number of concurrent high watermark lookups.
const CONCURRENCY_MAX: usize = 32;

impl Call for CommitOffsetsRequest {
    const OPERATION: Operation = Operation::Read;

    fn topics(&self) -> impl Iterator<Item = &String> {
        self.offsets.iter().map(|it| &it.topic)
    }

    fn without_coordinators(&self) -> Option<Result<CommitOffsetsResponse, Error>> {
        None
    }

    fn group_id(&self) -> &str {
        &self.group_id
    }

    fn mark_maybe_written(response: &mut CommitOffsetsResponse) {
        mark_maybe_written(&mut response.results);
    }

    async fn handle(
        &self,
        session: &Session,
        led: &LocalCoordinator,
        group: &GroupName,
    ) -> Result<CommitOffsetsResponse, Error> {
        let command =
            |committer, offsets| Command::Commit { group: group.clone(), committer, offsets };
        let results = commit(session, led, group, self, command).await?;
        failpoint!("answer", "commit", Before);
        Ok(CommitOffsetsResponse { results })
    }
}

/// Handles `CommitTransactionOffsets`.
pub(crate) async fn commit_in_transaction(
    session: &Session,
    request: CommitTransactionOffsetsRequest,
) -> Result<CommitTransactionOffsetsResponse, Error> {
    authorized_id(session, Operation::Write, &request.transactional_id)?;
    producer::identity(request.producer)?;
    if request.commit.is_none() {
        return Err(invalid("`commit` is missing: set the group and its offsets"));
    }
    prepare(&session.core, producer::deadline()).await?;
    to_coordinator(session, request).await
}

impl Call for CommitTransactionOffsetsRequest {
    const OPERATION: Operation = Operation::Read;

    fn topics(&self) -> impl Iterator<Item = &String> {
        self.commit.iter().flat_map(Call::topics)
    }

    fn without_coordinators(&self) -> Option<Result<CommitTransactionOffsetsResponse, Error>> {
        None
    }

    fn group_id(&self) -> &str {
        self.commit.as_ref().map_or("", |commit| &commit.group_id)
    }

    fn mark_maybe_written(response: &mut CommitTransactionOffsetsResponse) {
        mark_maybe_written(&mut response.results);
    }

    async fn handle(
        &self,
        session: &Session,
        led: &LocalCoordinator,
        group: &GroupName,
    ) -> Result<CommitTransactionOffsetsResponse, Error> {
        let (id, producer) =
            (transactional_id(&self.transactional_id)?, producer::identity(self.producer)?);
        let (participant, deadline) = (Participant::Group(group.clone()), producer::deadline());
        let number =
            enlist(&session.core, &id, producer, &participant, Enlistment::Implicit, deadline)
                .await?;
        let command = |committer, offsets| Command::StageOffsets {
            group: group.clone(),
            producer,
            number,
            consumer: Consumer::Native(committer),
            offsets,
        };
        let request = self.commit.as_ref().expect("a request without a commit has no group id");
        Ok(CommitTransactionOffsetsResponse {
            results: commit(session, led, group, request, command).await?,
        })
    }
}

/// Checks the offsets of `request`, and proposes the valid ones in `command`.
async fn commit(
    session: &Session,
    led: &LocalCoordinator,
    group: &GroupName,
    request: &CommitOffsetsRequest,
    command: impl FnOnce(Option<Committer>, Vec<OffsetChange>) -> Command,
) -> Result<Vec<CommitOffsetsResult>, Error> {
    at_most(request.offsets.len(), limits::GROUP_OFFSETS_MAX, "offsets")?;
    let committer = match request.member_id.as_str() {
        "" => None,
        id => Some(Committer { member: member_id(id)?, epoch: request.member_epoch }),
    };
    let checked = check_all(session, led, request.offsets.iter().map(Target::of_commit)).await;
    let results = store_offsets(led, checked, |offsets| command(committer, offsets)).await;
    let result = |result| CommitOffsetsResult {
        result: Some(match result {
            Ok(Stored::Committed(committed)) => CommitResult::Committed(committed),
            Ok(Stored::Previous(_)) => unreachable!("a commit returns committed offsets"),
            Err(error) => CommitResult::Error(error),
        }),
    };
    Ok(results.map_err(|err| command_error(led, group, err))?.into_iter().map(result).collect())
}

fn mark_maybe_written(results: &mut [CommitOffsetsResult]) {
    for result in results {
        if let Some(CommitResult::Error(error)) = &mut result.result {
            error.maybe_written = true;
        }
    }
}

impl Call for SeekGroupRequest {
    const OPERATION: Operation = Operation::Read;

    fn topics(&self) -> impl Iterator<Item = &String> {
        self.targets.iter().map(|it| &it.topic)
    }

    fn without_coordinators(&self) -> Option<Result<SeekGroupResponse, Error>> {
        None
    }

    fn group_id(&self) -> &str {
        &self.group_id
    }

    fn prepare(&mut self, session: &Session) -> Result<(), Error> {
        if self.seek_id.is_empty() {
            self.seek_id = session.core.env.random_uuid().to_string();
        }
        Ok(())
    }

    fn mark_maybe_written(response: &mut SeekGroupResponse) {
        for result in &mut response.results {
            if let Some(SeekResult::Error(error)) = &mut result.result {
                error.maybe_written = true;
            }
        }
    }

    async fn handle(
        &self,
        session: &Session,
        led: &LocalCoordinator,
        group: &GroupName,
    ) -> Result<SeekGroupResponse, Error> {
        at_most(self.targets.len(), limits::GROUP_OFFSETS_MAX, "offsets")?;
        let token =
            uuid::Uuid::try_parse(&self.seek_id).map_err(|_| invalid("seek_id must be a UUID"))?;
        let known = led.coordinator.group(group.as_str());
        known.map_or(Ok(()), |known| known.check_seekable()).map_err(rejected)?;
        let mut checked = check_all(session, led, self.targets.iter().map(Target::of_seek)).await;
        fail_all_if_retriable(&mut checked);
        let started = start_other_new_partitions(session, led, group, &checked).await;
        started.map_err(|err| command_error(led, group, err))?;
        let results = store_offsets(led, checked, |offsets| Command::Seek {
            group: group.clone(),
            token: token.as_u128(),
            offsets,
        });
        let results = results.await.map_err(|err| command_error(led, group, err))?;
        log_seek(group, &self.targets, &results);
        let result = |result| SeekGroupResult {
            result: Some(match result {
                Ok(Stored::Previous(before)) => SeekResult::Before(before),
                Ok(Stored::Committed(_)) => unreachable!("a seek returns the previous offsets"),
                Err(error) => SeekResult::Error(error),
            }),
        };
        Ok(SeekGroupResponse { results: results.into_iter().map(result).collect() })
    }
}

/// Prepares for an offset reset (a seek) that covers only some partitions of a topic. If any of the
/// other partitions are new, stores offsets that make the group read them from the beginning.
///
/// A partition counts as new if it was created after the group's last commit to its topic. The
/// reset counts as a commit, so afterwards these partitions would no longer look new, and the group
/// could skip their first records.
async fn start_other_new_partitions(
    session: &Session,
    led: &LocalCoordinator,
    name: &GroupName,
    checked: &[Checked],
) -> Result<(), tidelog_raft::CommandError> {
    let targets: BTreeSet<_> =
        checked.iter().flatten().map(|it| (it.topic, it.partition)).collect_tree();
    let topics: BTreeSet<_> = targets.iter().map(|(topic, _)| *topic).collect_tree();
    let mut candidates = match led.coordinator.group(name.as_str()) {
        Some(group) => new_partitions::added_to_committed_topics(&led.cluster.machine(), &group),
        None => Vec::new(),
    };
    candidates.retain(|candidate| {
        let at = candidate.raft_group();
        topics.contains(&at.topic) && !targets.contains(&(at.topic, at.partition))
    });
    new_partitions::start_candidates(&session.core, led, name, candidates).await
}

/// Logs one line per topic, with the old and new offset of each partition that was moved.
fn log_seek(group: &GroupName, targets: &[SeekTarget], results: &[Result<Stored, Error>]) {
    let mut by_topic: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    for (SeekTarget { topic, partition, offset }, result) in targets.iter().zip(results) {
        let Ok(Stored::Previous(before)) = result else { continue };
        let before = if before.offset < 0 { "none".to_owned() } else { before.offset.to_string() };
        by_topic.entry(topic).or_default().push(format!("{partition}: {before} -> {offset}"));
    }
    for (topic, offsets) in by_topic {
        info!(%group, %topic, offsets = offsets.join(", "), "group offsets reset");
    }
}

/// The result of storing one offset. A commit returns the new committed offset, and an offset reset
/// returns the previous one.
enum Stored {
    Committed(CommittedOffset),
    Previous(CommittedOffset),
}

/// One offset of a commit or seek request.
struct Target<'a> {
    topic: &'a str,
    topic_id: &'a str,
    partition: u32,
    offset: i64,
    leader_epoch: Option<i32>,
    metadata: &'a str,
}

impl<'a> Target<'a> {
    fn of_commit(commit: &'a OffsetCommit) -> Self {
        Self {
            topic: &commit.topic,
            topic_id: &commit.topic_id,
            partition: commit.partition,
            offset: commit.offset,
            leader_epoch: commit.leader_epoch,
            metadata: &commit.metadata,
        }
    }

    fn of_seek(target: &'a SeekTarget) -> Self {
        let (topic, partition, offset) = (target.topic.as_str(), target.partition, target.offset);
        Self { topic, topic_id: "", partition, offset, leader_epoch: None, metadata: "" }
    }

    /// Checks that the partition exists and that the offset is not beyond its high watermark.
    async fn check(self, session: &Session, led: &LocalCoordinator) -> Result<OffsetChange, Error> {
        let at = led.cluster.find_fresh(self.topic, self.partition, self.topic_id).await?;
        let out_of_range = |message| Error::new(ErrorCode::OffsetOutOfRange, message);
        let offset = Offset::from_wire(self.offset).ok_or_else(|| {
            out_of_range(format!("offset is {}, but must not be negative", self.offset))
        })?;
        let found = Found::find(&led.cluster, self.topic, self.partition, self.topic_id)?;
        let change = found.change(offset, self.leader_epoch, self.metadata)?;
        // If this broker has a replica of the partition, compare the offset with that replica's
        // high watermark first. The leader's high watermark is never lower, so the leader needs to
        // be asked only if the offset is beyond the local one.
        let here = led.cluster.hosted.find(at);
        let known =
            here.and_then(|replica| Some(replica.partition()?.progress().borrow().high_watermark));
        if known.is_none_or(|known| known < offset) {
            let latest = Spec::Bound(OffsetBound::Latest.into());
            let end = find_offset(
                session,
                &led.cluster,
                self.topic,
                at,
                latest,
                Isolation::ReadUncommitted,
            )
            .await?;
            if offset > end {
                let message = format!(
                    "offset {offset} is beyond the end offset {end} of {}/{}",
                    self.topic, self.partition
                );
                return Err(out_of_range(message));
            }
        }
        Ok(change)
    }
}

type Checked = Result<OffsetChange, Error>;

async fn check_all<'a>(
    session: &Session,
    led: &LocalCoordinator,
    targets: impl ExactSizeIterator<Item = Target<'a>>,
) -> Vec<Checked> {
    let checks: Vec<_> = targets.map(|target| target.check(session, led)).collect();
    let mut checked: Vec<_> = stream::iter(checks).buffered(CONCURRENCY_MAX).collect().await;
    reject_duplicates(&mut checked);
    checked
}

/// If checking any offset of an offset reset failed with a retriable error, fails the valid offsets
/// with that error too. A partial reset could not be completed by a retry, because the coordinator
/// applies each `seek_id` (the reset's idempotency token) only once.
fn fail_all_if_retriable(checked: &mut [Checked]) {
    let retriable = checked.iter().find_map(|it| it.as_ref().err().filter(|error| error.retriable));
    if let Some(retriable) = retriable.cloned() {
        checked.iter_mut().filter(|it| it.is_ok()).for_each(|it| *it = Err(retriable.clone()));
    }
}

/// Proposes all valid offsets in one command, and returns one result per target, in order.
async fn store_offsets(
    led: &LocalCoordinator,
    checked: Vec<Checked>,
    command: impl FnOnce(Vec<OffsetChange>) -> Command,
) -> Result<Vec<Result<Stored, Error>>, tidelog_raft::CommandError> {
    let offsets: Vec<_> = checked.iter().filter_map(|change| change.clone().ok()).collect();
    let count = offsets.len();
    if count == 0 {
        let rejected = checked.into_iter().filter_map(Result::err);
        return Ok(rejected.map(Err).collect());
    }
    let mut done = match led.propose(&command(offsets)).await? {
        Outcome::Committed(results) => {
            let wire = |rejection: tidelog_state::group::Rejection| {
                Error::new(rejection.code, rejection.message)
            };
            let kept = results.into_iter().map(move |result| {
                result.map(|kept| Stored::Committed(committed_to_proto(&kept))).map_err(wire)
            });
            kept.collect::<Vec<_>>()
        }
        Outcome::Sought(before) if before.len() != count => {
            let message = "seek_id was already used to reset other partitions: use a new seek_id";
            (0..count).map(|_| Err(invalid(message).with_maybe_written(true))).collect()
        }
        Outcome::Sought(before) => {
            let none = || CommittedOffset { offset: -1, leader_epoch: -1, ..Default::default() };
            let before =
                before.iter().map(|before| before.as_ref().map_or_else(none, committed_to_proto));
            before.map(|before| Ok(Stored::Previous(before))).collect()
        }
        Outcome::Done => unreachable!("commits and seeks return one result per offset"),
    }
    .into_iter();
    let response = |change: Checked| match change {
        Ok(_) => done.next().expect("each valid offset has a result"),
        Err(error) => Err(error),
    };
    Ok(checked.into_iter().map(response).collect())
}

/// Rejects repeated partitions, because it is ambiguous which of two offsets should win.
fn reject_duplicates(checked: &mut [Checked]) {
    let mut seen = BTreeSet::new();
    for change in checked {
        let Ok(OffsetChange { topic, name, partition, .. }) = change else { continue };
        if !seen.insert((*topic, *partition)) {
            *change =
                Err(invalid(format!("partition {name}/{partition} is named twice in the request")));
        }
    }
}
