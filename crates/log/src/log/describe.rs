//! Describing a log's segments, and deciding which of them retention may delete.

use std::ops::Range;
use std::time::Duration;

use tidelog_types::{Offset, Timestamp};

use super::Log;
use super::env::SegmentInfo;
use crate::error::Error;

impl Log {
    /// Applies the retention limits at the time `now`, and returns the offset below which closed
    /// segments may be deleted. Returns `None` if no segment may be deleted.
    ///
    /// As in Kafka, a segment may be deleted if its newest append time is older than `retention`,
    /// or if the remaining segments would still hold at least `bytes`.
    #[must_use]
    pub fn retention(
        &self,
        now: Timestamp,
        retention: Option<Duration>,
        bytes: Option<u64>,
    ) -> Option<Offset> {
        let oldest = retention.map(|retention| {
            now.0.saturating_sub(i64::try_from(retention.as_millis()).unwrap_or(i64::MAX))
        });
        let segments = self.segments();
        let mut left: u64 = segments.iter().map(|segment| segment.bytes).sum();
        let closed = &segments[..segments.len() - 1];
        let trimmed = closed.iter().take_while(|segment| {
            let expired = oldest.is_some_and(|oldest| segment.append_time.0 < oldest);
            left -= segment.bytes;
            let over = bytes.is_some_and(|bytes| left >= bytes);
            expired || over
        });
        trimmed.last().map(|segment| segment.end_offset)
    }

    /// Whether the log has a closed segment. Only closed segments can be deleted.
    #[must_use]
    pub fn has_closed(&self) -> bool {
        self.state().segments.len() > 1
    }

    /// The segments whose files exist, oldest first.
    #[must_use]
    pub fn segments(&self) -> Vec<SegmentInfo> {
        let state = self.state();
        let ends = state.segments.iter().skip(1).map(|next| next.head.log_tail);
        state
            .segments
            .iter()
            .zip(ends.chain([state.written]))
            .map(|(segment, end)| SegmentInfo {
                first_index: segment.first_index(),
                end_index: end.next_index(),
                base_offset: segment.base_offset(),
                end_offset: end.next_offset,
                bytes: segment.end(),
                append_time: end.append_time,
                started: segment.has_checkpoint(),
            })
            .collect()
    }

    /// The total size of the segments that have any of `offsets`.
    #[must_use]
    pub fn bytes_of(&self, offsets: Range<Offset>) -> u64 {
        let overlaps = |segment: &SegmentInfo| {
            segment.base_offset < offsets.end && offsets.start < segment.end_offset
        };
        self.segments().into_iter().filter(overlaps).map(|segment| segment.bytes).sum()
    }

    /// About how many bytes the records from `start` on take. Does no I/O.
    #[must_use]
    pub fn bytes_from(&self, start: Offset) -> u64 {
        let state = self.state();
        let ends = state.segments.iter().skip(1).map(|next| next.base_offset());
        let segments = state.segments.iter().zip(ends.chain([state.written.next_offset]));
        segments
            .filter(|(_, end)| start < *end)
            .map(|(segment, end)| segment.end().saturating_sub(segment.bytes_before(start, end)))
            .sum()
    }

    /// The lowest offset after `start` that [`Log::offset_keeping`] can return, or else the end of the
    /// log. Does no I/O.
    #[must_use]
    pub fn indexed_after(&self, start: Offset) -> Offset {
        let state = self.state();
        let later = state.segments.partition_point(|segment| segment.base_offset() <= start);
        let mut candidates = state.segments.iter().skip(later.saturating_sub(1));
        let indexed = candidates.find_map(|segment| segment.indexed_after(start));
        indexed.unwrap_or(state.written.next_offset)
    }

    /// The highest indexed offset from which the records take at least `bytes`. Unlike
    /// [`Log::retention`], it can lie within a segment. Blocks.
    ///
    /// # Errors
    /// If the index of that segment cannot be loaded.
    pub fn offset_keeping(&self, bytes: u64) -> Result<Option<Offset>, Error> {
        let mut kept = 0;
        let holder = self
            .state()
            .segments
            .iter()
            .rev()
            .find(|segment| {
                kept += segment.end();
                kept >= bytes
            })
            .cloned();
        let Some(holder) = holder else { return Ok(None) };
        holder.with_index(|index| index.by_position(kept - bytes).map(|point| point.offset))
    }

    /// The total size of all segments.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.state().segments.iter().map(|segment| segment.end()).sum()
    }
}
