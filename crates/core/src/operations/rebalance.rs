//! `RebalancePartitions`, `CancelRebalance` and `DescribeBalancer`.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tidelog_metadata::plan::{plan_rebalance, reverts};
use tidelog_metadata::{Load, Machine, PartitionMove};
use tidelog_proto::v1::{
    CancelRebalanceRequest, CancelRebalanceResponse, DescribeBalancerRequest,
    DescribeBalancerResponse, Error, PlannedLoad, PlannedMove, RebalancePartitionsRequest,
    RebalancePartitionsResponse,
};
use tidelog_types::{BrokerId, ErrorCode, RaftGroupId};
use tracing::info;

use super::cluster_settings::MODES;
use crate::auth::{Operation, Resource};
use crate::controller::balancer::{describe_shortfall, start_moves};
use crate::request::{admin_deadline, task_failed, topic_name};
use crate::{Session, limits};

/// How long the controller may take to describe the balancer.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);

type Bytes = BTreeMap<RaftGroupId, u64>;

impl Session {
    pub(crate) async fn handle_rebalance_partitions(
        &self,
        request: RebalancePartitionsRequest,
    ) -> Result<RebalancePartitionsResponse, Error> {
        self.authorize(Operation::Alter, Resource::Cluster)?;
        let deadline = admin_deadline(request.timeout_ms)?;
        let cluster = self.core.cluster()?;
        cluster.catch_up(deadline).await?;
        let facts = cluster.survey_replicas().await.facts;
        let machine = cluster.machine();
        let snapshot = Arc::clone(&machine);
        // Planning visits every partition of the cluster, so keep it off the async workers.
        let planned = self.core.env.blocking(move || {
            (plan_rebalance(&snapshot, &facts, limits::ADMIN_PARTITIONS_MAX), facts)
        });
        let (mut plan, facts) = planned.await.map_err(task_failed)?;
        plan.moves.sort_by_key(|planned| planned.to.group);
        let planned = plan.moves.iter().map(|one| planned_move(&machine, &facts.bytes, &one.to));
        let response = RebalancePartitionsResponse {
            moves: planned.collect(),
            loads: plan.loads.iter().map(|(id, loads)| planned_load(*id, loads)).collect(),
            warnings: plan.shortfalls.iter().map(|it| describe_shortfall(&machine, it)).collect(),
        };
        if !request.validate_only && !plan.moves.is_empty() {
            let partitions = start_moves(&cluster, plan.moves, deadline).await?;
            info!(partitions, "rebalance started");
            for PlannedMove { topic, partition, replicas, .. } in &response.moves {
                info!(topic, partition, ?replicas, "reassigned a partition");
            }
        }
        Ok(response)
    }

    pub(crate) async fn handle_cancel_rebalance(
        &self,
        request: CancelRebalanceRequest,
    ) -> Result<CancelRebalanceResponse, Error> {
        self.authorize(Operation::Alter, Resource::Cluster)?;
        let deadline = admin_deadline(request.timeout_ms)?;
        let cluster = self.core.cluster()?;
        cluster.catch_up(deadline).await?;
        let machine = cluster.machine();
        let reverted = start_moves(&cluster, reverts(&machine), deadline).await?;
        info!(reverted, "rebalance cancelled");
        Ok(CancelRebalanceResponse { reverted: reverted as u32 })
    }

    pub(crate) async fn handle_describe_balancer(
        &self,
        request: DescribeBalancerRequest,
    ) -> Result<DescribeBalancerResponse, Error> {
        self.authorize(Operation::Describe, Resource::Cluster)?;
        let cluster = self.core.cluster()?;
        let unavailable = |cause: String| Error::new(ErrorCode::BrokerNotAvailable, cause);
        match cluster.controller() {
            Some(controller) if controller == cluster.me => {
                let report = cluster.balancer.borrow().clone().unwrap_or_default();
                Ok(DescribeBalancerResponse {
                    mode: MODES[cluster.machine().balancer_mode() as usize].to_owned(),
                    copies: report.copies.clone(),
                    warnings: report.warnings.clone(),
                })
            }
            Some(controller) if self.may_forward() => {
                let response = cluster.forward(controller.broker, &request, RESPONSE_TIMEOUT).await;
                response.map_err(|err| unavailable(format!("cannot ask the controller: {err}")))
            }
            _ => Err(unavailable("the cluster has no controller".to_owned())),
        }
    }
}

pub(crate) fn planned_move(machine: &Machine, bytes: &Bytes, one: &PartitionMove) -> PlannedMove {
    let ids = |replicas: &[BrokerId]| replicas.iter().map(|id| id.0).collect();
    let before = machine.partition(one.group).map(|partition| ids(&partition.replicas));
    PlannedMove {
        topic: topic_name(machine, one.group),
        partition: one.group.partition.0,
        before: before.unwrap_or_default(),
        replicas: ids(&one.replicas),
        log_bytes: bytes.get(&one.group).copied().unwrap_or_default(),
    }
}

fn planned_load(id: BrokerId, (before, after): &(Load, Load)) -> PlannedLoad {
    PlannedLoad {
        broker_id: id.0,
        replicas_before: before.replicas,
        replicas: after.replicas,
        log_bytes_before: before.bytes,
        log_bytes: after.bytes,
        leaders_before: before.leaders,
        leaders: after.leaders,
    }
}
