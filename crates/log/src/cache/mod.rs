//! The broker-wide memory budget for verified entries.
//!
//! Writes bypass the page cache, so this cache serves all recent records. It also keeps what consumers
//! have read from the files. A hit needs no read, copy or checksum. Each log holds its own entries,
//! and this module decides which of them to evict.

mod hot;
mod queues;

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, Weak};

use tidelog_types::sync::MutexExt;

pub(crate) use self::hot::HotSegments;
pub(crate) use self::queues::{Evictable, Pool};
use self::queues::{Queues, Ticket};
use crate::log::Log;

/// How many bytes of entries may wait to be stored in their segments before leaders reject appends.
/// They pile up if this broker's disk is slower than the other replicas' disks. With a lower limit,
/// producers would notice short disk stalls. A higher limit would use more memory.
pub const UNSTORED_BYTES_MAX: u64 = 256 << 20;

/// Entries that no consumer is expected to read get the budget divided by this. A follower needs them
/// only until it has applied them, or if it becomes the leader.
const UNREAD_DIVISOR: u64 = 4;

/// Limits the memory that all logs of a broker use to cache entries.
///
/// An entry is *pinned* from its append until it is stored in its segment's file. Then it joins an
/// eviction queue that all logs share. So the cache holds at most its budget, or else only pinned
/// entries, which [`CacheBudget::is_overrun`] limits to [`UNSTORED_BYTES_MAX`].
#[derive(Debug)]
pub struct CacheBudget {
    bytes_max: u64,
    used: AtomicU64,
    pinned: AtomicU64,
    /// How often [`CacheBudget::age`] was called.
    period: AtomicU64,
    queues: Mutex<Queues>,
    pub(crate) hot: HotSegments,
}

impl CacheBudget {
    /// Creates a budget of `bytes_max` bytes. If it is too small, followers and consumers are served
    /// from the disk.
    #[must_use]
    pub fn new(bytes_max: u64) -> Self {
        let (used, pinned, period, queues, hot) = Default::default();
        Self { bytes_max, used, pinned, period, queues, hot }
    }

    /// The bytes currently cached, stored or not.
    #[must_use]
    pub fn used(&self) -> u64 {
        self.used.load(Ordering::Relaxed)
    }

    /// Whether so many entries wait for the disk that leaders should reject appends.
    #[must_use]
    pub fn is_overrun(&self) -> bool {
        self.pinned.load(Ordering::Relaxed) > UNSTORED_BYTES_MAX
    }

    /// Whether pinned entries take so much of the budget that logs should store them early.
    pub(crate) fn is_crowded(&self) -> bool {
        self.pinned.load(Ordering::Relaxed) > self.bytes_max.min(UNSTORED_BYTES_MAX) / 2
    }

    pub(crate) fn period(&self) -> u64 {
        self.period.load(Ordering::Relaxed)
    }

    pub(crate) fn take(&self, bytes: u64) {
        self.used.fetch_add(bytes, Ordering::Relaxed);
    }

    pub(crate) fn give_back(&self, bytes: u64) {
        let used = self.used.fetch_sub(bytes, Ordering::Relaxed);
        assert!(bytes <= used, "only cached bytes are freed");
    }

    pub(crate) fn pin(&self, bytes: u64) {
        self.pinned.fetch_add(bytes, Ordering::Relaxed);
    }

    pub(crate) fn unpin(&self, bytes: u64) {
        let pinned = self.pinned.fetch_sub(bytes, Ordering::Relaxed);
        assert!(bytes <= pinned, "only pinned bytes are unpinned");
    }

    /// Adds `bytes` cached bytes of `log` to an eviction queue. The caller holds no state lock.
    pub(crate) fn queue(&self, pool: Pool, log: Weak<Log>, what: Evictable, bytes: u64) {
        let ticket = Ticket { log, what, bytes, period: self.period() };
        // Keep this a separate statement, so that the queues are unlocked before a log is dropped.
        let asked = self.queues.locked().push(pool, ticket);
        drop(asked);
    }

    /// Evicts the oldest entries until the cache is within its budget. The caller holds no state lock.
    pub(crate) fn make_room(&self) {
        let unread_max = self.bytes_max / UNREAD_DIVISOR;
        self.evict(|queues| queues.pop_excess(unread_max, self.used() > self.bytes_max));
    }

    /// Evicts the entries that were queued before the previous call. Without this, a light load would
    /// fill the budget over hours, with entries that were read long ago.
    pub fn age(&self) {
        self.evict(|queues| queues.pop_before(self.period()));
        self.period.fetch_add(1, Ordering::Relaxed);
    }

    fn evict(&self, next: impl Fn(&mut Queues) -> Option<Ticket>) {
        loop {
            // Unlock the queues before calling into the log, which takes its own lock.
            let ticket = next(&mut self.queues.locked());
            let Some(ticket) = ticket else { return };
            if let Some(log) = ticket.log.upgrade() {
                log.evict(ticket.what);
            }
        }
    }
}
