//! Rebuilds a partition's state from its record batches, when no checkpoint is left.
//!
//! The batches give the offsets, leader epochs, producers and transactions. The effects of earlier
//! commands are lost: the queues' progress, the archive, the write mode, and a trim within the batches.

use tidelog_types::batch::{BatchKind, Info};
use tidelog_types::{LogPosition, Offset, Term, Timestamp};

use super::Machine;

impl Machine {
    /// A partition whose first record will have the offset `log_start`.
    #[must_use]
    pub fn starting_at(log_start: Offset) -> Self {
        Self { log_start, high_watermark: log_start, ..Self::new() }
    }

    /// Adds the next batch, which the leader of `term` appended.
    pub fn restore_batch(&mut self, batch: Info, kind: BatchKind, term: Term, time: Timestamp) {
        assert_eq!(self.applied, None, "batches are restored before any entry is applied");
        self.epochs.begin(term, self.high_watermark);
        self.raise_time(time);
        self.append(self.append_time, &[batch], &[kind]);
    }

    /// Ends the rebuild. The entry after `applied` comes next.
    pub fn resume_after(&mut self, applied: LogPosition, ordinal_next: u64, time: Timestamp) {
        self.epochs.begin(applied.term, self.high_watermark);
        self.raise_time(time);
        (self.applied, self.ordinal_next) = (Some(applied), ordinal_next);
    }
}
