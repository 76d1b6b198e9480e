//! Renews openraft's leader lease before a proposal. openraft rejects writes unless a quorum has
//! acked a request within the maximum election timeout.

use std::sync::Mutex;
use std::time::Duration;

use openraft::RaftMetrics;
use openraft::async_runtime::watch::WatchReceiver as _;
use tidelog_types::sync::MutexExt;
use tokio::time::{Instant, timeout};

use super::{election_timeout, quorum_ack_age};
use crate::config::TypeConfig;
use crate::replica::Replica;
use crate::replica::metrics::latest;

/// How long a leader waits for the responses to a heartbeat.
const RESPONSE_TIMEOUT: Duration = Duration::from_millis(500);

#[derive(Debug, Default)]
pub(super) struct Lease {
    /// When the last renewal ended. The task that renews holds the lock.
    renewed: tokio::sync::Mutex<Option<Instant>>,
    /// The time of the first proposal after the quorum's last ack.
    proposed: Mutex<Option<Instant>>,
}

impl Replica {
    /// Records the use of this leader, and renews its lease if that is about to expire. Call this
    /// before each proposal.
    pub(crate) async fn wake_leader(&self) {
        if !self.leadership.borrow().ready {
            return;
        }
        self.liveness.contact.touch();
        let began = Instant::now();
        let lease = &self.liveness.lease;
        let age = self.lease_age();
        {
            let mut proposed = lease.proposed.locked();
            *proposed = proposed.filter(|time| time.elapsed() < age).or(Some(began));
        }
        if age < Duration::from_millis(self.raft.config().election_timeout_max) * 2 / 3 {
            return;
        }
        let mut renewed = lease.renewed.lock().await;
        if *renewed < Some(began) {
            // Without a quorum's response, openraft rejects the caller's proposal.
            let _ = self.raft.trigger().heartbeat().await;
            self.wait_as_leader(|metrics| quorum_ack_age(metrics) <= began.elapsed()).await;
            *renewed = Some(Instant::now());
        }
    }

    /// Whether no quorum has acked anything for an election timeout after a proposal.
    pub(super) fn is_stuck(&self) -> bool {
        let Some(proposed) = *self.liveness.lease.proposed.locked() else { return false };
        self.lease_age() > proposed.elapsed() && proposed.elapsed() > election_timeout(&self.raft)
    }

    fn lease_age(&self) -> Duration {
        latest(&self.raft.metrics(), |metrics| {
            let configs = metrics.membership_config.membership().get_joint_config();
            let is_only_voter = configs.iter().flatten().all(|voter| *voter == self.me);
            if is_only_voter { Duration::ZERO } else { quorum_ack_age(metrics) }
        })
    }

    /// Returns whether `holds` became true in time, while this replica was the leader.
    pub(super) async fn wait_as_leader(
        &self,
        holds: impl Fn(&RaftMetrics<TypeConfig>) -> bool,
    ) -> bool {
        let mut metrics = self.raft.metrics();
        let wait = async {
            while !latest(&metrics, &holds) {
                if latest(&metrics, |now| now.current_leader != Some(self.me))
                    || metrics.changed().await.is_err()
                {
                    return false;
                }
            }
            true
        };
        timeout(RESPONSE_TIMEOUT, wait).await.unwrap_or(false)
    }
}
