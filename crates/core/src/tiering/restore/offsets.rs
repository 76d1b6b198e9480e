//! Restores the committed offsets of consumer groups.

use std::ops::Range;
use std::time::Duration;

use tidelog_proto::v1::{RestoreOffsetsRequest, RestoreOffsetsResponse};
use tidelog_state::group::{Command, Group, OffsetChange};
use tidelog_state::metadata::ClusterId;
use tidelog_types::{ErrorCode, Offset, RaftGroupId};
use tokio::time::Instant;

use super::backup;
use crate::cluster::hosted::ReplicaState;
use crate::cluster::route::LeaderCall;
use crate::cluster::{Cluster, rejected};
use crate::coordinator::{TO_COORDINATOR, create_coordinators, not_coordinator};
use crate::tiering::status::Survey;
use crate::tiering::store::{Context, concurrently};
use crate::tiering::{StoreError, call_failed, failed};
use crate::{Error, invalid};

const TIMEOUT: Duration = Duration::from_secs(10);
const OFFSETS_PER_COMMAND: usize = 500;

/// Sends the offsets of the cluster `lost` to this cluster's coordinators.
pub(super) async fn restore(
    cx: &Context,
    lost: ClusterId,
    survey: &Survey,
) -> Result<(), StoreError> {
    for coordinator in backup::coordinators(cx, lost).await? {
        create_coordinators(&cx.core, &cx.cluster, Instant::now() + TIMEOUT)
            .await
            .map_err(call_failed)?;
        let mut steps = Vec::new();
        for (name, group) in coordinator.groups() {
            for offsets in limited(group, survey).chunks(OFFSETS_PER_COMMAND) {
                steps.push(send(
                    &cx.cluster,
                    Command::Restore { group: name.clone(), offsets: offsets.to_vec() },
                ));
            }
        }
        concurrently(steps.into_iter()).await?;
    }
    Ok(())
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
    if !cluster.machine().tiering().is_restoring_cluster() {
        return Err(Error::new(ErrorCode::ConditionFailed, "the cluster is not being restored"));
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

/// The offsets in restored partitions. Those beyond the restored records move past the gap. All lose their
/// leader epochs, which belong to the other cluster.
fn limited(group: &Group, survey: &Survey) -> Vec<OffsetChange> {
    let offsets = group.offsets().filter_map(|(&(topic, partition), committed)| {
        let report = survey.leader(RaftGroupId::new(topic, partition))?;
        let [restored, log] = [report.remote?, report.local?].map(Range::<Offset>::from);
        Some(OffsetChange {
            topic,
            name: group.topic_name(topic)?.clone(),
            partition,
            offset: if committed.offset < restored.end { committed.offset } else { log.end },
            leader_epoch: None,
            metadata: committed.metadata.clone(),
        })
    });
    offsets.collect()
}

async fn send(cluster: &Cluster, command: Command) -> Result<(), StoreError> {
    let request = RestoreOffsetsRequest { command: command.encode().into() };
    let coordinator = cluster
        .coordinator_of(command.group())
        .ok_or_else(|| failed("the coordinators do not exist yet"))?;
    let call = LeaderCall::new(cluster, coordinator, TO_COORDINATOR, Instant::now() + TIMEOUT);
    call.send_or(&request, || store(cluster, &request)).await.map(drop).map_err(call_failed)
}
