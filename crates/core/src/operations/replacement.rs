//! `ReplaceBroker`, and the part of `ClusterHealth` that reports the brokers that have lost their
//! disks. The controller decides on a replacement: see `controller::replacement`.

use tidelog_metadata::{Broker, Machine, Partition};
use tidelog_proto::v1::{
    ApproveReplacementRequest, ApproveReplacementResponse, BrokerReplacement,
    ClusterHealthResponse, Error, HealthStatus, ReplaceBrokerRequest, ReplaceBrokerResponse,
};
use tidelog_types::{BrokerId, ErrorCode, NodeId, RaftGroupId};

use crate::auth::{Operation, Resource};
use crate::cluster::Cluster;
use crate::cluster::route::{LeaderCall, Policy, Repeat};
use crate::controller::replacement::{self, LostPartitions};
use crate::identity::FIRST_INCARNATION;
use crate::request::admin_deadline;
use crate::{Core, Session};

const TO_CONTROLLER: Policy<'static> = Policy {
    repeat: Repeat::Idempotent,
    attempt_timeout: None,
    is_transient: &|error| {
        matches!(error.error_code(), Ok(ErrorCode::NotController | ErrorCode::RequestTimedOut))
    },
    no_response: ErrorCode::RequestTimedOut,
};

impl Session {
    pub(crate) async fn handle_replace_broker(
        &self,
        request: ReplaceBrokerRequest,
    ) -> Result<ReplaceBrokerResponse, Error> {
        self.authorize(Operation::Alter, Resource::Cluster)?;
        let deadline = admin_deadline(request.timeout_ms)?;
        let cluster = self.core.cluster()?;
        if let Err(error) = cluster.refresh().await {
            let message = format!(
                "cannot replace broker {} while the metadata has no quorum: `tidelog cluster \
                 health` says what to do",
                request.broker_id
            );
            return Err(Error { message, ..error });
        }
        let approval =
            ApproveReplacementRequest { broker_id: request.broker_id, force: request.force };
        let call = LeaderCall::new(&cluster, RaftGroupId::METADATA, TO_CONTROLLER, deadline);
        let approved = call.send_or(&approval, || approve(&self.core, &cluster, approval)).await?;
        // Let a following health check on this broker see the new incarnation.
        drop(cluster.refresh().await);
        Ok(ReplaceBrokerResponse { incarnation: approved.incarnation })
    }
}

/// Carries out an approval on the controller.
pub(crate) async fn approve(
    core: &Core,
    cluster: &Cluster,
    request: ApproveReplacementRequest,
) -> Result<ApproveReplacementResponse, Error> {
    let lost = if request.force { LostPartitions::Abandon } else { LostPartitions::Refuse };
    let approved = replacement::approve(core, cluster, BrokerId(request.broker_id), lost).await?;
    Ok(ApproveReplacementResponse { incarnation: approved.0 })
}

/// Adds to `health` the brokers that wait to be replaced or are refilling.
pub(super) fn with_replacements(
    core: &Core,
    cluster: &Cluster,
    mut health: ClusterHealthResponse,
) -> ClusterHealthResponse {
    let (machine, live) = (cluster.machine(), cluster.node.live());
    for broker in machine.brokers() {
        let id = broker.id;
        let waiting = !live.contains(&broker.node()) && core.handshake.has_called_empty(id);
        let refilling = count_refilling(cluster, &machine, broker);
        let advice = if waiting {
            health.summary += &format!("; broker {id} has lost its disk");
            advice_while_waiting(core, cluster, &health, id)
        } else if refilling > 0 {
            health.summary += &format!("; broker {id} is refilling");
            format!("broker {id} was replaced, and has yet to copy {refilling} of its replicas")
        } else {
            continue;
        };
        if health.status() == HealthStatus::Healthy {
            health.set_status(HealthStatus::Degraded);
        }
        health.replacements.push(BrokerReplacement { broker_id: id.0, waiting, refilling, advice });
    }
    health
}

fn advice_while_waiting(
    core: &Core,
    cluster: &Cluster,
    health: &ClusterHealthResponse,
    id: BrokerId,
) -> String {
    let next = if health.controller_id.is_none() {
        format!(
            "it cannot be replaced without a quorum. Start the brokers that are down, or restore a \
             lost disk. If a majority of the disks is permanently lost, preview the recovery with \
             `tidelog partition unsafe-recover --all --from {} --dry-run`",
            cluster.me.broker
        )
    } else if core.config.replicas.auto_replace {
        format!(
            "the controller replaces it once all its Raft groups have a quorum without it. \
             `tidelog cluster replace {id}` names any obstacle"
        )
    } else {
        format!("restore the disk and restart the broker, or run `tidelog cluster replace {id}`")
    };
    format!("broker {id} waits with an empty data directory: {next}")
}

/// The number of Raft groups in which the current incarnation of `broker` has yet to take the place
/// of an earlier one.
fn count_refilling(cluster: &Cluster, machine: &Machine, broker: &Broker) -> u32 {
    if broker.incarnation == FIRST_INCARNATION {
        return 0;
    }
    let is_old = |node: &NodeId| node.broker == broker.id && *node != broker.node();
    // An unsafe recovery has already dropped the old incarnation from the voters.
    let was_declared_lost = cluster.node.lost().iter().any(is_old);
    let refills = |partition: &Partition| {
        let is_missing = was_declared_lost
            && partition.replicas.contains(&broker.id)
            && partition.voters.len() < partition.replicas.len();
        let has_source = partition.voters.iter().any(|node| !machine.has_removed(*node));
        has_source && (is_missing || partition.voters.iter().any(is_old))
    };
    let partitions = machine.live_partitions().filter(|(_, partition)| refills(partition)).count();
    let in_metadata = cluster.metadata.raft_status().voters.iter().any(is_old);
    u32::try_from(partitions + usize::from(in_metadata)).unwrap_or(u32::MAX)
}
