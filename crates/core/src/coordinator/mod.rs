//! Finds the coordinator of a consumer group or a transactional id.
//!
//! An id is hashed to one coordinator, which is a partition of an internal topic. `groups` and
//! `transactions` hold what the coordinator's leader does.

pub(crate) mod resolve;

use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

use tidelog_metadata::{Command, Machine};
use tidelog_proto::v1::Error;
use tidelog_raft::{CommandError, Coordinator, Leadership};
use tidelog_state::group::{self, KafkaCommand, Outcome};
use tidelog_types::partitioner::partition_for_key;
use tidelog_types::{
    BrokerId, CONSUMER_GROUPS_TOPIC, ErrorCode, GroupName, PartitionId, RaftGroupId, TopicId,
};
use tokio::time::Instant;
use tracing::info;

use crate::cluster::Cluster;
use crate::cluster::hosted::{ReplicaState, can_serve};
use crate::cluster::route::{Policy, Repeat};
use crate::{Core, Limit, Session, limits};
pub use resolve::compile as compile_pattern;
pub(crate) use resolve::{check_pattern, resolve};

/// A coordinator that this broker leads and is ready to serve.
#[derive(Clone, Debug)]
pub struct LocalCoordinator {
    pub(crate) cluster: Arc<Cluster>,
    /// Its replica on this broker.
    pub coordinator: Coordinator,
    /// This broker's leadership of it.
    pub leadership: Leadership,
}

impl LocalCoordinator {
    /// Proposes a client's command, unless it would give a share group's id to a consumer group.
    pub(crate) async fn propose(&self, command: &group::Command) -> Result<Outcome, CommandError> {
        let id = command.group().as_str();
        if command.creates_group()
            && self.coordinator.group(id).is_none()
            && self.cluster.machine().queues().has_share_group(id)
        {
            // These are Kafka's codes for a group of another type.
            let code = match command {
                group::Command::Kafka { command: KafkaCommand::ClassicJoin { .. }, .. } => {
                    ErrorCode::InconsistentGroupProtocol
                }
                _ => ErrorCode::GroupIdNotFound,
            };
            let message = format!("group {id} is a share group, not a consumer group");
            return Err(CommandError::Refused(group::Rejection { code, message }));
        }
        let outcome = self.coordinator.propose(command).await.inspect_err(|err| {
            if let CommandError::Refused(rejection) = err
                && rejection.is_at_limit()
            {
                self.cluster
                    .limits
                    .report(Limit::Groups, Some(&format!("group {id}: {}", rejection.message)));
            }
        })?;
        crate::queue_readers::note_group(&self.cluster, &self.coordinator, id).await;
        Ok(outcome)
    }
}

impl Cluster {
    /// The Raft group that coordinates a consumer group. `None` until the coordinators are created.
    pub fn coordinator_of(&self, group: &GroupName) -> Option<RaftGroupId> {
        self.coordinator_for(group.as_str())
    }

    /// Like [`Cluster::coordinator_of`], for a group id or a transactional id.
    pub(crate) fn coordinator_for(&self, id: &str) -> Option<RaftGroupId> {
        let coordinators = coordinators(&self.machine()) as u32;
        let number = (coordinators > 0).then(|| partition_for_key(id.as_bytes(), coordinators))?;
        Some(RaftGroupId::new(TopicId::CONSUMER_GROUPS, PartitionId(number)))
    }

    /// The coordinator, if this broker leads it.
    pub fn led_coordinator(self: &Arc<Self>, id: RaftGroupId) -> Option<LocalCoordinator> {
        let replica = self.hosted.find(id)?;
        let leadership = replica.leadership()?;
        let ReplicaState::Coordinator(coordinator) = &replica.state else { return None };
        let coordinator = coordinator.clone();
        // A consumer that found no committed offset during a restore would skip or repeat records.
        let serves = can_serve(&leadership) && !self.machine().tiering().is_restoring_cluster();
        serves.then(|| LocalCoordinator { cluster: Arc::clone(self), coordinator, leadership })
    }

    /// All coordinators that this broker leads.
    pub fn led_coordinators(self: &Arc<Self>) -> Vec<LocalCoordinator> {
        coordinator_ids(&self.machine()).filter_map(|id| self.led_coordinator(id)).collect()
    }
}

/// The Raft groups of all coordinators.
pub(crate) fn coordinator_ids(machine: &Machine) -> impl Iterator<Item = RaftGroupId> + use<> {
    let numbers = 0..coordinators(machine) as u32;
    numbers.map(|number| RaftGroupId::new(TopicId::CONSUMER_GROUPS, PartitionId(number)))
}

/// The number of coordinators. It is 0 until the first call that needs one creates them.
pub fn coordinators(machine: &Machine) -> usize {
    machine.topic(TopicId::CONSUMER_GROUPS).map_or(0, |topic| topic.partitions.len())
}

/// Creates the coordinators if they do not exist yet.
pub async fn create_coordinators(
    core: &Core,
    cluster: &Cluster,
    deadline: Instant,
) -> Result<(), Error> {
    if coordinators(&cluster.machine()) > 0 {
        return Ok(());
    }
    cluster.catch_up(deadline).await?;
    if coordinators(&cluster.machine()) > 0 {
        return Ok(());
    }
    let command = Command::CreateTopic {
        topic: TopicId::CONSUMER_GROUPS,
        name: CONSUMER_GROUPS_TOPIC.to_owned(),
        partitions: Some(core.config.groups.coordinators),
        replication_factor: None,
        configs: Vec::new(),
        rotation: 0,
        unreachable: cluster.dead_brokers(),
    };
    cluster.propose(&command, deadline).await?;
    info!(coordinators = core.config.groups.coordinators, "created the group coordinators");
    Ok(())
}

/// The error from a broker that does not lead the group's coordinator.
pub fn not_coordinator(cluster: &Cluster, group: &GroupName) -> Error {
    let me = cluster.me.broker;
    let message = format!("broker {me} does not lead the coordinator of group {group}");
    Error::new(ErrorCode::NotCoordinator, message)
}

/// The broker that leads the coordinator. Returns `None` if the leader is unknown or unreachable,
/// or if this broker is the leader but is not ready to serve yet.
pub(crate) fn live_leader(cluster: &Arc<Cluster>, coordinator: RaftGroupId) -> Option<BrokerId> {
    if cluster.led_coordinator(coordinator).is_some() {
        return Some(cluster.me.broker);
    }
    let (leader, _) = cluster.leader_of(coordinator)?;
    (leader != cluster.me && cluster.live_brokers().contains(&leader.broker))
        .then_some(leader.broker)
}

/// How a call reaches a coordinator's leader. All such calls are idempotent, so an election causes a
/// delay instead of an error. An attempt leaves the coordinator time to wait for markers.
pub const TO_COORDINATOR: Policy<'static> = Policy {
    repeat: Repeat::Idempotent,
    attempt_timeout: Some(limits::MARKERS_WAIT_MAX.saturating_add(Duration::from_secs(1))),
    is_transient: &is_misrouted,
    no_response: ErrorCode::NotCoordinator,
};

/// Whether the error means that the call did not reach the coordinator's leader.
fn is_misrouted(error: &Error) -> bool {
    matches!(error.error_code(), Ok(ErrorCode::NotCoordinator | ErrorCode::CoordinatorNotAvailable))
}

/// The error for the client, after a call to the coordinator of `subject` has failed with `error`.
pub(crate) fn after_retries(session: &Session, subject: impl Display, error: Error) -> Error {
    if !is_misrouted(&error) || !session.may_forward() {
        return error;
    }
    let message = format!("the coordinator of {subject} has no leader");
    Error::new(ErrorCode::CoordinatorNotAvailable, message)
        .with_retry_after(limits::RETRY_AFTER)
        .with_maybe_written(error.maybe_written)
}
