//! The part of `ClusterHealth` that reports when and where the replicas of dead brokers will be
//! rebuilt.
//!
//! The controller starts those rebuilds according to its own configuration, so other brokers ask
//! it. If the controller is unreachable, the response lists only the ids of the dead brokers.

use std::collections::BTreeSet;
use std::time::Duration;

use tidelog_metadata::plan::{Facts, RebuildForecast, forecast};
use tidelog_proto::v1::{ClusterHealthResponse, DeadBroker, RebuiltOn};
use tidelog_types::{BrokerId, CollectTree};

use super::remote_health::ask_broker;
use crate::Session;
use crate::cluster::Cluster;
use crate::cluster::lasting::DownBrokers;
use crate::controller::balancer::Policy;

impl Session {
    /// Adds to `health`, for each dead broker, the status of rebuilding its replicas on other
    /// brokers.
    pub(super) async fn with_outages(
        &self,
        cluster: &Cluster,
        mut health: ClusterHealthResponse,
    ) -> ClusterHealthResponse {
        let dead: BTreeSet<_> = health.dead_broker_ids.iter().copied().map(BrokerId).collect_tree();
        // A result from another broker has the outages already.
        if dead.is_empty() || !health.dead_brokers.is_empty() {
            return health;
        }
        let down = cluster.down_brokers.borrow().clone();
        let (reported, rebuild_after_ms) = if let Some(down) = down {
            let policy = Policy::new(&cluster.machine(), &self.core.config);
            (outages(cluster, &dead, &down, &policy), Some(policy.rebuild_after.as_millis() as u64))
        } else if let Some(controller) = health.controller_id.filter(|_| self.may_forward()) {
            let reported = ask_broker(cluster, BrokerId(controller)).await.unwrap_or_default();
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
        let gone = down.faulty_for(id);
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
