//! Guards against clock skew by comparing the brokers' wall clocks.
//!
//! Records are timestamped and expired by the wall clock, so a single wrong clock must neither
//! delete them early nor keep them forever.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use tidelog_types::{NodeId, Timestamp};
use tokio::time::Instant;
use tracing::{error, info};

use super::Shared;
use crate::clock::Clock;
use crate::peers::Peers;

/// The maximum tolerated skew from the other brokers' clocks. With a lower limit, poorly
/// synchronized clocks would flap between corrected and uncorrected. A higher limit lets retention
/// be wrong by that much more.
const OFF_MAX_MS: i64 = 60 * 60 * 1000;

/// How long a comparison is cached. It expires because clocks also drift slowly.
const LOOK_EVERY: Duration = Duration::from_secs(10);

/// A jump of the local clock by this much invalidates the cached comparison.
const LEAP_MS: i64 = 60 * 1000;

/// How one clock compares with those of all brokers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Standing {
    /// It agrees with most clocks, or it is on the earlier side of a tie.
    Right,
    /// It is on the later side of a tie, so either side could be right. The broker avoids leading
    /// and expires nothing. A timestamp in the future would be permanent, whereas a clock that is
    /// behind just reuses the last timestamp.
    Doubtful,
    /// It is far from most clocks. Adding `lacks_ms` gives the median clock.
    Wrong { lacks_ms: i64 },
}

fn judge(own: Timestamp, others: &[Timestamp]) -> Standing {
    let mut all = [others, &[own]].concat();
    all.sort_unstable();
    let far = others.iter().filter(|other| (other.0 - own.0).abs() > OFF_MAX_MS).count();
    if far * 2 > all.len() {
        return Standing::Wrong { lacks_ms: all[all.len() / 2].0 - own.0 };
    }
    match own.0 - all[(all.len() - 1) / 2].0 > OFF_MAX_MS {
        true => Standing::Doubtful,
        false => Standing::Right,
    }
}

/// The local clock, or the median of all brokers' clocks while the local one is far from most of
/// them.
///
/// A peer's clock counts from its first report. After this machine resumes from suspension, the
/// peers' clocks appear to be behind until their next reports arrive a moment later.
#[derive(Debug)]
pub(super) struct AgreedClock {
    own: Arc<dyn Clock>,
    peers: Arc<Peers>,
    look: Mutex<Option<Look>>,
}

/// A comparison of the clocks. It is cached because every batch reads the time.
#[derive(Clone, Copy, Debug)]
struct Look {
    at: Instant,
    /// The value of [`Peers::clock_news`] at the time of the comparison.
    news: u64,
    own: Timestamp,
    standing: Standing,
}

impl AgreedClock {
    pub(super) fn new(own: Arc<dyn Clock>, peers: Arc<Peers>) -> Self {
        Self { own, peers, look: Mutex::default() }
    }

    /// The local clock, uncorrected.
    pub(super) fn own(&self) -> Timestamp {
        self.own.now()
    }

    /// Whether the local clock is far ahead of others and no majority shows which is right.
    pub(super) fn is_doubtful(&self) -> bool {
        self.look().standing == Standing::Doubtful
    }

    fn look(&self) -> Look {
        let (own, news) = (self.own(), self.peers.clock_news());
        let mut look = self.look.lock().unwrap_or_else(PoisonError::into_inner);
        let serves = |look: &Look| {
            let passed = look.at.elapsed();
            let leap = own.0 - look.own.0 - passed.as_millis() as i64;
            look.news == news && passed < LOOK_EVERY && leap.abs() < LEAP_MS
        };
        match *look {
            Some(last) if serves(&last) => Look { own, ..last },
            _ => {
                let others: Vec<_> = self.peers.clocks().into_values().collect();
                let standing = judge(own, &others);
                *look.insert(Look { at: Instant::now(), news, own, standing })
            }
        }
    }
}

impl Clock for AgreedClock {
    fn now(&self) -> Timestamp {
        match self.look() {
            Look { own, standing: Standing::Wrong { lacks_ms }, .. } => Timestamp(own.0 + lacks_ms),
            Look { own, .. } => own,
        }
    }
}

impl Shared {
    /// Returns the live nodes whose clocks this node considers wrong or suspect.
    pub(super) fn clocks_off(&self) -> BTreeSet<NodeId> {
        let mut clocks: BTreeMap<NodeId, Timestamp> = self.peers.clocks();
        clocks.insert(self.config.node, self.clocks.own());
        let is_off = |node: &NodeId| {
            let others = clocks.iter().filter(|(other, _)| *other != node);
            let others: Vec<_> = others.map(|(_, clock)| *clock).collect();
            clocks.get(node).is_some_and(|clock| judge(*clock, &others) != Standing::Right)
        };
        self.peers.live().into_iter().filter(is_off).collect()
    }

    /// Logs when the local clock becomes skewed or recovers.
    pub(super) fn watch_clock(&self) {
        let standing = self.clocks.look().standing;
        let is_off = standing != Standing::Right;
        if self.clock_was_off.swap(is_off, Ordering::Relaxed) == is_off {
            return;
        }
        match standing {
            Standing::Right => info!("the local clock agrees with the other brokers again"),
            Standing::Wrong { .. } => {
                error!(
                    "the local clock is far from the other brokers' clocks: using their time until it is fixed"
                );
            }
            Standing::Doubtful => {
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

    fn judge_hours(own: i64, others: &[i64]) -> Standing {
        let others: Vec<_> = others.iter().map(|hours| Timestamp(hours * HOUR)).collect();
        judge(Timestamp(own * HOUR), &others)
    }

    fn wrong(lacks_hours: i64) -> Standing {
        Standing::Wrong { lacks_ms: lacks_hours * HOUR }
    }

    #[test]
    fn a_clock_follows_the_middle_one_once_most_are_far_from_it() {
        assert_eq!(judge_hours(50, &[]), Standing::Right, "alone");
        assert_eq!(judge_hours(50, &[10, 50]), Standing::Right);
        assert_eq!(judge_hours(10, &[10, 50]), Standing::Right);
        assert_eq!(judge_hours(50, &[10, 10]), wrong(-40));
        assert_eq!(judge_hours(10, &[50, 50]), wrong(40));
        assert_eq!(judge_hours(10, &[50, 50, 50]), wrong(40));
        assert_eq!(judge_hours(50, &[11, 10, 10]), wrong(-39));
        assert_eq!(judge_hours(50, &[51, 49, 10]), Standing::Right, "an hour is not far");
    }

    #[test]
    fn where_nobody_can_tell_the_later_clocks_are_in_doubt() {
        assert_eq!(judge_hours(50, &[10]), Standing::Doubtful);
        assert_eq!(judge_hours(10, &[50]), Standing::Right);
        assert_eq!(judge_hours(50, &[10, 10, 50]), Standing::Doubtful);
        assert_eq!(judge_hours(10, &[10, 50, 50]), Standing::Right);
    }

    #[test]
    fn brokers_that_all_disagree_go_by_the_same_time() {
        assert_eq!(judge_hours(10, &[20, 50]), wrong(10));
        assert_eq!(judge_hours(20, &[10, 50]), wrong(0));
        assert_eq!(judge_hours(50, &[10, 20]), wrong(-30));
    }
}
