//! Decides which released segments a pass merges into one.
//!
//! A merge takes further segments until it has half the segment size. It leaves merged segments of that
//! size alone, so that a small neighbor does not cause a large rewrite.

use std::sync::atomic::Ordering;

use tidelog_types::Offset;

use super::rule::Markers;
use super::{Compaction, Phase, Reads};
use crate::error::Error;
use crate::log::Log;
use crate::log::rewrite::{Closed, Rewrite};
use crate::log_tail::LogTail;

impl Compaction {
    pub(super) fn is_released(&self, closed: &Closed) -> bool {
        closed.segment.first_index() < self.log.first_index()
    }

    pub(super) fn has_merges(&self) -> bool {
        let first = self.log.state().first().first_index();
        let next = |closed: &Closed| self.log.closed_segment(closed.end.next_index()).ok();
        let closed = std::iter::successors(self.log.closed_segment(first).ok(), next);
        closed
            .take_while(|closed| self.is_released(closed))
            .any(|closed| self.is_merge_due(&closed))
    }

    /// Whether a merge should start with `closed`, even if it removes no record.
    pub(super) fn is_merge_due(&self, closed: &Closed) -> bool {
        self.is_released(closed)
            && (!closed.segment.is_merged()
                || self.next_to_merge(closed.segment.end(), closed.end).is_some())
    }

    /// The segment to add to a merge that has `bytes` and reaches `end`.
    fn next_to_merge(&self, bytes: u64, end: LogTail) -> Option<Closed> {
        let enough = self.log.segment_bytes.load(Ordering::Relaxed) / 2;
        let period = |tail: LogTail| {
            self.merge_window
                .map(|window| tail.append_time.0.max(0) as u128 / window.as_millis().max(1))
        };
        self.log.closed_segment(end.next_index()).ok().filter(|next| {
            let is_large = next.segment.is_merged() && next.segment.end() >= enough;
            self.is_released(next) && bytes < enough && !is_large && period(end) == period(next.end)
        })
    }

    pub(super) fn merge(
        &mut self,
        mut rewrite: Box<Rewrite>,
        reads: &mut Reads,
    ) -> Result<Phase, Error> {
        let missing = rewrite.missing_offsets();
        if !missing.is_empty() {
            let mut batches = reads.batches(missing)?;
            for batch in &mut batches {
                if let Some(rest) = self.rule.apply(batch, Markers::Expire)? {
                    *batch = rest;
                }
            }
            rewrite.push_batches(batches)?;
        } else if let Some(next) = self.next_to_merge(rewrite.bytes(), rewrite.end()) {
            rewrite.extend(next);
        } else {
            return self.replace(*rewrite);
        }
        Ok(Phase::Merge(rewrite))
    }
}

impl Log {
    /// Whether a released segment that starts below `offset` has yet to be merged.
    pub(super) fn has_unmerged_below(&self, offset: Offset) -> bool {
        let state = self.state();
        let mut released = state.segments.range(..state.released_count());
        released.any(|segment| !segment.is_merged() && segment.base_offset() < offset)
    }
}
