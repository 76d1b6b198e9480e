//! The in-memory state of a log.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::sync::Arc;

use bytes::Bytes;
use smallvec::SmallVec;
use tidelog_types::batch::{Info, SharedBatch};
use tidelog_types::{LogIndex, Timestamp, canary};

use super::compacted::Compacted;
use super::env::{Done, Listener};
use super::recycle::RecycledFiles;
use super::release::Released;
use super::reread::Reread;
use crate::checkpoint::Checkpoint;
use crate::entry::{Body, Entry, Header};
use crate::envelope::Table;
use crate::log_tail::LogTail;
use crate::segment::{Head, Segment, newest_in_batch};

/// When a queue's excess capacity is released, it keeps room for at least this many items.
const QUEUE_CAPACITY_MIN: usize = 16;

/// The estimated memory overhead of a cached entry, in addition to its body.
const ENTRY_OVERHEAD_BYTES: u64 = 256;

/// An entry in the log's cache.
#[derive(Clone, Debug)]
pub(super) struct CachedEntry {
    pub(super) header: Header,
    pub(super) batches: SmallVec<Info, 1>,
    pub(super) table: Table,
    pub(super) body: SmallVec<Bytes, 1>,
    /// The entry's byte position in its segment.
    pub(super) position: u64,
    /// Whether this is the first entry of a new segment.
    pub(super) begins: bool,
    /// The first index that was not synced when the entry's flush began. Its envelope records this.
    pub(super) synced_end: LogIndex,
}

impl CachedEntry {
    pub(super) fn cost(&self) -> u64 {
        ENTRY_OVERHEAD_BYTES + u64::from(self.table.body_bytes())
    }

    /// The byte position after the entry in its segment.
    pub(super) fn end(&self) -> u64 {
        self.position + self.table.entry_bytes()
    }

    /// The newest record timestamp in the entry.
    pub(super) fn max_timestamp(&self) -> Option<Timestamp> {
        if self.header.void {
            return None;
        }
        self.batches.iter().zip(&self.body).map(|(info, part)| newest_in_batch(info, part)).max()
    }

    /// The entry's batches, if they take offsets.
    pub(super) fn shared_batches(&self) -> impl Iterator<Item = SharedBatch> {
        let Header { position, append_time, void, .. } = self.header;
        self.batches.iter().zip(&self.body).filter(move |_| !void).map(move |(info, bytes)| {
            SharedBatch::new(bytes.clone(), info.base_offset, position.term.to_leader_epoch())
                .appended_at(append_time)
        })
    }

    pub(super) fn entry(&self) -> Entry {
        Entry {
            header: self.header,
            batches: self.batches.clone(),
            body: Body::Memory(self.body.clone()),
            original: self.table.original.clone(),
        }
    }
}

/// The mutable state of a log. Its lock is only held briefly, and never during I/O.
///
/// Invariants:
/// - `cached` holds consecutive entries up to `log_tail`, including all from `stored_end` on.
/// - `synced_end` and `stored_end` are at most `written`, and all three are within the active segment.
///   `written` is at most `log_tail`.
/// - `planned` has one item for each new segment whose first entry is appended but whose file does
///   not exist yet.
#[derive(Default)]
pub(super) struct State {
    /// The end of the whole log, including unwritten entries.
    pub(super) log_tail: LogTail,
    /// The end of the entries that have been written, to a segment or to the journal.
    pub(super) written: LogTail,
    /// The first index that is not in its segment's file. The written entries from here on are
    /// [late](super::late).
    pub(super) stored_end: LogIndex,
    /// The first index that is not synced. It trails `written` when the sync is deferred.
    pub(super) synced_end: LogIndex,
    /// Forces the next flush to sync, even if syncs are normally deferred.
    pub(super) syncs: bool,
    /// The segments, oldest first. There is always at least one.
    pub(super) segments: VecDeque<Arc<Segment>>,
    /// The segments that the next flush must create, because their first entries have been
    /// appended. Each item is the state of the log just before that segment.
    pub(super) planned: VecDeque<LogTail>,
    /// The size in bytes that the newest segment will have once all appended entries are written.
    /// That segment's file may not exist yet.
    pub(super) fill: u64,
    pub(super) cached: VecDeque<CachedEntry>,
    pub(super) reread: Reread,
    pub(super) done: Vec<Done>,
    /// Closed segments whose index files still have to be written.
    pub(super) unindexed: VecDeque<Arc<Segment>>,
    /// Checkpoints that still have to be written.
    pub(super) checkpoints: BTreeMap<LogIndex, Checkpoint>,
    /// The checkpoints whose backups are known to be intact.
    pub(super) backed_up: Vec<LogIndex>,
    pub(super) poison: Option<Arc<io::Error>>,
    /// Whether a full disk fails the log permanently, instead of making writes wait for space.
    pub(super) fails_when_full: bool,
    /// Whether pending writes are waiting for free disk space.
    pub(super) waits_for_space: bool,
    pub(super) listeners: Vec<Listener>,
    /// How far the closed segments are compacted.
    pub(super) compacted: Compacted,
    /// How many times `compacted` was invalidated because the log was repaired, truncated or
    /// replaced with a snapshot. A compaction pass saves its progress only if this count did not
    /// change while the pass ran.
    pub(super) uncompactions: u64,
    /// Whether the next entry starts a new segment, even if the active one is not full.
    pub(super) rolls: bool,
    pub(super) recycled_files: RecycledFiles,
    pub(super) released: Released,
}

impl State {
    /// The state of a log that ends at `written` and is fully synced.
    pub(super) fn new(segments: VecDeque<Arc<Segment>>, written: LogTail) -> Self {
        debug_assert!(
            segments.iter().is_sorted_by(|a, b| a.first_index() < b.first_index()),
            "segments are ordered by first index"
        );
        let fill = segments.back().map_or(Head::BYTES as u64, |last| last.end());
        let synced_end = written.next_index();
        let stored_end = synced_end;
        Self {
            log_tail: written,
            written,
            stored_end,
            synced_end,
            segments,
            fill,
            ..Self::default()
        }
    }

    /// Panics if the log's end positions (appended, written and synced) or its cached entries
    /// contradict each other. The check takes constant time.
    pub(super) fn assert_invariants(&self) {
        let (written_end, log_end) = (self.written.next_index(), self.log_tail.next_index());
        assert!(self.last().first_index() <= self.synced_end, "closed segments are synced");
        assert!(self.synced_end <= written_end, "only written entries are synced");
        assert!(written_end <= log_end, "only appended entries are written");
        assert!(self.written.next_offset <= self.log_tail.next_offset, "offsets never decrease");
        let cache_start = self.cached.front().map_or(log_end, |first| first.header.index());
        assert!(self.last().first_index() <= self.stored_end, "closed segments are stored");
        assert!(self.stored_end <= written_end, "only written entries are stored");
        assert!(cache_start <= self.stored_end, "entries are cached until they are stored");
        assert_eq!(cache_start.plus(self.cached.len() as u64), log_end, "the cache has no gaps");
    }

    pub(super) fn first(&self) -> &Arc<Segment> {
        self.segments.front().expect("a log has at least one segment")
    }

    pub(super) fn last(&self) -> &Arc<Segment> {
        self.segments.back().expect("a log has at least one segment")
    }

    pub(super) fn is_last(&self, segment: &Arc<Segment>) -> bool {
        Arc::ptr_eq(self.last(), segment)
    }

    /// The start of the Raft log. Any segments before it are released.
    pub(super) fn first_index(&self) -> LogIndex {
        self.first().first_index().max(self.released.end)
    }

    /// The number of released segments, which is also the position of the Raft log's first segment.
    pub(super) fn released_count(&self) -> usize {
        self.segments.partition_point(|segment| segment.first_index() < self.released.end)
    }

    /// Whether Raft or recovery needs the checkpoint at `index`.
    pub(super) fn starts_from(&self, index: LogIndex) -> bool {
        index == self.first_index() || index == self.first().first_index()
    }

    pub(super) fn first_unreleased(&self) -> &Arc<Segment> {
        &self.segments[self.released_count()]
    }

    /// Takes the next closed segment whose index file has to be written.
    pub(super) fn next_unindexed(&mut self) -> Option<Arc<Segment>> {
        // A log that has failed or was closed must not write: another `Log` may own the directory
        // by now.
        if self.poison.is_some() { None } else { self.unindexed.pop_front() }
    }

    /// Whether the segment's index file is still waiting to be written. If so, a missing index file
    /// is not an error.
    pub(super) fn awaits_index(&self, segment: &Arc<Segment>) -> bool {
        self.is_last(segment) || self.unindexed.iter().any(|one| Arc::ptr_eq(one, segment))
    }

    pub(super) fn has_pending(&self) -> bool {
        self.log_tail.last != self.written.last || !self.done.is_empty()
    }

    /// The position of the entry `index` in the cache, if it is cached.
    pub(super) fn cached_at_index(&self, index: LogIndex) -> Option<usize> {
        let first = self.cached.front()?.header.position.index;
        let at = usize::try_from(index.0.checked_sub(first.0)?).ok()?;
        (at < self.cached.len()).then_some(at)
    }

    /// Returns the entries that have not been written, for a flush.
    pub(super) fn take_pending(&mut self) -> Vec<CachedEntry> {
        let Some(at) = self.cached_at_index(self.written.next_index()) else { return Vec::new() };
        let take = |cached: &mut CachedEntry| {
            cached.synced_end = self.synced_end;
            cached.clone()
        };
        self.cached.range_mut(at..).map(take).collect()
    }

    /// The entries that are written only to the journal.
    pub(super) fn late(&self) -> Vec<CachedEntry> {
        let Some(at) = self.cached_at_index(self.stored_end) else { return Vec::new() };
        let count = (self.written.next_index().0 - self.stored_end.0) as usize;
        self.cached.range(at..at + count).cloned().collect()
    }

    /// The position in `segments` of the segment that holds `index`. Segments whose files don't
    /// exist yet are ignored, and so are released ones.
    pub(super) fn segment_of(&self, index: LogIndex) -> Option<usize> {
        let at = self.segments.partition_point(|s| s.first_index() <= index).checked_sub(1);
        at.filter(|_| index >= self.released.end)
    }

    /// The position in `segments` of the segment whose first index is `first`.
    pub(super) fn segment_named(&self, first: LogIndex) -> Option<usize> {
        self.segments.binary_search_by_key(&first, |segment| segment.first_index()).ok()
    }

    /// Evicts the stored entries below `end`, and returns the bytes freed.
    pub(super) fn evict(&mut self, end: LogIndex) -> u64 {
        let is_planted = canary!(LateEntryEvicted);
        let end = if is_planted { self.written.next_index() } else { end.min(self.stored_end) };
        let mut freed = 0;
        while let Some(cached) = self.cached.front()
            && cached.header.position.index < end
        {
            freed += cached.cost();
            self.cached.pop_front();
        }
        shrink_queue(&mut self.cached);
        self.assert_invariants();
        freed
    }

    /// Removes the stored entries from `end` on from the cache, and returns the bytes freed.
    pub(super) fn truncate_cache(&mut self, end: LogIndex) -> u64 {
        let mut freed = self.reread.clear();
        while let Some(cached) = self.cached.back()
            && cached.header.position.index >= end
        {
            freed += cached.cost();
            self.cached.pop_back();
        }
        shrink_queue(&mut self.cached);
        freed
    }
}

/// Releases a queue's excess capacity. A broker has thousands of logs, and they must not all keep
/// their peak allocation.
fn shrink_queue<T>(queue: &mut VecDeque<T>) {
    let wanted = (queue.len() * 2).max(QUEUE_CAPACITY_MIN);
    if queue.capacity() > wanted * 2 {
        queue.shrink_to(wanted);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_draining_queue_releases_its_capacity() {
        let mut queue: VecDeque<u64> = (0..100_000).collect();
        let mut moves = 0;
        while queue.pop_front().is_some() {
            let capacity = queue.capacity();
            shrink_queue(&mut queue);
            moves += u32::from(queue.capacity() < capacity);
            assert!(queue.capacity() <= (queue.len() * 4).max(QUEUE_CAPACITY_MIN * 2));
        }
        assert!(moves < 20, "moved {moves} times");
    }
}
