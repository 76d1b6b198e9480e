//! Restores the committed offsets of consumer groups.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use tidelog_core::cluster::hosted::ReplicaState;
use tidelog_core::cluster::route::LeaderCall;
use tidelog_core::cluster::{Cluster, rejected};
use tidelog_core::coordinator::{TO_COORDINATOR, create_coordinators, not_coordinator};
use tidelog_core::groups::COPIED;
use tidelog_core::{Error, invalid};
use tidelog_proto::v1::{RestoreOffsetsRequest, RestoreOffsetsResponse};
use tidelog_state::ClusterId;
use tidelog_state::group::{Command, Group, Machine, OffsetChange};
use tidelog_types::{
    CollectTree, ErrorCode, GroupName, Offset, PartitionId, RaftGroupId, Timestamp, TopicId,
};
use tokio::time::Instant;

use super::backup;
use super::preview::missing_offsets;
use crate::intent::Intent;
use crate::status::Survey;
use crate::store::{Context, concurrently};
use crate::{StoreError, call_failed, failed};

const TIMEOUT: Duration = Duration::from_secs(10);
const OFFSETS_PER_COMMAND: usize = 500;

/// The coordinators at an earlier time, if the groups are rewound. The timestamps of the input would not do,
/// because a lagging group reads old records.
#[derive(Default)]
pub(crate) struct Rewind(Option<Vec<Machine>>);

impl Rewind {
    pub(crate) async fn read(
        cx: &Context,
        lost: ClusterId,
        time: Option<Timestamp>,
    ) -> Result<Self, StoreError> {
        Ok(Self(match time {
            Some(_) => Some(backup::coordinators(cx, lost, time).await?),
            None => None,
        }))
    }

    /// The offsets that a group had. It starts its other partitions from the beginning.
    pub(crate) fn offsets(
        &self,
        name: &GroupName,
    ) -> Option<BTreeMap<(TopicId, PartitionId), Offset>> {
        let groups =
            self.0.as_ref()?.iter().filter_map(|coordinator| coordinator.group(name.as_str()));
        Some(
            groups
                .flat_map(|group| group.offsets())
                .map(|(partition, committed)| (*partition, committed.offset))
                .collect_tree(),
        )
    }
}

/// Sends the offsets of the cluster `lost` to this cluster's coordinators.
pub(super) async fn restore(
    cx: &Context,
    lost: ClusterId,
    survey: &Survey,
) -> Result<(), StoreError> {
    cx.confirm_store(Intent::Upload).await?;
    let machine = cx.cluster.machine();
    let plan = machine.tiering().plan();
    let coordinators = backup::coordinators(cx, lost, None).await?;
    missing(coordinators.len(), plan.coordinators as usize)?;
    let rewind = Rewind::read(cx, lost, plan.rewind_to).await?;
    for coordinator in coordinators {
        create_coordinators(&cx.core, &cx.cluster, Instant::now() + TIMEOUT)
            .await
            .map_err(call_failed)?;
        let offsets = coordinator
            .groups()
            .map(|(name, group)| (name.clone(), limited(name, group, survey, &rewind, &machine)));
        send_all(cx, offsets.collect()).await?;
    }
    Ok(())
}

/// Fails if the store has the snapshots of too few coordinators.
pub(super) fn missing(found: usize, expected: usize) -> Result<(), StoreError> {
    missing_offsets(found, expected).map(failed).map_or(Ok(()), Err)
}

/// Stores those offsets of each group that its coordinator lacks.
pub(super) async fn send_all(
    cx: &Context,
    groups: Vec<(GroupName, Vec<OffsetChange>)>,
) -> Result<(), StoreError> {
    let mut steps = Vec::new();
    for (name, offsets) in groups {
        for offsets in offsets.chunks(OFFSETS_PER_COMMAND) {
            let command = Command::Restore { group: name.clone(), offsets: offsets.to_vec() };
            steps.push(send(&cx.cluster, command));
        }
    }
    concurrently(steps.into_iter()).await.map(drop)
}

/// Commits restored offsets in a coordinator that this broker leads.
pub(crate) async fn store(
    cluster: &Cluster,
    request: &RestoreOffsetsRequest,
) -> Result<RestoreOffsetsResponse, Error> {
    let command = Command::decode(&request.command)
        .ok()
        .filter(|command| matches!(command, Command::Restore { .. }));
    let command = command.ok_or_else(|| invalid("malformed offsets"))?;
    let tables = Arc::clone(cluster.machine().tiering());
    if !tables.is_restoring_cluster() && tables.restoring().is_empty() {
        return Err(Error::new(ErrorCode::ConditionFailed, "nothing is being restored"));
    }
    let elsewhere = || not_coordinator(cluster, command.group());
    let replica = cluster
        .coordinator_of(command.group())
        .and_then(|id| cluster.hosted.find(id))
        .ok_or_else(elsewhere)?;
    let ReplicaState::Coordinator(coordinator) = &replica.state else { return Err(elsewhere()) };
    match coordinator.propose(&command).await {
        Ok(_) => Ok(RestoreOffsetsResponse {}),
        Err(tidelog_raft::CommandError::Refused(refusal)) => Err(rejected(refusal)),
        Err(_) => Err(elsewhere()),
    }
}

/// The offsets in restored partitions, and in deleted topics that can still be restored. All lose their leader
/// epochs, which belong to the other cluster.
fn limited(
    name: &GroupName,
    group: &Group,
    survey: &Survey,
    rewind: &Rewind,
    machine: &tidelog_metadata::Machine,
) -> Vec<OffsetChange> {
    let earlier = rewind.offsets(name);
    let offsets = group.offsets().filter_map(|(&(topic, partition), committed)| {
        let (restored, end) = match machine.tiering().deleted().contains_key(&topic) {
            true => (Offset::ZERO..committed.offset, committed.offset),
            false => bounds(survey, RaftGroupId::new(topic, partition))?,
        };
        let rewound = earlier.as_ref().map(|earlier| earlier.get(&(topic, partition)).copied());
        let offset = rewind_to(committed.offset, rewound, restored.start);
        assert!(offset <= committed.offset, "a rewind skips no record");
        // A mirror must not lower what a client has committed on the copy.
        let is_own = machine.mirrors().copying(topic).is_some() && committed.leader_epoch != COPIED;
        Some(OffsetChange {
            topic,
            name: group.topic_name(topic)?.clone(),
            partition,
            offset: within(offset, &restored, end),
            leader_epoch: COPIED.filter(|_| !is_own),
            metadata: if offset == committed.offset {
                committed.metadata.clone()
            } else {
                String::new()
            },
        })
    });
    offsets.collect()
}

/// The offsets of a partition's restored records, and the end of the gap after them.
pub(super) fn bounds(survey: &Survey, partition: RaftGroupId) -> Option<(Range<Offset>, Offset)> {
    let report = survey.leader(partition)?;
    let [restored, log] = [report.remote?, report.local?].map(Range::<Offset>::from);
    Some((restored, log.end))
}

/// Moves an offset beyond the `restored` records to the `end` of the gap.
pub(super) fn within(offset: Offset, restored: &Range<Offset>, end: Offset) -> Offset {
    if offset < restored.end { offset } else { end }
}

/// Lowers an offset to its value at the time of a rewind. `earlier` is `None` without a rewind, and
/// `Some(None)` if the group had no offset then.
pub(super) fn rewind_to(
    committed: Offset,
    earlier: Option<Option<Offset>>,
    start: Offset,
) -> Offset {
    earlier.map_or(committed, |earlier| committed.min(start.max(earlier.unwrap_or(start))))
}

async fn send(cluster: &Cluster, command: Command) -> Result<(), StoreError> {
    let request = RestoreOffsetsRequest { command: command.encode().into() };
    let coordinator = cluster
        .coordinator_of(command.group())
        .ok_or_else(|| failed("the coordinators do not exist yet"))?;
    let call = LeaderCall::new(cluster, coordinator, TO_COORDINATOR, Instant::now() + TIMEOUT);
    call.send_or(&request, || store(cluster, &request)).await.map(drop).map_err(call_failed)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rewind_never_raises_an_offset_or_lowers_it_to_a_deleted_record() {
        for (why, committed, earlier, expected) in [
            ("no rewind", 50, None, 50),
            ("an earlier offset", 50, Some(Some(30)), 30),
            ("the group has moved back since", 20, Some(Some(30)), 20),
            ("its record was deleted", 50, Some(Some(5)), 10),
            ("the group is newer", 50, Some(None), 10),
        ] {
            let earlier = earlier.map(|offset| offset.map(Offset));
            assert_eq!(
                rewind_to(Offset(committed), earlier, Offset(10)),
                Offset(expected),
                "{why}"
            );
        }
    }
}
