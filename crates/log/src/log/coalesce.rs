//! Replaces each run of emptied batches by one empty batch that covers their offsets.

use std::ops::Range;

use tidelog_types::Offset;
use tidelog_types::batch::{BatchKind, SharedBatch};

use super::lookup::ByteBudget;

/// The most emptied batches that one read passes, so that it does not occupy its thread for long.
const PASSED_MAX: usize = 32_768;

/// Collects consecutive batches.
#[derive(Debug, Default)]
pub(super) struct Coalescer {
    /// The batches before the open run.
    pub(super) complete: Vec<SharedBatch>,
    /// The offsets of the open run, and its last batch. That batch gives the run its leader epoch:
    /// with an earlier one, a consumer would conclude that the log was truncated.
    run: Option<(Range<Offset>, SharedBatch)>,
}

impl Coalescer {
    /// Whether the open run can grow up to `end`.
    fn extends_to(&self, end: Offset) -> bool {
        self.run.as_ref().is_some_and(|(run, _)| end.0 - run.start.0 <= SharedBatch::OFFSETS_MAX)
    }

    /// Adds `batch`. If it has no records, it counts only for `offsets`.
    pub(super) fn push(&mut self, batch: SharedBatch, offsets: Range<Offset>) {
        if batch.has_records() || !self.extends_to(offsets.end) {
            self.end_run();
        }
        if batch.has_records() {
            self.complete.push(batch);
        } else {
            let start = self.run.as_ref().map_or(offsets.start, |(run, _)| run.start);
            self.run = Some((start..offsets.end, batch));
        }
    }

    pub(super) fn end_run(&mut self) {
        let Some((offsets, last)) = self.run.take() else { return };
        let fits =
            offsets == (last.base_offset()..last.next_offset()) && last.kind() == BatchKind::Plain;
        self.complete.push(if fits { last } else { last.placeholder_for(offsets) });
    }
}

/// The batches that one read returns. Empty batches never reach beyond the requested offsets, because
/// runs end at different offsets on each replica, and after each compaction.
pub(super) struct Selection {
    batches: Coalescer,
    /// The first batch with records always fits. Some clients advance only by the records they get.
    has_records: bool,
    missing: Range<Offset>,
    budget: ByteBudget,
    may_pass: usize,
    last_bytes: usize,
}

impl Selection {
    pub(super) fn new(offsets: Range<Offset>, bytes_max: usize) -> Self {
        Self {
            batches: Coalescer::default(),
            has_records: false,
            missing: offsets,
            budget: ByteBudget(bytes_max),
            may_pass: bytes_max.saturating_sub(1).min(PASSED_MAX),
            last_bytes: 0,
        }
    }

    /// Offers the log's next batch. Returns `false` if the read is complete.
    pub(super) fn offer(&mut self, batch: SharedBatch) -> bool {
        let Range { start, end } = self.missing;
        let next =
            if batch.has_records() { batch.next_offset() } else { batch.next_offset().min(end) };
        if next <= start {
            return true;
        }
        let is_free = !batch.has_records() && self.batches.extends_to(next);
        self.last_bytes = if is_free { 0 } else { batch.size() };
        let fits = self.budget.take(self.last_bytes) || !self.has_records;
        if next > end || !fits || (is_free && self.may_pass == 0) {
            return false;
        }
        self.may_pass -= usize::from(is_free);
        self.has_records |= batch.has_records();
        self.missing.start = next;
        self.batches.push(batch, start..next);
        next < end
    }

    /// How many more bytes fit, or `None` if another batch of the last one's size would not. Reading
    /// on would then waste I/O.
    pub(super) fn room(&self) -> Option<usize> {
        let room = if self.has_records { self.budget.0 } else { usize::MAX };
        (room >= self.last_bytes).then_some(room)
    }

    pub(super) fn finish(mut self) -> Vec<SharedBatch> {
        self.batches.end_run();
        self.batches.complete
    }
}
