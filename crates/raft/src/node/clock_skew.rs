//! Guards against clock skew by comparing the brokers' wall clocks.
//!
//! Records are timestamped and expired by the wall clock, so a single wrong clock must neither
//! delete them early nor keep them forever.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tidelog_types::sync::MutexExt;
use tidelog_types::{CollectTree, NodeId, Timestamp};
use tokio::time::Instant;
use tracing::{error, info};

use super::Shared;
use crate::environment::clock::Clock;
use crate::link::peers::Peers;

/// How far a broker's clock may differ from the other brokers' clocks before it counts as wrong.
/// With a lower limit, the correction of a poorly synchronized clock would keep switching on and
/// off. With a higher limit, records could expire that much earlier or later than they should.
const SKEW_MAX_MS: i64 = 60 * 60 * 1000;

/// How long the result of comparing the brokers' clocks is cached. It must expire even if no clock
/// jumps, because clocks also drift apart slowly.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// If the local clock jumps by this many milliseconds, the brokers' clocks are compared again
/// instead of using the cached result.
const JUMP_MS: i64 = 60 * 1000;

/// How one broker's clock compares with the clocks of all brokers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ClockStatus {
    /// The clock is trusted. Either it agrees with most brokers' clocks, or the brokers are evenly
    /// split between two times and this clock shows the earlier time.
    InSync,
    /// The clock may be wrong: the brokers are evenly split between two times, and this clock shows
    /// the later time. Its broker avoids leading and deletes no expired records.
    ///
    /// We distrust the later time because it can do more harm. A timestamp from the future would
    /// stay in the log permanently, whereas a leader whose clock is behind just reuses the log's
    /// last timestamp.
    Suspect,
    /// The clock is far from most brokers' clocks. Adding `correction_ms` to its time gives the
    /// median of all brokers' clocks.
    Skewed { correction_ms: i64 },
}

fn classify(own: Timestamp, others: &[Timestamp]) -> ClockStatus {
    let mut all = [others, &[own]].concat();
    all.sort_unstable();
    let far = others.iter().filter(|other| (other.0 - own.0).abs() > SKEW_MAX_MS).count();
    if far * 2 > all.len() {
        return ClockStatus::Skewed { correction_ms: all[all.len() / 2].0 - own.0 };
    }
    match own.0 - all[(all.len() - 1) / 2].0 > SKEW_MAX_MS {
        true => ClockStatus::Suspect,
        false => ClockStatus::InSync,
    }
}

/// A wall clock that corrects for skew. It returns the local time, unless that is far from most
/// brokers' clocks. In that case it returns the median of all brokers' clocks.
///
/// A peer's clock is included once the peer has reported it. After this machine resumes from
/// suspension, the peers' clocks appear to be behind until their next reports arrive a moment
/// later.
#[derive(Debug)]
pub(super) struct AgreedClock {
    own: Arc<dyn Clock>,
    peers: Arc<Peers>,
    cached: Mutex<Option<Comparison>>,
}

/// A comparison of the clocks. It is cached because every batch reads the time.
#[derive(Clone, Copy, Debug)]
struct Comparison {
    at: Instant,
    /// The value of [`Peers::clock_changes`] at the time of the comparison.
    changes: u64,
    own: Timestamp,
    status: ClockStatus,
}

impl AgreedClock {
    pub(super) fn new(own: Arc<dyn Clock>, peers: Arc<Peers>) -> Self {
        Self { own, peers, cached: Mutex::default() }
    }

    /// The local clock, uncorrected.
    pub(super) fn own(&self) -> Timestamp {
        self.own.now()
    }

    /// Whether the local clock may be wrong. That is the case when the brokers' clocks are evenly
    /// split between an earlier and a much later time, and the local clock shows the later time.
    pub(super) fn is_suspect(&self) -> bool {
        self.compare().status == ClockStatus::Suspect
    }

    fn compare(&self) -> Comparison {
        let (own, changes) = (self.own(), self.peers.clock_changes());
        let mut cached = self.cached.locked();
        let is_valid = |cached: &Comparison| {
            let passed = cached.at.elapsed();
            let jump = own.0 - cached.own.0 - passed.as_millis() as i64;
            cached.changes == changes && passed < CHECK_INTERVAL && jump.abs() < JUMP_MS
        };
        match *cached {
            Some(last) if is_valid(&last) => Comparison { own, ..last },
            _ => {
                let others: Vec<_> = self.peers.clocks().into_values().collect();
                let status = classify(own, &others);
                *cached.insert(Comparison { at: Instant::now(), changes, own, status })
            }
        }
    }
}

impl Clock for AgreedClock {
    fn now(&self) -> Timestamp {
        match self.compare() {
            Comparison { own, status: ClockStatus::Skewed { correction_ms }, .. } => {
                Timestamp(own.0 + correction_ms)
            }
            Comparison { own, .. } => own,
        }
    }
}

impl Shared {
    /// Returns the live nodes whose clocks appear to be wrong, because they are far from most
    /// brokers' clocks. If the brokers are evenly split between an earlier and a much later time,
    /// returns the nodes with the later time.
    pub(super) fn skewed_clocks(&self) -> BTreeSet<NodeId> {
        let mut clocks: BTreeMap<NodeId, Timestamp> = self.peers.clocks();
        clocks.insert(self.config.node, self.clocks.own());
        let is_skewed = |node: &NodeId| {
            let others = clocks.iter().filter(|(other, _)| *other != node);
            let others: Vec<_> = others.map(|(_, clock)| *clock).collect();
            clocks.get(node).is_some_and(|clock| classify(*clock, &others) != ClockStatus::InSync)
        };
        self.peers.live().into_iter().filter(is_skewed).collect_tree()
    }

    /// Logs when the local clock becomes skewed or recovers.
    pub(super) fn watch_clock(&self) {
        let status = self.clocks.compare().status;
        let is_skewed = status != ClockStatus::InSync;
        if self.clock_was_skewed.swap(is_skewed, Ordering::Relaxed) == is_skewed {
            return;
        }
        match status {
            ClockStatus::InSync => info!("the local clock agrees with the other brokers again"),
            ClockStatus::Skewed { .. } => {
                error!(
                    "the local clock is far from the other brokers' clocks: using their time until it is fixed"
                );
            }
            ClockStatus::Suspect => {
                error!(
                    "the local clock is far ahead of other brokers: avoiding leadership and pausing retention until the clocks agree"
                );
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: i64 = 60 * 60 * 1000;

    fn classify_hours(own: i64, others: &[i64]) -> ClockStatus {
        let others: Vec<_> = others.iter().map(|hours| Timestamp(hours * HOUR)).collect();
        classify(Timestamp(own * HOUR), &others)
    }

    fn skewed(correction_hours: i64) -> ClockStatus {
        ClockStatus::Skewed { correction_ms: correction_hours * HOUR }
    }

    #[test]
    fn a_clock_that_is_far_from_the_majority_uses_the_median() {
        assert_eq!(classify_hours(50, &[]), ClockStatus::InSync, "alone");
        assert_eq!(classify_hours(50, &[10, 50]), ClockStatus::InSync);
        assert_eq!(classify_hours(10, &[10, 50]), ClockStatus::InSync);
        assert_eq!(classify_hours(50, &[10, 10]), skewed(-40));
        assert_eq!(classify_hours(10, &[50, 50]), skewed(40));
        assert_eq!(classify_hours(10, &[50, 50, 50]), skewed(40));
        assert_eq!(classify_hours(50, &[11, 10, 10]), skewed(-39));
        assert_eq!(classify_hours(50, &[51, 49, 10]), ClockStatus::InSync, "an hour is not far");
    }

    #[test]
    fn in_a_tie_the_later_clocks_are_suspect() {
        assert_eq!(classify_hours(50, &[10]), ClockStatus::Suspect);
        assert_eq!(classify_hours(10, &[50]), ClockStatus::InSync);
        assert_eq!(classify_hours(50, &[10, 10, 50]), ClockStatus::Suspect);
        assert_eq!(classify_hours(10, &[10, 50, 50]), ClockStatus::InSync);
    }

    #[test]
    fn brokers_that_all_disagree_use_the_same_time() {
        assert_eq!(classify_hours(10, &[20, 50]), skewed(10));
        assert_eq!(classify_hours(20, &[10, 50]), skewed(0));
        assert_eq!(classify_hours(50, &[10, 20]), skewed(-30));
    }
}
