//! Changes a topic's replication factor, by moving its replicas.

use std::sync::Arc;

use tidelog_proto::v1::{SetReplicationFactorRequest, SetReplicationFactorResponse};
use tidelog_state::metadata::{Command, PlanInputs, change_replication_factor};
use tracing::info;

use super::rebalance::{bytes_of_partitions, planned_move};
use crate::auth::{Operation, Resource};
use crate::cluster::{rejected, unknown_topic};
use crate::controller::drainer::eligible_brokers;
use crate::request::{admin_deadline, task_failed};
use crate::{Error, Session};

impl Session {
    pub(crate) async fn handle_set_replication_factor(
        &self,
        request: SetReplicationFactorRequest,
    ) -> Result<SetReplicationFactorResponse, Error> {
        let (name, factor) = (&request.topic, request.replication_factor);
        self.authorize(Operation::Alter, Resource::Cluster)?;
        let deadline = admin_deadline(request.timeout_ms)?;
        let cluster = self.core.cluster()?;
        let bytes = bytes_of_partitions(&cluster).await;
        cluster.catch_up(deadline).await?;
        let id = cluster.find(name, 0, "")?.topic;
        let (machine, live) = (cluster.machine(), cluster.live_brokers());
        let topic = machine.topic(id).cloned().ok_or_else(|| unknown_topic(name))?;
        let takers = eligible_brokers(&cluster, &machine, &live);
        let snapshot = Arc::clone(&machine);
        // Planning visits every partition of the cluster, so keep it off the async workers.
        let planned = self.core.env.blocking(move || {
            let inputs = PlanInputs { takers: &takers, bytes: &bytes, moves_max: usize::MAX };
            (change_replication_factor(&snapshot, &topic, factor, &live, inputs), bytes)
        });
        let (plan, bytes) = planned.await.map_err(task_failed)?;
        let moves = plan.map_err(rejected)?.moves;
        let described = moves.iter().map(|one| planned_move(&machine, &bytes, one)).collect();
        if !request.validate_only && !moves.is_empty() {
            let partitions = moves.len();
            cluster.propose(&Command::MovePartitions { moves }, deadline).await?;
            info!(topic = name, factor, partitions, "changed the replication factor");
        }
        Ok(SetReplicationFactorResponse { moves: described })
    }
}
