//! The broker-wide memory budget for caching recent log entries.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, Weak};

use tidelog_types::LogIndex;

use crate::log::Log;
use crate::segment::Segment;

/// Limits the memory that all logs of a broker use to cache entries.
///
/// After each flush, the log adds an item to an eviction queue that all logs share. The item says
/// which of the log's entries may now be evicted. When the cache is over budget, it evicts entries
/// in the order of that queue. Unflushed entries cannot be evicted, so a stalled disk can push the
/// cache over budget. [`CacheBudget::is_overrun`] then tells leaders to apply backpressure.
#[derive(Debug)]
pub struct CacheBudget {
    bytes_max: u64,
    used: AtomicU64,
    tickets: Mutex<Tickets>,
    /// The most recently read closed segments, newest first.
    hot: Mutex<VecDeque<Hot>>,
}

/// How many closed segments per broker keep their file open and their index loaded. The index of a
/// 64 MiB segment can take 0.7 MiB. With a lower limit, lagging consumers would reload indexes
/// repeatedly. A higher one would use more memory and file descriptors.
const HOT_SEGMENTS_MAX: usize = 64;

#[derive(Debug)]
struct Hot {
    log: Weak<Log>,
    segment: Arc<Segment>,
}

/// How many bytes the cache may exceed its budget by before leaders reject appends. The cache
/// cannot evict unflushed entries, and those pile up if this broker's disk is slower than the other
/// replicas' disks. With a lower limit, producers would notice short disk stalls. A higher limit
/// would use more memory.
pub const UNFLUSHED_BYTES_MAX: u64 = 256 << 20;

/// The eviction queue is cleaned only once it has more items than this. Cleaning removes the items
/// that refer to log entries that are no longer cached.
const SWEEP_TICKETS_MIN: usize = 1024;

#[derive(Debug)]
struct Tickets {
    queue: VecDeque<Ticket>,
    sweep_at: usize,
    /// How often [`CacheBudget::age`] was called.
    period: u64,
}

/// An item in the eviction queue. It says that the entries of `log` below `end` are flushed and may
/// be evicted from the cache.
#[derive(Debug)]
struct Ticket {
    log: Weak<Log>,
    end: LogIndex,
    period: u64,
}

impl CacheBudget {
    /// Creates a budget of `bytes_max` bytes. If it is too small, leaders must read from disk to
    /// replicate. If it is too large, it takes memory from the page cache.
    #[must_use]
    pub fn new(bytes_max: u64) -> Self {
        let tickets = Tickets { queue: VecDeque::new(), sweep_at: SWEEP_TICKETS_MIN, period: 0 };
        let (used, tickets) = (AtomicU64::new(0), Mutex::new(tickets));
        Self { bytes_max, used, tickets, hot: Mutex::default() }
    }

    /// The bytes currently cached, flushed or not.
    #[must_use]
    pub fn used(&self) -> u64 {
        self.used.load(Ordering::Relaxed)
    }

    /// The size of the budget in bytes.
    #[must_use]
    pub const fn bytes_max(&self) -> u64 {
        self.bytes_max
    }

    /// Whether unflushed entries exceed the budget by so much that leaders should reject appends.
    #[must_use]
    pub fn is_overrun(&self) -> bool {
        self.used() > self.bytes_max + UNFLUSHED_BYTES_MAX
    }

    pub(crate) fn take(&self, bytes: u64) {
        self.used.fetch_add(bytes, Ordering::Relaxed);
    }

    pub(crate) fn give_back(&self, bytes: u64) {
        let used = self.used.fetch_sub(bytes, Ordering::Relaxed);
        assert!(bytes <= used, "only cached bytes are freed");
    }

    /// Marks the entries of `log` below `end` as evictable, then evicts the oldest entries until
    /// the cache is within budget.
    pub(crate) fn flushed(&self, log: Weak<Log>, end: LogIndex) {
        {
            let mut tickets = self.tickets();
            let period = tickets.period;
            tickets.queue.push_back(Ticket { log, end, period });
            if tickets.queue.len() > tickets.sweep_at {
                let swept = tickets.sweep();
                // `swept` holds references to logs, so unlock the queue before dropping it.
                // Dropping the last reference to a log calls back into this cache.
                drop(tickets);
                drop(swept);
            }
        }
        if self.used() > self.bytes_max {
            self.evict_while(|_| self.used() > self.bytes_max);
        }
    }

    /// Evicts the entries that were flushed before the previous call. Without this, a light load would
    /// fill the budget over hours, with entries that were read long ago.
    pub fn age(&self) {
        let period = self.tickets().period;
        self.evict_while(|ticket| ticket.period < period);
        self.tickets().period += 1;
    }

    fn evict_while(&self, is_due: impl Fn(&Ticket) -> bool) {
        loop {
            // Release the eviction queue's lock before calling into the log, which takes its own
            // lock.
            let ticket = self.tickets().pop_if(&is_due);
            let Some(ticket) = ticket else { return };
            if let Some(log) = ticket.log.upgrade() {
                log.evict(ticket.end);
            }
        }
    }

    /// Marks a segment as recently read, and unloads the least recently read one if too many are
    /// loaded.
    pub(crate) fn touch(&self, log: &Weak<Log>, segment: &Arc<Segment>) {
        let cold = {
            let mut hot = self.hot();
            if hot.front().is_some_and(|first| Arc::ptr_eq(&first.segment, segment)) {
                return;
            }
            hot.retain(|other| !Arc::ptr_eq(&other.segment, segment));
            hot.push_front(Hot { log: Weak::clone(log), segment: Arc::clone(segment) });
            if hot.len() > HOT_SEGMENTS_MAX { hot.pop_back() } else { None }
        };
        // Unload the least recently read segment, now that the list (`hot`) is unlocked. Doing this
        // under the list's lock could deadlock: `is_active` takes the log's lock, and dropping the
        // last reference to the log locks the list again.
        let Some(Hot { log, segment }) = cold else { return };
        if log.upgrade().is_none_or(|log| !log.is_active(&segment)) {
            segment.release();
        }
    }

    /// Releases all cached segments of a log that is being dropped.
    pub(crate) fn forget(&self, log: &Weak<Log>) {
        self.hot().retain(|hot| !Weak::ptr_eq(&hot.log, log));
    }

    /// Removes a deleted segment from the list of recently read segments.
    pub(crate) fn forget_segment(&self, segment: &Arc<Segment>) {
        self.hot().retain(|hot| !Arc::ptr_eq(&hot.segment, segment));
    }

    fn hot(&self) -> MutexGuard<'_, VecDeque<Hot>> {
        self.hot.lock().expect("nothing panics under the lock of the hot segments")
    }

    fn tickets(&self) -> MutexGuard<'_, Tickets> {
        self.tickets.lock().expect("nothing panics under the lock of the tickets")
    }
}

impl Tickets {
    fn pop_if(&mut self, is_due: impl Fn(&Ticket) -> bool) -> Option<Ticket> {
        if is_due(self.queue.front()?) { self.queue.pop_front() } else { None }
    }

    /// Removes the items of the eviction queue that refer to entries that are no longer cached,
    /// because their log was dropped, truncated or purged. This keeps the queue bounded. It is
    /// cheap, because it runs only when the queue has doubled in length.
    fn sweep(&mut self) -> Vec<Arc<Log>> {
        let mut asked = Vec::new();
        self.queue.retain(|ticket| {
            let Some(log) = ticket.log.upgrade() else { return false };
            let holds = log.has_cached_below(ticket.end);
            asked.push(log);
            holds
        });
        self.sweep_at = (self.queue.len() * 2).max(SWEEP_TICKETS_MIN);
        asked
    }
}
