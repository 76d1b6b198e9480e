//! What a coordinator's leader keeps in memory for Kafka clients.
//!
//! This state is not replicated, so a new leader starts without it. The timers then restart, a
//! member that was issued an id but has not joined asks for another, and a KIP-848 consumer needs
//! at most one more heartbeat.

mod delivery;
mod pending;
mod retention;
mod timers;

use std::collections::BTreeMap;

use tidelog_types::{GroupName, MemberId};

pub(crate) use delivery::Delivery;
use pending::PendingMembers;
pub(super) use retention::Retention;
use timers::Timer;
pub(super) use timers::due_commands;

/// The unreplicated Kafka state of one coordinator in one term.
#[derive(Debug, Default)]
pub(crate) struct KafkaMemory {
    pub(crate) pending: PendingMembers,
    pub(crate) deliveries: BTreeMap<(GroupName, MemberId), Delivery>,
    timers: BTreeMap<GroupName, Timer>,
}

impl KafkaMemory {
    /// Restarts the timers of all groups.
    pub(super) fn reset_timers(&mut self) {
        self.timers.clear();
    }

    /// Drops the pending member ids that have expired, and the state of each member for which
    /// `here` returns false because it has left its group.
    pub(super) fn retain(&mut self, here: impl Fn(&GroupName, &MemberId) -> bool) {
        self.pending.expire();
        self.deliveries.retain(|(group, member), _| here(group, member));
    }
}
