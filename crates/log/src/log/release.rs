//! Released segments: those that have left the Raft log, but still hold records.
//!
//! Raft needs every entry of its log, so a compacted log can shrink only before that log's start. Once
//! a log *keeps records*, a purge therefore only releases its segments. They are read by offset alone,
//! compaction merges them, and retention deletes them. They are part of the Raft snapshot.
//!
//! ```text
//!  log start offset               first index
//!  | merged | merged | released   | closed | closed | active
//!  '---- in the Raft snapshot ----'------ the Raft log ------
//! ```
//!
//! A release is not stored. After a restart, the Raft log starts after the last merged segment.

use tidelog_types::{LogIndex, Offset};

use super::Log;
use super::state::State;
use crate::error::Error;

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Released {
    /// The segments below this index are released. A segment with a checkpoint starts here, unless
    /// the index is below the first segment.
    pub(super) end: LogIndex,
    /// The index up to which the Raft group should purge next.
    requested: LogIndex,
    /// The first offset that a purge must keep. If `None`, a purge deletes its segments.
    kept_from: Option<Offset>,
}

impl Released {
    pub(super) const fn up_to(end: LogIndex) -> Self {
        Self { end, requested: end, kept_from: Some(Offset::ZERO) }
    }

    /// Counts the segments below `end` as released, and keeps all their records.
    pub(super) fn include(&mut self, end: LogIndex) {
        self.end = self.end.max(end);
        self.kept_from = Some(Offset::ZERO);
    }
}

impl Log {
    /// Asks for the release of the segments below `end`, and makes later purges keep records. Released
    /// segments get a format that needs [`FeatureLevel::MERGING`](tidelog_types::FeatureLevel::MERGING).
    pub fn request_release(&self, end: LogIndex) {
        let released = &mut self.state().released;
        released.requested = released.requested.max(end);
        released.kept_from.get_or_insert_default();
    }

    /// The index below which the segments are released, or should be.
    #[must_use]
    pub fn requested_release(&self) -> LogIndex {
        let released = self.state().released;
        released.requested.max(released.end)
    }

    /// Whether a purge releases segments instead of deleting them.
    #[must_use]
    pub fn keeps_records(&self) -> bool {
        self.state().released.kept_from.is_some()
    }

    /// The offset at which the Raft log starts.
    #[must_use]
    pub fn released_to(&self) -> Offset {
        self.state().first_unreleased().base_offset()
    }

    /// Lets purges delete the records below `offset`. Returns whether [`Log::delete_released`] has
    /// anything to delete.
    pub fn keep_from(&self, offset: Offset) -> bool {
        let mut state = self.state();
        state.released.kept_from = state.released.kept_from.map(|_| offset);
        state.deletable_count() > 0
    }

    /// Deletes the released segments whose records are no longer kept. Blocks.
    ///
    /// # Errors
    /// As for [`Log::purge`].
    pub fn delete_released(&self) -> Result<(), Error> {
        self.purged().map_or(Ok(()), |last| self.purge(last.index))
    }

    /// The base offsets of the segments whose records belong to a snapshot that ends at `end`.
    #[must_use]
    pub fn snapshot_segments(&self, end: Offset) -> Vec<Offset> {
        let state = self.state();
        let starts = state.segments.iter().map(|segment| segment.base_offset());
        starts.take_while(|start| *start < end && state.released.kept_from.is_some()).collect()
    }
}

impl State {
    /// How many of the oldest segments neither Raft nor readers need. Recovery must be able to start
    /// from the next one.
    pub(super) fn deletable_count(&self) -> usize {
        let first = self.segments.range(..=self.released_count()).rposition(|segment| {
            (segment.has_checkpoint() || segment.is_merged())
                && self.released.kept_from.is_none_or(|kept| segment.base_offset() <= kept)
        });
        first.unwrap_or(0)
    }
}
