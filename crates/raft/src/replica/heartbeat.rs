//! Sends a leader's own heartbeats, while a member needs more than the coalesced ones.
//!
//! An ack of an entry proves all that the response to a heartbeat would. So the leader sends
//! heartbeats only when a follower has acked nothing for a heartbeat interval. With many active
//! partitions, openraft's own timer would take more CPU time than the entries do.
//!
//! After an entry, another is likely to follow, so the leader then waits for up to two intervals.

use std::time::Duration;

use openraft::Raft;
use tokio::time::Instant;

use super::leadership::QUORUM_SILENCE_MAX;
use super::metrics::latest;
use crate::config::TypeConfig;
use crate::store::applier::Applier;

/// The longest wait after an entry. It leaves as much time again for the responses, before a leader
/// without any stops serving clients.
const AFTER_ENTRY_MAX: Duration = QUORUM_SILENCE_MAX.checked_div(2).unwrap();

/// Decides when one Raft group's next heartbeat is due.
#[derive(Debug)]
pub(super) struct HeartbeatTimer {
    interval: Duration,
    /// Replaces `interval` if the log has grown since the last heartbeat.
    after_entry: Duration,
    /// The last log index when the last heartbeat was sent.
    last_index: Option<u64>,
    /// The earliest time for the next heartbeat, or `None` while the timer is stopped.
    not_before: Option<Instant>,
}

impl HeartbeatTimer {
    pub(super) fn new(raft: &Raft<TypeConfig, Applier>) -> Self {
        let interval = Duration::from_millis(raft.config().heartbeat_interval);
        let election = Duration::from_millis(raft.config().election_timeout_min);
        let after_entry = (interval * 2).min(election / 3).min(AFTER_ENTRY_MAX).max(interval);
        Self { interval, after_entry, last_index: None, not_before: None }
    }

    /// Stops the timer, because no member needs heartbeats.
    pub(super) const fn stop(&mut self) {
        self.not_before = None;
    }

    /// Sends heartbeats if they are due after `silence` without an ack. Returns when to call this again.
    pub(super) async fn tick(
        &mut self,
        raft: &Raft<TypeConfig, Applier>,
        silence: Duration,
    ) -> Instant {
        let now = Instant::now();
        // A leader that was just elected is already contacting its followers.
        let not_before = *self.not_before.get_or_insert(now + self.interval / 5);
        let last_index = latest(&raft.metrics(), |metrics| metrics.last_log_index);
        let allowed = if last_index == self.last_index { self.interval } else { self.after_entry };
        let due = not_before.max(now + allowed.saturating_sub(silence));
        if due > now {
            return due;
        }
        // This fails only if openraft has stopped, which the caller notices by itself.
        let _ = raft.trigger().heartbeat().await;
        self.last_index = last_index;
        *self.not_before.insert(now + self.interval)
    }
}
