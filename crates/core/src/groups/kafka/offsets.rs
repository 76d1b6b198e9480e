//! OffsetCommit, TxnOffsetCommit, OffsetFetch and OffsetDelete.

use std::collections::BTreeMap;

use tidelog_state::group::{Command, Committed, Consumer, Group, KafkaCommand, Outcome};
use tidelog_state::transaction::Participant;
use tidelog_types::{ErrorCode, MemberId, Offset, TransactionalId};
use tracing::info;

use super::local::{LocalGroup, instance_id};
use super::resets::Resets;
use super::{MemberRef, Response};
use crate::auth::{Operation, Resource};
use crate::groups::group_not_found;
use crate::groups::offset_checks::{Deletion, Found, find_all};
use crate::groups::offsets::all_offsets;
use crate::limits::GROUP_OFFSETS_MAX;
use crate::request::at_most;
use crate::security::audit::requests::offsets;
use crate::transactions::coordinator::enlist;
use crate::transactions::{authorized_id, producer};
use crate::{Error, Session, TransactionRef};

/// The most offsets in one coordinator command. This many fit into one log entry, even if each has
/// a metadata string of the maximum length.
const COMMAND_OFFSETS_MAX: usize = 1_500;

/// One value per partition, grouped by topic name and then listed by partition number.
pub type ByTopic<T> = Vec<(String, Vec<(i32, T)>)>;

/// A committed offset.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KafkaOffset {
    /// The offset of the next record to process. Committing a negative one deletes the offset.
    pub offset: i64,
    /// The leader epoch of the last processed record, or -1.
    pub leader_epoch: i32,
    /// Arbitrary text that the client stores with the offset.
    pub metadata: String,
}

/// The result for one partition. An error is only a code without a message, to save memory when a
/// request names very many partitions.
type PartitionResult<T> = Result<T, ErrorCode>;

impl Session {
    /// Commits offsets, and returns one result per partition, in order. `generation` is the classic
    /// generation or the member epoch, and is negative if the caller is not a member. With a
    /// `transaction`, the offsets take effect only if it commits.
    #[inline(never)]
    pub fn commit_kafka_offsets<'a>(
        &'a self,
        group: &'a str,
        member: MemberRef<'a>,
        generation: i32,
        offsets: &'a ByTopic<KafkaOffset>,
        transaction: Option<TransactionRef<'a>>,
    ) -> Response<'a, Vec<PartitionResult<()>>> {
        Box::pin(async move {
            let id =
                transaction.map(|it| authorized_id(self, Operation::Write, it.id)).transpose()?;
            let group = LocalGroup::open(self, Operation::Read, group)?;
            commit(&group, member, generation, offsets, id.zip(transaction)).await
        })
    }

    /// Returns the committed offsets of `partitions`, in order, or all of the group's offsets if
    /// `partitions` is `None`. An unknown group, topic or partition is not an error: it has no
    /// committed offset. With `require_stable`, a partition for which an open transaction has an
    /// offset fails with `UNSTABLE_OFFSET_COMMIT`.
    #[inline(never)]
    pub fn fetch_kafka_offsets<'a>(
        &'a self,
        group: &'a str,
        partitions: Option<&'a ByTopic<()>>,
        require_stable: bool,
    ) -> Response<'a, ByTopic<PartitionResult<Option<KafkaOffset>>>> {
        Box::pin(async move {
            let group = LocalGroup::open(self, Operation::Describe, group)?;
            group.linearize().await?;
            match partitions {
                Some(partitions) => fetch(&group, partitions, require_stable).await,
                None => fetch_all(&group, require_stable).await,
            }
        })
    }

    /// Deletes committed offsets, and returns one result per partition, in order.
    #[inline(never)]
    pub fn delete_kafka_offsets<'a>(
        &'a self,
        group: &'a str,
        partitions: &'a ByTopic<()>,
    ) -> Response<'a, Vec<PartitionResult<()>>> {
        Box::pin(async move {
            let local = LocalGroup::open(self, Operation::Delete, group)?;
            let count = partitions.iter().map(|(_, it)| it.len()).sum();
            at_most(count, GROUP_OFFSETS_MAX, "partitions")?;
            let change = |topic, number| {
                offsets("DeleteOffsets", group, topic, format!("partition={number}"))
            };
            let changes =
                partitions.iter().flat_map(|(topic, it)| it.iter().map(|it| change(topic, it.0)));
            let pending = self.begin_changes(changes);
            let result = delete(&local, partitions).await;
            let errors: Vec<_> = result
                .iter()
                .flatten()
                .map(|it| it.err().map(|code| Error::new(code, "")))
                .collect();
            pending.finish(|index| result.as_ref().err().or_else(|| errors.get(index)?.as_ref()));
            result
        })
    }
}

async fn commit(
    group: &LocalGroup<'_>,
    member: MemberRef<'_>,
    generation: i32,
    offsets: &ByTopic<KafkaOffset>,
    transaction: Option<(TransactionalId, TransactionRef<'_>)>,
) -> Result<Vec<PartitionResult<()>>, Error> {
    let (id, instance) = (MemberId::new(member.id).ok(), instance_id(member.instance)?);
    let found = resolve(group, Operation::Read, offsets).await?;
    let (mut results, mut valid) = (Vec::new(), Vec::new());
    for (found, (_, offset)) in found.into_iter().zip(offsets.iter().flat_map(|(_, it)| it)) {
        let KafkaOffset { offset, leader_epoch, metadata } = offset;
        let offset = Offset(offset.cast_unsigned());
        match found
            .and_then(|found| found.change(offset, Some(*leader_epoch), metadata).map_err(code_of))
        {
            Ok(change) => {
                valid.push((results.len(), change));
                results.push(Ok(()));
            }
            Err(code) => results.push(Err(code)),
        }
    }
    let mut staged = None;
    if let Some((id, TransactionRef { producer, enlistment, .. })) =
        transaction.filter(|_| !valid.is_empty())
    {
        let (core, participant) = (&group.session.core, Participant::Group(group.name.clone()));
        let number = enlist(core, &id, producer, &participant, enlistment, producer::deadline());
        staged = Some((producer, number.await?));
    }
    let is_outsider = id.is_none() && generation < 0 && staged.is_none();
    let resets = is_outsider.then(|| Resets::of_commit(group));
    for chunk in valid.chunks(COMMAND_OFFSETS_MAX) {
        let (member, instance, generation) =
            (id.clone(), instance.clone(), generation.try_into().ok());
        let offsets = chunk.iter().map(|(_, change)| change.clone()).collect();
        let name = group.name.clone();
        let command = match staged {
            Some((producer, number)) => {
                let consumer = Consumer::Kafka { member, instance, generation };
                Command::StageOffsets { group: name, producer, number, consumer, offsets }
            }
            None => {
                let command = KafkaCommand::Commit { member, instance, generation, offsets };
                Command::Kafka { group: name, command }
            }
        };
        let changes = chunk.iter().map(|(_, change)| change);
        let proposal = group.propose_native(command);
        let outcome = match &resets {
            Some(resets) => resets.audit(changes, proposal).await?,
            None => proposal.await?,
        };
        let Outcome::Committed(stored) = outcome else {
            unreachable!("a commit returns one result per offset");
        };
        for ((index, _), stored) in chunk.iter().zip(stored) {
            results[*index] = stored.map(drop).map_err(|rejection| rejection.code);
        }
    }
    // As in Kafka, a commit shows that the member is alive.
    if let Some(id) = id.filter(|_| !valid.is_empty()) {
        group.record_heartbeat(&id);
    }
    Ok(results)
}

async fn fetch(
    group: &LocalGroup<'_>,
    requested: &ByTopic<()>,
    require_stable: bool,
) -> Result<ByTopic<PartitionResult<Option<KafkaOffset>>>, Error> {
    let mut found = resolve(group, Operation::Describe, requested).await?.into_iter();
    let offset = |committed: &Committed| KafkaOffset {
        offset: committed.offset.to_wire(),
        leader_epoch: committed.leader_epoch.unwrap_or(-1),
        metadata: committed.metadata.clone(),
    };
    Ok(group.read(|known| {
        let look_up = |found: PartitionResult<Found>| match found {
            Ok(at)
                if require_stable
                    && known.is_some_and(|it| it.is_unstable(at.topic, at.partition)) =>
            {
                Err(ErrorCode::UnstableOffsetCommit)
            }
            Ok(at) => Ok(known.and_then(|it| it.committed(at.topic, at.partition)).map(offset)),
            Err(ErrorCode::UnknownTopicOrPartition) => Ok(None),
            Err(code) => Err(code),
        };
        let of_topic = |(topic, partitions): &(String, Vec<(i32, ())>)| {
            let numbers = partitions.iter().map(|(number, ())| *number);
            (topic.clone(), numbers.zip(found.by_ref().map(look_up)).collect())
        };
        requested.iter().map(of_topic).collect()
    }))
}

async fn fetch_all(
    group: &LocalGroup<'_>,
    require_stable: bool,
) -> Result<ByTopic<PartitionResult<Option<KafkaOffset>>>, Error> {
    let Some(known) = group.led.coordinator.group(group.name.as_str()) else {
        return Ok(Vec::new());
    };
    let mut topics: BTreeMap<String, BTreeMap<_, _>> = BTreeMap::new();
    for stored in all_offsets(&group.led, &known).await? {
        let offset = stored.committed.map(|it| KafkaOffset {
            offset: it.offset,
            leader_epoch: it.leader_epoch,
            metadata: it.metadata,
        });
        topics.entry(stored.topic).or_default().insert(stored.partition as i32, Ok(offset));
    }
    for unstable in known.unstable_offsets().filter(|_| require_stable) {
        let partitions = topics.entry(unstable.name.to_string()).or_default();
        partitions.insert(unstable.partition.0 as i32, Err(ErrorCode::UnstableOffsetCommit));
    }
    topics.retain(|topic, _| group.session.may_describe(Resource::Topic(topic)));
    Ok(topics.into_iter().map(|(topic, partitions)| (topic, Vec::from_iter(partitions))).collect())
}

async fn delete(
    group: &LocalGroup<'_>,
    requested: &ByTopic<()>,
) -> Result<Vec<PartitionResult<()>>, Error> {
    let found = resolve(group, Operation::Read, requested).await?;
    group.linearize().await?;
    let (results, partitions) = group.read(|known: Option<&Group>| {
        let known = known.ok_or_else(|| group_not_found(&group.name))?;
        let mut deletion = Deletion::new(&group.name, known)?;
        let results =
            found.into_iter().map(|found| deletion.add(found?).map_err(code_of)).collect();
        Ok::<_, Error>((results, deletion.partitions))
    })?;
    if !partitions.is_empty() {
        let count = partitions.len();
        group
            .propose_native(Command::DeleteOffsets { group: group.name.clone(), partitions })
            .await?;
        info!(group = %group.name, partitions = count, "group offsets deleted");
    }
    Ok(results)
}

/// Authorizes and looks up each partition, in order. Internal topics don't exist for Kafka clients.
async fn resolve<T>(
    group: &LocalGroup<'_>,
    operation: Operation,
    requested: &ByTopic<T>,
) -> Result<Vec<PartitionResult<Found>>, Error> {
    let cluster = &group.led.cluster;
    let find_topic = |(name, partitions): &(String, Vec<(i32, T)>)| {
        let authorized = group.session.authorize(operation, Resource::Topic(name));
        let find = |number: i32| {
            authorized.as_ref().map_err(|_| ErrorCode::TopicAuthorizationFailed)?;
            let number = u32::try_from(number).ok();
            let found = number.and_then(|number| Found::find(cluster, name, number, "").ok());
            found.ok_or(ErrorCode::UnknownTopicOrPartition)
        };
        Vec::from_iter(partitions.iter().map(|(number, _)| find(*number)))
    };
    let is_unknown =
        |found: &PartitionResult<Found>| matches!(found, Err(ErrorCode::UnknownTopicOrPartition));
    find_all(cluster, || requested.iter().flat_map(find_topic).collect(), is_unknown).await
}

fn code_of(error: Error) -> ErrorCode {
    error.error_code().unwrap_or(ErrorCode::UnknownServerError)
}
