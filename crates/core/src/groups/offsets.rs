//! Fetches and deletes committed offsets.

use std::collections::BTreeMap;

use tidelog_metadata::TopicState;
use tidelog_proto::v1::{
    DeleteOffsetsRequest, DeleteOffsetsResponse, DeleteOffsetsResult, Error, FetchOffsetsRequest,
    FetchOffsetsResponse, GroupOffset, TopicPartition,
};
use tidelog_state::group::{Command, Group};
use tidelog_types::{GroupName, PartitionId, TopicId};
use tracing::info;

use super::heartbeat::committed_to_proto;
use super::offset_checks::{Deletion, Found, find_all};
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
        let found = find_partitions(led, &self.partitions).await?;
        let offset = |(requested, at): (&TopicPartition, Result<Found, Error>)| {
            let committed = known.as_ref().zip(at.ok());
            let committed =
                committed.and_then(|(known, at)| known.committed(at.topic, at.partition));
            group_offset(requested, committed.map(committed_to_proto))
        };
        let offsets = self.partitions.iter().zip(found).map(offset).collect();
        Ok(FetchOffsetsResponse { offsets })
    }
}

fn group_offset(
    requested: &TopicPartition,
    committed: Option<tidelog_proto::v1::CommittedOffset>,
) -> GroupOffset {
    GroupOffset { topic: requested.topic.clone(), partition: requested.partition, committed }
}

async fn find_partitions(
    led: &LocalCoordinator,
    requested: &[TopicPartition],
) -> Result<Vec<Result<Found, Error>>, Error> {
    let find = |one: &TopicPartition| Found::find(&led.cluster, &one.topic, one.partition, "");
    find_all(&led.cluster, || requested.iter().map(find).collect(), Result::is_err).await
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
        let mut deletion = Deletion::new(group, &known)?;
        let found = find_partitions(led, &self.partitions).await?;
        let checked = Vec::from_iter(found.into_iter().map(|found| deletion.add(found?)));
        let deleted = deletion.partitions;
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
