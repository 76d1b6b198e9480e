//! Notices when this node is far slower than its peers, so that it gives up its leaderships.
//!
//! A node is *stalled* while its process does not run, or a flush makes no progress. Peers that
//! stall too are under the same load, and moving leaders to them would not help.

use std::sync::Arc;
use std::time::Duration;

use tidelog_types::sync::MutexExt;
use tokio::time::Instant;
use tracing::{info, warn};

use super::Shared;
use crate::link::peer::Pace;
use crate::store::disk_space::DiskSpace;

const SAMPLE_INTERVAL: Duration = Duration::from_millis(200);

/// The time over which stalls are averaged.
const WINDOW: Duration = Duration::from_secs(10);

/// The most that one sample counts for, so that a single long pause does not make a node slow.
const SAMPLE_MAX: Duration = Duration::from_secs(1);

/// A node becomes slow above the first share of stalls, and recovers below the second.
const SLOW_PERCENT: u32 = 50;
const RECOVERED_PERCENT: u32 = 10;

/// How many times more than most of its peers a slow node stalls.
const SLOW_FACTOR: u32 = 4;

pub(super) async fn monitor(shared: Arc<Shared>) {
    let mut share = 0.0;
    loop {
        let began = Instant::now();
        let oldest = shared.votes.in_flight().oldest();
        shared.ticker.tick(SAMPLE_INTERVAL).await;
        let took = began.elapsed();
        // A full or hanging disk has its own report.
        let disk_stalls = oldest.is_some()
            && oldest == shared.votes.in_flight().oldest()
            && *shared.space.borrow() < DiskSpace::Full;
        share = average(share, took, disk_stalls || took > 2 * SAMPLE_INTERVAL);
        let peers = Vec::from_iter(shared.peers.paces().values().map(|pace| pace.stalled_percent));
        let stalled_percent = (share * 100.0) as u32;
        let was_slow = shared.pace.locked().is_slow;
        let is_slow = is_slow(stalled_percent, was_slow, &peers);
        *shared.pace.locked() = Pace { stalled_percent, is_slow };
        match (was_slow, is_slow) {
            (false, true) => warn!(
                stalled_percent,
                "the broker is far slower than its peers and gives up its leaderships: check its disk and CPU"
            ),
            (true, false) => info!("the broker is no longer slower than its peers"),
            _ => {}
        }
    }
}

fn average(share: f64, took: Duration, is_stalled: bool) -> f64 {
    share + (f64::from(is_stalled) - share) * took.min(SAMPLE_MAX).div_duration_f64(WINDOW)
}

fn is_slow(stalled_percent: u32, was_slow: bool, peers: &[u32]) -> bool {
    let threshold = if was_slow { RECOVERED_PERCENT } else { SLOW_PERCENT };
    let faster = peers.iter().filter(|peer| **peer <= stalled_percent / SLOW_FACTOR).count();
    stalled_percent > threshold && faster * 2 > peers.len()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_is_slow_only_beside_a_majority_of_faster_peers() {
        assert!(is_slow(80, false, &[0, 20]));
        assert!(!is_slow(80, false, &[0, 70]) && !is_slow(80, false, &[]));
        assert!(is_slow(30, true, &[0, 0]) && !is_slow(30, false, &[0, 0]));
    }

    #[test]
    fn one_long_pause_does_not_make_a_node_slow() {
        assert!(average(0.0, Duration::from_secs(600), true) < 0.2);
    }
}
