//! A log's use of the broker's [cache](crate::cache), and of the page cache.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use tidelog_types::LogIndex;

use super::Log;
use super::state::State;
use crate::cache::{Evictable, Pool};

/// What a log knows about its readers.
pub(super) struct Readers {
    /// Whether new entries are likely to be read soon.
    are_expected: AtomicBool,
    /// The period of the cache from which on no reader counts as lagging.
    lag_until: AtomicU64,
}

impl Default for Readers {
    fn default() -> Self {
        Self { are_expected: AtomicBool::new(true), lag_until: AtomicU64::new(0) }
    }
}

impl Log {
    /// Sets whether new entries are likely to be read soon, which is the default. If not, they leave
    /// the cache sooner. The entries remain readable either way.
    pub fn expect_readers(&self, expected: bool) {
        self.readers.are_expected.store(expected, Ordering::Relaxed);
    }

    /// Records that a reader has missed the cache, which it will probably do again.
    pub(super) fn note_miss(&self) {
        if self.readers.are_expected.load(Ordering::Relaxed) {
            self.readers.lag_until.store(self.config.cache.period() + 2, Ordering::Relaxed);
        }
    }

    /// Whether a reader has missed the cache in its current or previous period. New entries then go
    /// through the page cache, so that this reader need not wait for the disk.
    pub(super) fn has_lagging_reader(&self) -> bool {
        self.readers.are_expected.load(Ordering::Relaxed)
            && self.config.cache.period() < self.readers.lag_until.load(Ordering::Relaxed)
    }

    /// Lets the cache evict the entries below `end`, of which `bytes` bytes were pinned until now.
    pub(super) fn allow_eviction(&self, end: LogIndex, bytes: u64) {
        let is_read = self.readers.are_expected.load(Ordering::Relaxed);
        let pool = if is_read { Pool::Recent } else { Pool::Unread };
        self.config.cache.queue(pool, self.me.clone(), Evictable::Below(end), bytes);
    }

    pub(crate) fn evict(&self, what: Evictable) {
        let freed = match what {
            Evictable::Below(end) => self.state().evict(end),
            Evictable::ReadAt(start) => self.state().reread.remove(start),
        };
        self.config.cache.give_back(freed);
    }

    pub(crate) fn has_cached(&self, what: Evictable) -> bool {
        let state = self.state();
        match what {
            Evictable::Below(end) => {
                state.cached.front().is_some_and(|first| first.header.index() < end)
            }
            Evictable::ReadAt(start) => state.reread.has_read_at(start),
        }
    }

    /// Removes all of this log's entries from the cache, stored or not.
    pub(super) fn clear_cache(&self, state: &mut State) {
        let mut freed = state.reread.clear();
        for cached in std::mem::take(&mut state.cached) {
            freed += cached.cost();
            if cached.header.index() >= state.stored_end {
                self.config.cache.unpin(cached.cost());
            }
        }
        self.config.cache.give_back(freed);
    }
}
