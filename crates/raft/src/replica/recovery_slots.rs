//! Bounds the elections, transfers and catch-ups that a node runs at once.
//!
//! When a broker stops or returns, thousands of Raft groups need one. Together they would starve the
//! probes and the clients, and so cause further elections.

use std::cmp::Reverse;
use std::pin::pin;
use std::time::Duration;

use tidelog_types::{RaftGroupId, TopicId};
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::{Instant, timeout};

use super::Replica;
use super::election_timer::Pause;

/// The slots that all partitions queue for. Fewer would share fewer fsyncs, and more would delay
/// clients' requests.
pub(crate) const SHARED_SLOTS: usize = 32;

/// Additional slots, which only partitions with recent or waiting clients may use.
const WANTED_SLOTS: usize = 96;

/// Work that takes longer is blocked, as on a full disk, and continues without its slot.
const HOLD_MAX: Duration = Duration::from_secs(5);

#[derive(Debug)]
pub(crate) struct RecoverySlots {
    shared: Semaphore,
    wanted: Semaphore,
}

impl Default for RecoverySlots {
    fn default() -> Self {
        Self { shared: Semaphore::new(SHARED_SLOTS), wanted: Semaphore::new(WANTED_SLOTS) }
    }
}

struct Slot<'a> {
    _permit: Option<SemaphorePermit<'a>>,
    _pause: Option<Pause<'a>>,
}

impl Replica {
    /// Runs `work` once it is this replica's turn. The metadata and the coordinators never wait.
    pub(crate) async fn in_slot<T>(&self, work: impl Future<Output = T>) -> T {
        let slot = self.recovery_slot().await;
        let mut work = pin!(work);
        if let Ok(done) = timeout(HOLD_MAX, &mut work).await {
            return done;
        }
        drop(slot);
        work.await
    }

    async fn recovery_slot(&self) -> Slot<'_> {
        let free = self.slots.shared.try_acquire().ok();
        if free.is_some() || self.is_internal() {
            return Slot { _permit: free, _pause: None };
        }
        // The election timer would bypass the queue.
        let pause = self.election_timer.pause();
        let wanted = async {
            self.liveness.contact.until_wanted().await;
            self.slots.wanted.acquire().await
        };
        let permit = tokio::select! {
            biased;
            permit = wanted => permit,
            permit = self.slots.shared.acquire() => permit,
        };
        Slot { _permit: permit.ok(), _pause: Some(pause) }
    }

    /// Sorts the replicas that matter most to clients first.
    pub(crate) fn recovery_order(&self) -> Reverse<(bool, Option<Instant>)> {
        Reverse((self.is_internal(), self.liveness.contact.wanted()))
    }

    pub(super) fn has_clients(&self) -> bool {
        self.is_internal() || self.liveness.contact.wanted().is_some()
    }

    fn is_internal(&self) -> bool {
        self.group == RaftGroupId::METADATA || self.group.topic == TopicId::CONSUMER_GROUPS
    }
}
