//! Changes a topic's replication factor, by moving its replicas.

use std::sync::Arc;

use tidelog_metadata::plan::plan_replication_factor;
use tidelog_proto::v1::{SetReplicationFactorRequest, SetReplicationFactorResponse};
use tidelog_types::ErrorCode;
use tracing::info;

use super::rebalance::planned_move;
use crate::auth::{Operation, Resource};
use crate::cluster::{rejected, unknown_topic};
use crate::controller::balancer::start_moves;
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
        let facts = cluster.survey_replicas().await.facts;
        cluster.catch_up(deadline).await?;
        let id = cluster.find(name, 0, "")?.topic;
        let machine = cluster.machine();
        let topic = machine.topic(id).cloned().ok_or_else(|| unknown_topic(name))?;
        let snapshot = Arc::clone(&machine);
        // Planning visits every partition of the cluster, so keep it off the async workers.
        let planned = self.core.env.blocking(move || {
            (plan_replication_factor(&snapshot, &facts, &topic, factor), facts.bytes)
        });
        let (plan, bytes) = planned.await.map_err(task_failed)?;
        let moves = plan.map_err(rejected)?.moves;
        let described = moves.iter().map(|one| planned_move(&machine, &bytes, &one.to)).collect();
        if !request.validate_only && !moves.is_empty() {
            let partitions = moves.len();
            if start_moves(&cluster, moves, deadline).await? < partitions {
                let message = format!("a partition of {name} has moved in the meantime: try again");
                return Err(Error::new(ErrorCode::ReassignmentInProgress, message));
            }
            info!(topic = name, factor, partitions, "changed the replication factor");
        }
        Ok(SetReplicationFactorResponse { moves: described })
    }
}
