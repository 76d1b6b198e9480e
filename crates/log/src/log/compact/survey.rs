//! The first half of a compaction pass: finds the newest offset of each key.
//!
//! If the keys of the new records fit in memory, the pass looks each record up there. Otherwise the
//! survey adds the keys of the older records, and sorts them all on disk. It then sorts the newest
//! offset of each key, so that the pass can read those offsets alongside the log. Either way, one
//! rewrite of the log is enough.

use std::ops::Range;
use std::sync::Arc;

use tidelog_types::batch::{self, BatchKind, SharedBatch};
use tidelog_types::transaction::AbortedSet;
use tidelog_types::{Offset, canary};

use super::rule::{Rule, is_aborted};
use super::runs::Sorted;
use super::sorter::{KEY_BYTES, Sorter};
use super::{CompactLimits, Reads};
use crate::error::Error;
use crate::full_disk::is_full;
use crate::log::{Compacted, Log};

#[derive(Debug)]
pub(super) struct Survey {
    goal: Compacted,
    limits: CompactLimits,
    /// The new records that have been read. Earlier passes have compacted those before them.
    surveyed: Range<Offset>,
    closed_to: Offset,
    /// Every transaction below the goal has ended before this offset. Its marker may still be missing:
    /// a repair can bring back superseded records whose commit marker has expired.
    decided_to: Offset,
    /// `None` until the survey meets a transaction.
    aborted: Option<AbortedSet>,
    sorter: Sorter,
    /// Cleared if the disk is full. The pass then covers only the keys that fit in memory.
    may_spill: bool,
    stage: Stage,
}

#[derive(Debug)]
enum Stage {
    NewKeys,
    /// Reading ahead from this offset to find the aborted transactions.
    Markers(Offset),
    /// Reading the compacted records from this offset on.
    OldKeys(Offset),
    SortKeys,
    /// Taking the newest offset of each key.
    Survivors(Sorted),
    SortOffsets,
    Done(Option<Sorted>),
}

impl Survey {
    pub(super) fn new(log: &Arc<Log>, goal: Compacted, limits: CompactLimits) -> Self {
        let state = log.state();
        // The records below the log start offset are already deleted, so they count as compacted.
        let start = state.compacted.to.max(state.first().base_offset().min(goal.to));
        Self {
            goal,
            limits,
            surveyed: start..start,
            closed_to: state.last().base_offset(),
            decided_to: state.log_tail.next_offset,
            aborted: None,
            sorter: Sorter::new(Arc::clone(log), limits.keys_bytes_max),
            may_spill: true,
            stage: Stage::NewKeys,
        }
    }

    pub(super) fn restart(&mut self, log: &Arc<Log>) {
        *self = Self::new(log, self.goal, self.limits);
    }

    pub(super) fn restart_in_memory(&mut self, log: &Arc<Log>) {
        self.restart(log);
        self.may_spill = false;
    }

    /// The disk space for the next spill, if one is likely.
    pub(super) fn bytes_needed(&self) -> u64 {
        let is_likely = self.may_spill && self.sorter.is_near_spill();
        if is_likely { self.limits.keys_bytes_max as u64 } else { 0 }
    }

    /// Does one step, and returns the result after the last.
    pub(super) fn step(&mut self, reads: &mut Reads) -> Result<Option<Rule>, Error> {
        let next = match std::mem::replace(&mut self.stage, Stage::NewKeys) {
            Stage::NewKeys => self.read_new_keys(reads),
            Stage::Markers(next) => self.find_markers(next, reads),
            Stage::OldKeys(next) => self.read_old_keys(next, reads),
            Stage::SortKeys => {
                self.sorter.sort(reads).map(|keys| keys.map_or(Stage::SortKeys, Stage::Survivors))
            }
            Stage::Survivors(keys) => self.take_survivors(keys, reads),
            Stage::SortOffsets => self.sorter.sort(reads).map(|offsets| {
                if offsets.is_some() { Stage::Done(offsets) } else { Stage::SortOffsets }
            }),
            Stage::Done(survivors) => return Ok(Some(self.rule(survivors))),
        };
        match next {
            Err(Error::Io { source, .. }) if is_full(&source) && self.may_spill => {
                self.restart_in_memory(&reads.log);
            }
            next => self.stage = next?,
        }
        Ok(None)
    }

    fn read_new_keys(&mut self, reads: &mut Reads) -> Result<Stage, Error> {
        if self.surveyed.end >= self.goal.to.min(self.closed_to) {
            return Ok(self.after_new_keys(reads));
        }
        for batch in reads.batches(self.surveyed.end..self.closed_to)? {
            // An empty batch may cover offsets on both sides of the goal.
            let end = if batch.has_records() {
                batch.next_offset()
            } else {
                batch.next_offset().min(self.goal.to)
            };
            if end > self.goal.to || (self.sorter.is_full() && !self.may_spill) {
                return Ok(self.after_new_keys(reads));
            }
            if self.aborted.is_none() && batch.kind() == BatchKind::Transactional {
                return Ok(Stage::Markers(self.surveyed.end));
            }
            self.note(batch)?;
            self.surveyed.end = end;
        }
        Ok(Stage::NewKeys)
    }

    fn after_new_keys(&self, reads: &Reads) -> Stage {
        if self.sorter.has_spilled() {
            Stage::OldKeys(reads.log.log_start())
        } else {
            Stage::Done(None)
        }
    }

    /// Reads up to the goal, and then on until every transaction below the goal has ended.
    fn find_markers(&mut self, mut next: Offset, reads: &mut Reads) -> Result<Stage, Error> {
        let aborted = self.aborted.get_or_insert_default();
        for batch in reads.batches(next..Offset(u64::MAX))? {
            next = batch.next_offset();
            match batch.base_offset() < self.goal.to {
                true => aborted.observe(batch.producer_id(), batch.base_offset(), batch.kind()),
                false => {
                    aborted.observe_later(batch.producer_id(), batch.base_offset(), batch.kind())
                }
            }
            // Leave the rest to the next pass if the transactions take too much memory.
            if aborted.iter().len() * KEY_BYTES > self.limits.keys_bytes_max {
                self.goal.to = self.goal.to.min(next);
            }
            if (next >= self.goal.to && aborted.is_resolved()) || next >= self.decided_to {
                return Ok(Stage::NewKeys);
            }
        }
        Ok(Stage::Markers(next))
    }

    fn read_old_keys(&mut self, mut next: Offset, reads: &mut Reads) -> Result<Stage, Error> {
        if next >= self.surveyed.start {
            return Ok(Stage::SortKeys);
        }
        for batch in reads.batches(next..self.surveyed.start)? {
            next = batch.next_offset();
            // Compaction has kept any aborted batch that it could not decode.
            let is_decodable = || {
                batch::each_key(&batch.clone().into_bytes(), self.limits.inflate_bytes_max, |_| ())
                    .is_ok()
            };
            if batch.kind() != BatchKind::Transactional || is_decodable() {
                self.note(batch)?;
            }
        }
        Ok(Stage::OldKeys(next))
    }

    /// Adds the keys of a committed batch.
    fn note(&mut self, batch: SharedBatch) -> Result<(), Error> {
        let is_aborted = self.aborted.as_ref().is_some_and(|aborted| is_aborted(aborted, &batch));
        if matches!(batch.kind(), BatchKind::Marker { .. })
            || (is_aborted && !canary!(AbortedKeysCompact))
        {
            return Ok(());
        }
        self.sorter.make_room()?;
        // The rule keeps a batch that cannot be decoded.
        let _ = batch::each_key(&batch.into_bytes(), self.limits.inflate_bytes_max, |record| {
            if let Some(key) = record.key {
                self.sorter.insert(key, record.offset);
            }
        });
        Ok(())
    }

    fn take_survivors(&mut self, mut keys: Sorted, reads: &mut Reads) -> Result<Stage, Error> {
        while reads.bytes <= reads.bytes_max as u64 {
            let Some(row) = keys.next_row()? else { return Ok(Stage::SortOffsets) };
            reads.bytes += row.bytes();
            self.sorter.make_room()?;
            self.sorter.insert(&row.offset.0.to_be_bytes(), row.offset);
        }
        Ok(Stage::Survivors(keys))
    }

    fn rule(&mut self, survivors: Option<Sorted>) -> Rule {
        let mut rule = Rule {
            inflate_bytes_max: self.limits.inflate_bytes_max,
            newest: self.sorter.take_table(),
            end: self.surveyed.end,
            tombstones_to: self.goal.tombstones_to,
            aborted: self.aborted.take().unwrap_or_default(),
            ..Rule::default()
        };
        rule.bookmark.survivors = survivors;
        rule
    }
}
