//! Pauses an active replica's openraft timers while it hears from its leader, is the leader, or
//! waits for the disk.

use std::sync::atomic::Ordering;

use super::{Phase, Quiescence};

impl Quiescence {
    /// Records a message from the leader. The replica leaves the idle state, but its timers are
    /// paused, because no election is needed while the leader is alive.
    pub(crate) fn record_leader_message(&self) {
        self.wake();
        self.leader_heard.store(true, Ordering::Relaxed);
        self.pause_timers(true);
    }

    /// Resumes the timers unless the leader was heard since the last call.
    pub(crate) fn check_leader_contact(&self) {
        self.pause_timers(self.leader_heard.swap(false, Ordering::Relaxed));
    }

    /// Whether the replica is awake with its timers paused, because it hears its leader.
    pub(crate) fn timers_paused(&self) -> bool {
        matches!(*self.phase.borrow(), Phase::Awake { timers_paused: true, .. })
    }

    /// Pauses or resumes the timers of an awake replica.
    pub(crate) fn pause_timers(&self, wanted: bool) {
        self.phase.send_if_modified(|phase| {
            let Phase::Awake { timers_paused, .. } = phase else { return false };
            let changed = std::mem::replace(timers_paused, wanted) != wanted;
            if changed {
                self.switch_timers(phase);
            }
            changed
        });
    }

    /// Stops the timers while openraft is blocked on the disk (`waits` is true), and restores them
    /// afterwards. While openraft is blocked, its timer ticks pile up in a queue, and it deadlocks
    /// once that queue holds 65,536 ticks.
    pub(crate) fn wait_for_disk(&self, waits: bool) {
        self.phase.send_if_modified(|phase| {
            self.waits.store(waits, Ordering::Relaxed);
            self.switch_timers(phase);
            // When the wait ends, a leader must resume its heartbeats.
            !waits
        });
    }

    /// Whether openraft is blocked on the disk.
    pub(crate) fn waits_for_disk(&self) -> bool {
        self.waits.load(Ordering::Relaxed)
    }

    /// Stops the timers while this replica leads. A leader holds no elections, and has its own
    /// timer for heartbeats.
    pub(crate) fn set_leading(&self, leads: bool) {
        self.phase.send_if_modified(|phase| {
            if self.leads.swap(leads, Ordering::Relaxed) != leads {
                self.switch_timers(phase);
            }
            false
        });
    }

    /// Turns the timers on or off to match `phase`. Call it under the phase's lock, so that the two
    /// stay consistent.
    pub(super) fn switch_timers(&self, phase: &Phase) {
        let is_alert = matches!(phase, Phase::Awake { timers_paused: false, .. });
        (self.ticks)(is_alert && !self.waits_for_disk() && !self.leads.load(Ordering::Relaxed));
    }
}
