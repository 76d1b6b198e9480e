//! Logs when another broker goes down or comes back, and when a link starts or stops working in
//! only one direction. Every broker logs what it observes itself, once per change, and records when
//! each broker went down.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use tidelog_types::{BrokerId, CollectTree};
use tokio::time::Instant;
use tracing::{info, warn};

use crate::cluster::Cluster;

/// How often the connections between brokers are checked for one-way failures. A broker that goes
/// down or comes back is noticed at once.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Logs changes until the broker stops.
pub(crate) async fn log_changes(cluster: Arc<Cluster>) {
    let mut liveness = cluster.node.liveness_changes();
    let mut one_way = BTreeSet::new();
    loop {
        log_brokers(&cluster);
        log_links(&cluster, &mut one_way);
        tokio::select! {
            biased;
            changed = liveness.changed() => if changed.is_err() { return },
            () = cluster.node.ticker().tick(POLL_INTERVAL) => {}
        }
    }
}

fn log_brokers(cluster: &Cluster) {
    let dead = cluster.dead_brokers();
    if dead.is_empty() && cluster.down_since.borrow().is_empty() {
        return;
    }
    let live = cluster.live_brokers();
    let machine = cluster.machine();
    cluster.down_since.send_modify(|down_since| {
        for broker in dead {
            down_since.entry(broker).or_insert_with(|| {
                warn!(%broker, "broker is down or unreachable");
                Instant::now()
            });
        }
        down_since.retain(|broker, since| {
            let is_back = live.contains(broker);
            if is_back {
                info!(%broker, down_ms = since.elapsed().as_millis() as u64, "broker is back");
            }
            !is_back && machine.broker(*broker).is_some()
        });
    });
}

fn log_links(cluster: &Cluster, known: &mut BTreeSet<(BrokerId, BrokerId)>) {
    let links = cluster.node.one_way_links();
    let current: BTreeSet<_> = links.iter().map(|link| (link.from, link.to)).collect_tree();
    for (from, to) in current.difference(known) {
        warn!(%from, %to, "broker cannot connect to a peer that can connect to it");
    }
    // A link that no longer fails in just one direction may now fail in both, so the log message
    // does not claim that it works again.
    for (from, to) in known.difference(&current) {
        info!(%from, %to, "connectivity between two brokers is no longer one-way: both directions now work, or both fail");
    }
    *known = current;
}
