//! Fetches and deletes committed offsets.

use std::collections::{BTreeMap, BTreeSet};

use tidelog_proto::v1::{
    DeleteOffsetsRequest, DeleteOffsetsResponse, DeleteOffsetsResult, Error, FetchOffsetsRequest,
    FetchOffsetsResponse, GroupOffset, TopicPartition,
};
use tidelog_state::group::{Command, Group};
use tidelog_state::metadata::TopicState;
use tidelog_types::{ErrorCode, GroupName, PartitionId, RaftGroupId, TopicId, TopicName};
use tracing::info;

use super::heartbeat::committed_to_proto;
use super::kafka::consumer_protocol;
use super::route::Call;
use super::{command_error, group_not_found, propose};
use crate::auth::{Operation, Resource};
use crate::coordinator::LocalCoordinator;
use crate::request::at_most;
use crate::{Session, limits};

impl Call for FetchOffsetsRequest {
    const OPERATION: Operation = Operation::Describe;

    fn topics(&self) -> impl Iterator<Item = &String> {
        self.partitions.iter().map(|it| &it.topic)
    }

    fn hide_unauthorized(response: &mut FetchOffsetsResponse, session: &Session) {
        response.offsets.retain(|it| session.may_describe(Resource::Topic(&it.topic)));
    }

    fn without_coordinators(&self) -> Option<Result<FetchOffsetsResponse, Error>> {
        let offsets =
            self.partitions.iter().map(|requested| group_offset(requested, None)).collect();
        Some(Ok(FetchOffsetsResponse { offsets }))
    }

    fn prepare(&mut self, _: &Session) -> Result<(), Error> {
        at_most(self.partitions.len(), limits::GROUP_OFFSETS_MAX, "partitions")
    }

    fn group_id(&self) -> &str {
        &self.group_id
    }

    async fn handle(
        &self,
        _: &Session,
        led: &LocalCoordinator,
        group: &GroupName,
    ) -> Result<FetchOffsetsResponse, Error> {
        // Confirm leadership, so that the response includes all earlier commits, even those of a
        // previous leader.
        let confirmed = led.coordinator.linearize().await;
        confirmed.map_err(|err| command_error(led, group, err))?;
        let known = led.coordinator.group(group.as_str());
        if self.partitions.is_empty() {
            let offsets = match known {
                Some(known) => all_offsets(led, &known).await?,
                None => Vec::new(),
            };
            return Ok(FetchOffsetsResponse { offsets });
        }
        let raft_groups = find_partitions(led, &self.partitions).await?;
        let offset = |(requested, at): (&TopicPartition, Result<RaftGroupId, Error>)| {
            let committed = known.as_ref().zip(at.ok());
            let committed =
                committed.and_then(|(known, at)| known.committed(at.topic, at.partition));
            group_offset(requested, committed.map(committed_to_proto))
        };
        let offsets = self.partitions.iter().zip(raft_groups).map(offset).collect();
        Ok(FetchOffsetsResponse { offsets })
    }
}

fn group_offset(
    requested: &TopicPartition,
    committed: Option<tidelog_proto::v1::CommittedOffset>,
) -> GroupOffset {
    GroupOffset { topic: requested.topic.clone(), partition: requested.partition, committed }
}

/// Resolves partitions to their Raft groups. If one is unknown, refreshes the metadata once, so
/// that a newly created topic is not reported as missing.
async fn find_partitions(
    led: &LocalCoordinator,
    requested: &[TopicPartition],
) -> Result<Vec<Result<RaftGroupId, Error>>, Error> {
    let find =
        |requested: &TopicPartition| led.cluster.find(&requested.topic, requested.partition, "");
    let found: Vec<_> = requested.iter().map(find).collect();
    if found.iter().all(Result::is_ok) {
        return Ok(found);
    }
    led.cluster.refresh().await?;
    Ok(requested.iter().map(find).collect())
}

/// Returns the group's offsets in topics that still exist. A topic that was deleted and re-created
/// does not inherit the old offsets.
pub(super) async fn all_offsets(
    led: &LocalCoordinator,
    group: &Group,
) -> Result<Vec<GroupOffset>, Error> {
    let machine = led.cluster.machine();
    if group.offsets().any(|((topic, _), _)| machine.topic(*topic).is_none()) {
        led.cluster.refresh().await?;
    }
    let machine = led.cluster.machine();
    let offset = |(at, committed): (&(TopicId, PartitionId), &_)| {
        let (topic, partition) = *at;
        let topic = machine.topic(topic).filter(|topic| topic.state == TopicState::Live)?;
        let (topic, PartitionId(partition)) = (topic.name.to_string(), partition);
        Some(GroupOffset { topic, partition, committed: Some(committed_to_proto(committed)) })
    };
    let mut offsets: Vec<_> = group.offsets().filter_map(offset).collect();
    offsets.sort_by(|a, b| (&a.topic, a.partition).cmp(&(&b.topic, b.partition)));
    Ok(offsets)
}

impl Call for DeleteOffsetsRequest {
    const OPERATION: Operation = Operation::Delete;

    fn topics(&self) -> impl Iterator<Item = &String> {
        self.partitions.iter().map(|it| &it.topic)
    }

    fn group_id(&self) -> &str {
        &self.group_id
    }

    async fn handle(
        &self,
        _: &Session,
        led: &LocalCoordinator,
        group: &GroupName,
    ) -> Result<DeleteOffsetsResponse, Error> {
        at_most(self.partitions.len(), limits::GROUP_OFFSETS_MAX, "partitions")?;
        let known = led.coordinator.group(group.as_str()).ok_or_else(|| group_not_found(group))?;
        let classic = classic_subscriptions(&known)?;
        let mut deleted = BTreeSet::new();
        let check = |at: Result<RaftGroupId, Error>| {
            let at = at?;
            let name = known.topic_name(at.topic);
            if let Some(name) = name.filter(|name| is_subscribed(&known, &classic, name)) {
                let message = format!(
                    "cannot delete the offsets while a member of group {group} subscribes to \
                     topic {name}"
                );
                return Err(Error::new(ErrorCode::GroupSubscribedToTopic, message));
            }
            deleted.insert((at.topic, at.partition));
            Ok(())
        };
        let checked: Vec<_> =
            find_partitions(led, &self.partitions).await?.into_iter().map(check).collect();
        // Delete all the offsets in one command. Deleting the last offset of a group without
        // members also deletes the group, so a further command would fail.
        let done = if deleted.is_empty() {
            Ok(())
        } else {
            let command = Command::DeleteOffsets { group: group.clone(), partitions: deleted };
            propose(led, group, &command).await
        };
        if done.is_ok() {
            log_deletion(group, &self.partitions, &checked);
        }
        let result = |checked: Result<(), Error>| DeleteOffsetsResult {
            error: checked.and_then(|()| done.clone()).err(),
        };
        Ok(DeleteOffsetsResponse { results: checked.into_iter().map(result).collect() })
    }
}

/// The topics that the group's classic members subscribe to. Fails if that cannot be known, for
/// example because the members are Connect workers.
pub(super) fn classic_subscriptions(group: &Group) -> Result<BTreeSet<&str>, Error> {
    let mut topics = BTreeSet::new();
    let Some(classic) = group.classic() else { return Ok(topics) };
    for (_, member) in classic.members() {
        topics.extend(consumer_protocol::subscription(classic, member).ok_or_else(|| {
            let message =
                "cannot delete offsets while the group has members that are not consumers";
            Error::new(ErrorCode::NonEmptyGroup, message)
        })?);
    }
    Ok(topics)
}

/// Whether any member subscribes to the topic, given the group's [`classic_subscriptions`].
pub(super) fn is_subscribed(group: &Group, classic: &BTreeSet<&str>, topic: &TopicName) -> bool {
    classic.contains(topic.as_str()) || group.subscribes(topic)
}

/// Logs one line per topic whose offsets were deleted.
fn log_deletion(group: &GroupName, requested: &[TopicPartition], checked: &[Result<(), Error>]) {
    let mut by_topic: BTreeMap<&str, Vec<u32>> = BTreeMap::new();
    for (requested, _) in requested.iter().zip(checked).filter(|(_, checked)| checked.is_ok()) {
        by_topic.entry(&requested.topic).or_default().push(requested.partition);
    }
    for (topic, partitions) in by_topic {
        info!(%group, %topic, ?partitions, "group offsets deleted");
    }
}
