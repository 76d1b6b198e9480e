//! `DrainBroker`, `RemoveBroker` and `DescribeReplicas`: decommissions brokers and lists the
//! replicas that a broker hosts.

use tidelog_metadata::plan::{Obstacle, Shortfall, plan_evacuation};
use tidelog_metadata::{Command, Outcome, Partition, PartitionMove};
use tidelog_proto::v1::{
    DescribeReplicasRequest, DescribeReplicasResponse, DrainBrokerRequest, DrainBrokerResponse,
    Error, RemoveBrokerRequest, RemoveBrokerResponse,
};
use tidelog_types::{BrokerId, ErrorCode, RaftGroupId, TopicId};
use tokio::time::Instant;
use tracing::info;

use crate::Session;
use crate::auth::{Operation, Resource};
use crate::cluster::{Cluster, unexpected};
use crate::controller::balancer::describe_shortfall;
use crate::request::{admin_deadline, invalid, task_failed};

impl Session {
    pub(crate) async fn handle_drain_broker(
        &self,
        request: DrainBrokerRequest,
    ) -> Result<DrainBrokerResponse, Error> {
        self.authorize(Operation::Alter, Resource::Cluster)?;
        let deadline = admin_deadline(request.timeout_ms)?;
        let cluster = self.core.cluster()?;
        let (broker, draining) = (BrokerId(request.broker_id), !request.cancel);
        if draining {
            self.check_room_for_drain(&cluster, broker).await?;
            shrink_coordinators(&cluster, broker, deadline).await?;
        }
        let command = Command::DrainBroker { broker, draining };
        match cluster.propose(&command, deadline).await? {
            Outcome::BrokerDrains { replicas } => {
                match draining {
                    true => info!(%broker, replicas, "drain started"),
                    false => info!(%broker, replicas, "drain cancelled"),
                }
                Ok(DrainBrokerResponse { replicas })
            }
            other => Err(unexpected(&other)),
        }
    }

    /// Refuses to drain a live broker whose replicas do not fit on the others. A dead broker's replicas are
    /// rebuilt as far as they fit.
    async fn check_room_for_drain(&self, cluster: &Cluster, broker: BrokerId) -> Result<(), Error> {
        let stays = cluster.machine().broker(broker).is_some_and(|known| !known.is_draining);
        if !stays || !cluster.disks().contains_key(&broker) {
            return Ok(());
        }
        let mut facts = cluster.survey_replicas().await.facts;
        let command = Command::DrainBroker { broker, draining: true };
        // The state machine explains why it rejects a drain.
        let Ok((_, machine)) = cluster.machine().preview(&command, self.core.now()) else {
            return Ok(());
        };
        facts.takers.extend(facts.live.iter().filter(|id| !facts.disks.contains_key(id)));
        let refusal = self.core.env.blocking(move || {
            let shortfalls = plan_evacuation(&machine, &facts).shortfalls;
            let lacks_room =
                |it: &&Shortfall| matches!(it.obstacle, Obstacle::Room | Obstacle::Storage);
            shortfalls.iter().find(lacks_room).map(|it| describe_shortfall(&machine, it))
        });
        refusal.await.map_err(task_failed)?.map_or(Ok(()), |refusal| {
            let message = format!("cannot drain broker {broker}: {refusal}");
            Err(Error::new(ErrorCode::InvalidReplicaAssignment, message))
        })
    }

    pub(crate) async fn handle_remove_broker(
        &self,
        request: RemoveBrokerRequest,
    ) -> Result<RemoveBrokerResponse, Error> {
        self.authorize(Operation::Alter, Resource::Cluster)?;
        let deadline = admin_deadline(request.timeout_ms)?;
        let cluster = self.core.cluster()?;
        let broker = BrokerId(request.broker_id);
        cluster.catch_up(deadline).await?;
        let votes = cluster.metadata.raft_status().voters.iter().any(|node| node.broker == broker);
        let is_draining = cluster.machine().broker(broker).is_some_and(|known| known.is_draining);
        if votes && is_draining {
            let message = format!(
                "broker {broker} is still a metadata voter: retry after another broker \
                 has replaced it, which requires three other live brokers"
            );
            return Err(Error::new(ErrorCode::ReassignmentInProgress, message));
        }
        if votes {
            return Err(invalid(format!(
                "broker {broker} is still an active member of the cluster: drain it first"
            )));
        }
        cluster.propose(&Command::RemoveBroker { broker }, deadline).await?;
        info!(%broker, "removed a broker from the cluster");
        Ok(RemoveBrokerResponse {})
    }

    pub(crate) async fn handle_describe_replicas(
        &self,
        _: DescribeReplicasRequest,
    ) -> Result<DescribeReplicasResponse, Error> {
        self.authorize(Operation::Describe, Resource::Cluster)?;
        Ok(self.core.cluster()?.describe_replicas().await)
    }
}

/// Lowers the replication factor of the group coordinators so that `broker` can be drained. The new
/// factor is the number of remaining brokers. Does nothing unless the coordinators are the only
/// partitions that block the drain. The coordinators are internal partitions, so operators cannot
/// reassign them by hand.
async fn shrink_coordinators(
    cluster: &Cluster,
    broker: BrokerId,
    deadline: Instant,
) -> Result<(), Error> {
    let machine = cluster.machine();
    let others: Vec<BrokerId> = machine.eligible_brokers_without(broker).collect();
    let (own, of_users): (Vec<_>, Vec<_>) = machine
        .partitions_blocking_drain(broker)
        .partition(|(group, _)| group.topic == TopicId::CONSUMER_GROUPS);
    if own.is_empty() || !of_users.is_empty() || others.is_empty() {
        return Ok(());
    }
    // There are fewer remaining brokers than replicas, so every remaining broker gets a replica.
    // The existing replicas keep their order, because the first one is the preferred leader.
    let without = |(group, partition): (RaftGroupId, &Partition)| {
        let mut replicas = partition.replicas.clone();
        replicas.retain(|id| others.contains(id));
        replicas.extend(others.iter().filter(|id| !partition.replicas.contains(id)));
        PartitionMove { group, replicas }
    };
    let moves = own.into_iter().map(without).collect();
    cluster.propose(&Command::MovePartitions { moves }, deadline).await?;
    info!(%broker, "reduced the replication factor of the group coordinators to drain a broker");
    Ok(())
}
