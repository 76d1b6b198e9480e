//! `RebalancePartitions`: collects replica sizes from all live brokers, plans reassignments and
//! starts them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tidelog_proto::v1::{
    DescribeReplicasRequest, Error, PlannedLoad, PlannedMove, RebalancePartitionsRequest,
    RebalancePartitionsResponse,
};
use tidelog_state::metadata::{Command, Load, Machine, PartitionMove, PlanInputs, rebalance};
use tidelog_types::{BrokerId, PartitionId, RaftGroupId};
use tracing::{info, warn};

use crate::auth::{Operation, Resource};
use crate::cluster::Cluster;
use crate::controller::drainer::eligible_brokers;
use crate::request::{admin_deadline, task_failed, topic_name};
use crate::{Session, limits};

/// How long another broker may take to list its replicas. If it takes longer, the rebalance is
/// planned without that broker's replica sizes.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(4);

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
        let bytes = bytes_of_partitions(&cluster).await;
        let machine = cluster.machine();
        let takers = eligible_brokers(&cluster, &machine, &cluster.live_brokers());
        let moves_max = limits::ADMIN_PARTITIONS_MAX;
        let of = Arc::clone(&machine);
        // Planning scans all partitions for each move, so keep it off the async workers.
        let planned = self.core.env.blocking(move || {
            let plan = rebalance(&of, PlanInputs { takers: &takers, bytes: &bytes, moves_max });
            (plan, bytes)
        });
        let (plan, bytes) = planned.await.map_err(task_failed)?;
        let planned = plan.moves.iter().map(|one| planned_move(&machine, &bytes, one));
        let response = RebalancePartitionsResponse {
            moves: planned.collect(),
            loads: plan.loads.iter().map(|(id, loads)| planned_load(*id, loads)).collect(),
        };
        if !request.validate_only && !plan.moves.is_empty() {
            let partitions = plan.moves.len();
            cluster.propose(&Command::MovePartitions { moves: plan.moves }, deadline).await?;
            info!(partitions, "rebalance started");
            for PlannedMove { topic, partition, replicas, .. } in &response.moves {
                info!(topic, partition, ?replicas, "reassigned a partition");
            }
        }
        Ok(response)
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

/// The log size of each partition, taken from its largest replica.
pub(crate) async fn bytes_of_partitions(cluster: &Cluster) -> Bytes {
    let replies = cluster
        .ask_all(cluster.live_brokers(), &DescribeReplicasRequest {}, RESPONSE_TIMEOUT)
        .await;
    for (broker, err) in &replies.silent {
        warn!(%broker, %err, "cannot get replica sizes from a broker");
    }
    let mut bytes = Bytes::new();
    let mut take = |group: RaftGroupId, size: u64| {
        let most = bytes.entry(group).or_default();
        *most = size.max(*most);
    };
    cluster.hosted.all().iter().for_each(|replica| take(replica.group, replica.log_bytes()));
    let machine = cluster.machine();
    for replica in replies.responses.into_values().flat_map(|response| response.replicas) {
        if let Some(topic) = machine.topic_by_name(&replica.topic) {
            take(RaftGroupId::new(topic.id, PartitionId(replica.partition)), replica.log_bytes);
        }
    }
    bytes
}
