//! The part of `ClusterHealth` that reports when and where the replicas of dead brokers will be
//! rebuilt.
//!
//! The controller starts those rebuilds according to its own configuration, so other brokers ask
//! it. If the controller is unreachable, the response lists only the ids of the dead brokers.

use std::collections::BTreeSet;
use std::time::Duration;

use tidelog_metadata::plan::{Facts, RebuildForecast, forecast};
use tidelog_proto::v1::{ClusterHealthRequest, ClusterHealthResponse, DeadBroker, RebuiltOn};
use tidelog_types::{BrokerId, CollectTree};
use tracing::debug;

use crate::Session;
use crate::cluster::Cluster;
use crate::cluster::down_brokers::DownBrokers;
use crate::controller::balancer::Policy;

/// How long to wait for the controller's response. It is short because health checks must also work
/// when the cluster has no controller.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(1);

impl Session {
    /// Adds to `health`, for each dead broker, the status of rebuilding its replicas on other
    /// brokers.
    pub(super) async fn with_outages(
        &self,
        cluster: &Cluster,
        mut health: ClusterHealthResponse,
    ) -> ClusterHealthResponse {
        let dead: BTreeSet<_> = health.dead_broker_ids.iter().copied().map(BrokerId).collect_tree();
        if dead.is_empty() {
            return health;
        }
        let down = cluster.down_brokers.borrow().clone();
        let (reported, rebuild_after_ms) = if let Some(down) = down {
            let policy = Policy::new(&cluster.machine(), &self.core.config);
            (outages(cluster, &dead, &down, &policy), Some(policy.rebuild_after.as_millis() as u64))
        } else if self.may_forward() {
            let reported = ask_controller(cluster).await.unwrap_or_default();
            (reported.dead_brokers, reported.rebuild_after_ms)
        } else {
            Default::default()
        };
        let one = |id: BrokerId| {
            let reported = reported.iter().find(|one| one.broker_id == id.0).cloned();
            reported.unwrap_or(DeadBroker { broker_id: id.0, ..DeadBroker::default() })
        };
        health.dead_brokers = dead.into_iter().map(one).collect();
        health.rebuild_after_ms = rebuild_after_ms;
        health
    }
}

/// Asks the controller for its health report. Returns `None` if it is unreachable.
async fn ask_controller(cluster: &Cluster) -> Option<ClusterHealthResponse> {
    let leader = cluster.controller().filter(|leader| *leader != cluster.me)?;
    let health = cluster.forward(leader.broker, &ClusterHealthRequest {}, RESPONSE_TIMEOUT).await;
    if let Err(err) = &health {
        debug!(node = %leader, %err, "cannot ask the controller when dead brokers' replicas will be rebuilt");
    }
    health.ok()
}

fn outages(
    cluster: &Cluster,
    dead: &BTreeSet<BrokerId>,
    down: &DownBrokers,
    policy: &Policy,
) -> Vec<DeadBroker> {
    let machine = cluster.machine();
    let bytes = cluster.balancer.borrow().as_ref().map(|report| report.bytes.clone());
    let (lost, bytes) = (dead.clone(), bytes.unwrap_or_default());
    let outlooks = forecast(&machine, &Facts { lost, bytes, ..cluster.local_facts(&machine) });
    let one = |(id, outlook): (BrokerId, RebuildForecast)| {
        let gone = down.down_for(id);
        let draining = machine.broker(id).is_some_and(|broker| broker.is_draining);
        let left = gone.filter(|_| policy.rebuilds(&machine, down, id));
        let left = left.map(|gone| policy.rebuild_after.saturating_sub(gone));
        let left = if draining { Some(Duration::ZERO) } else { left };
        DeadBroker {
            broker_id: id.0,
            gone_ms: gone.map(|gone| gone.as_millis() as u64),
            rebuild_in_ms: left.map(|left| left.as_millis() as u64),
            draining,
            replicas: outlook.replicas,
            moving: outlook.moving,
            rebuilt_on: outlook
                .onto
                .iter()
                .map(|(id, replicas)| RebuiltOn { broker_id: id.0, replicas: *replicas })
                .collect(),
            without_place: outlook.without_place,
            without_quorum: outlook.without_quorum,
        }
    };
    outlooks.into_iter().map(one).collect()
}
