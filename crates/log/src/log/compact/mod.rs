//! Log compaction, which keeps only the newest record of each key, like Kafka's log cleaner.
//!
//! A pass first finds the newest offset of each key ([`survey`]). It then visits the closed segments,
//! oldest first, and rewrites those from which its [`rule`] removes anything. In the Raft log, records
//! are removed from inside their batches and every entry stays. Released segments are [`merge`]d
//! instead, which keeps only the batches with records.
//!
//! The records of an aborted transaction supersede nothing, and are all removed. A marker expires like
//! a tombstone, once its transaction has no records left and its segment is released.
//!
//! Invariants:
//! - Within the range that the survey covers, a key's newest record is never removed, unless it is an
//!   expired tombstone.
//! - Segments are rewritten oldest first, and each is durable before the next. So even after a
//!   crash, a tombstone or a marker is never removed before the records that it applies to.
//! - A pass only considers committed records, so a Raft truncation cannot affect them.
//! - Below the offset that a pass has reached, aborted batches are empty.

mod merge;
mod rule;
mod runs;
mod sorter;
mod survey;

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use tidelog_types::batch::SharedBatch;
use tidelog_types::{LogIndex, Offset};

use self::rule::{Bookmark, Markers, Rule};
use self::survey::Survey;
use super::Log;
use super::compacted::Compacted;
use super::rewrite::{Closed, Rewrite};
use crate::error::Error;

/// The memory limits of a compaction pass.
#[derive(Clone, Copy, Debug)]
pub struct CompactLimits {
    /// The most bytes of memory that a compaction pass may use to track each key's newest offset.
    /// Beyond it, the pass sorts the keys in a temporary file.
    pub keys_bytes_max: usize,
    /// The maximum decompressed size of a batch. Larger batches are not compacted.
    pub inflate_bytes_max: usize,
}

/// Statistics of a compaction pass.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CompactReport {
    /// Bytes that were read.
    pub read: u64,
    /// Bytes that were written.
    pub written: u64,
    /// Bytes of disk space that were freed.
    pub freed: u64,
    /// The number of records removed.
    pub removed: u64,
}

/// The result of one step of a compaction pass.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CompactStep {
    /// The step read this many bytes, and there is more to do.
    Read(u64),
    /// The pass has finished.
    Over(CompactReport),
}

/// One compaction pass over a log.
#[derive(Debug)]
pub struct Compaction {
    log: Arc<Log>,
    since: u64,
    /// It keeps everything until the survey has finished.
    rule: Rule,
    goal: Compacted,
    merge_window: Option<Duration>,
    phase: Phase,
    report: CompactReport,
}

#[derive(Debug)]
enum Phase {
    Survey(Box<Survey>),
    /// The pass is about to pick the next segment: the first that starts at or after this index.
    Segment(LogIndex),
    /// The pass is checking whether the segment `closed` has anything to remove, and continues at `next`.
    Check {
        closed: Closed,
        next: Offset,
        start: Box<Bookmark>,
    },
    /// Rewriting a segment of the Raft log.
    Write(Box<Rewrite>),
    /// Rewriting released segments.
    Merge(Box<Rewrite>),
    /// Nothing is left to do.
    Over,
}

/// The reads of one step.
struct Reads {
    log: Arc<Log>,
    bytes_max: usize,
    bytes: u64,
}

impl Compaction {
    /// Starts a pass that compacts the log up to the offsets in `goal`, which must cover only
    /// committed records outside open transactions. Records above [`Compacted::to`] and records in
    /// the active segment are kept. The pass also merges the released segments.
    #[must_use]
    pub fn new(log: Arc<Log>, goal: Compacted, limits: CompactLimits) -> Self {
        let since = log.uncompactions();
        // Earlier passes had to keep the expired markers of segments that were in the Raft log.
        let phase = if goal != log.compacted() || log.has_unmerged_below(goal.tombstones_to) {
            Phase::Survey(Box::new(Survey::new(&log, goal, limits)))
        } else {
            Phase::Segment(LogIndex::ZERO)
        };
        Self {
            log,
            since,
            rule: Rule::default(),
            goal,
            merge_window: None,
            phase,
            report: CompactReport::default(),
        }
    }

    /// Merges only segments that end within the same period of this length. Retention deletes whole
    /// segments, so it would never delete old records that keep being merged with new ones.
    #[must_use]
    pub const fn with_merge_window(mut self, window: Option<Duration>) -> Self {
        self.merge_window = window;
        self
    }

    /// Whether a new pass has anything to do. Does no I/O.
    #[must_use]
    pub fn has_work(&self) -> bool {
        matches!(self.phase, Phase::Survey(_)) || self.has_merges()
    }

    /// How much more disk space the pass may take before it frees any. Does no I/O.
    #[must_use]
    pub fn bytes_needed(&self) -> u64 {
        match &self.phase {
            Phase::Survey(survey) => survey.bytes_needed(),
            Phase::Write(rewrite) | Phase::Merge(rewrite) => {
                rewrite.old_bytes().saturating_sub(rewrite.bytes())
            }
            Phase::Segment(_) | Phase::Check { .. } | Phase::Over => 0,
        }
    }

    /// Makes the pass cover only the keys that fit in memory, instead of sorting them on disk. Returns
    /// `false` if that saves no space. Blocks.
    pub fn keep_keys_in_memory(&mut self) -> bool {
        let Phase::Survey(survey) = &mut self.phase else { return false };
        survey.restart_in_memory(&self.log);
        true
    }

    /// Continues the compaction pass, processing about `bytes` bytes of the log. Blocks.
    ///
    /// # Errors
    /// Corruption, an I/O error, or [`Error::Gone`] if the log was truncated or purged
    /// concurrently, in which case the caller should start a new pass. Segments that were already
    /// rewritten stay compacted.
    pub fn step(&mut self, bytes: usize) -> Result<CompactStep, Error> {
        let mut reads = Reads { log: Arc::clone(&self.log), bytes_max: bytes, bytes: 0 };
        self.phase = self.advance(&mut reads).map_err(|err| match err {
            Error::OutOfRange { .. } | Error::Purged { .. } => reads.gone(),
            err => err,
        })?;
        self.report.read += reads.bytes;
        self.report.removed = self.rule.removed;
        Ok(match self.phase {
            Phase::Over => CompactStep::Over(self.report),
            _ => CompactStep::Read(reads.bytes),
        })
    }

    fn advance(&mut self, reads: &mut Reads) -> Result<Phase, Error> {
        match std::mem::replace(&mut self.phase, Phase::Over) {
            Phase::Over => Ok(Phase::Over),
            Phase::Survey(mut survey) => {
                let rule = survey.step(reads)?;
                let now = self.log.uncompactions();
                // A repair can bring back aborted records, which the survey would take for committed.
                if std::mem::replace(&mut self.since, now) != now {
                    survey.restart(&self.log);
                } else if let Some(rule) = rule {
                    self.rule = rule;
                    return Ok(Phase::Segment(LogIndex::ZERO));
                }
                Ok(Phase::Survey(survey))
            }
            Phase::Segment(from) => self.begin_segment(from),
            Phase::Check { closed, next, start } => self.check_segment(closed, next, start, reads),
            Phase::Write(rewrite) => self.write(rewrite, reads),
            Phase::Merge(rewrite) => self.merge(rewrite, reads),
        }
    }

    fn begin_segment(&mut self, from: LogIndex) -> Result<Phase, Error> {
        let Some((segment, Some(_))) = self.log.segment_at_or_after(from) else {
            return self.finish();
        };
        let closed = self.log.closed_segment(segment.first_index())?;
        let next = segment.base_offset();
        if self.is_merge_due(&closed) {
            self.begin_rewrite(closed)
        } else if next < self.rule.end {
            Ok(Phase::Check { closed, next, start: Box::new(self.rule.bookmark.clone()) })
        } else if self.is_released(&closed) {
            Ok(Phase::Segment(closed.end.next_index()))
        } else {
            self.finish()
        }
    }

    fn check_segment(
        &mut self,
        closed: Closed,
        mut next: Offset,
        start: Box<Bookmark>,
        reads: &mut Reads,
    ) -> Result<Phase, Error> {
        let end = closed.end.next_offset.min(self.rule.end);
        if next >= end {
            return Ok(Phase::Segment(closed.end.next_index()));
        }
        let markers = if self.is_released(&closed) { Markers::Expire } else { Markers::Stay };
        for batch in reads.batches(next..closed.end.next_offset)? {
            next = batch.next_offset();
            if self.rule.removes_from(&batch, markers)? {
                self.rule.bookmark = *start;
                return self.begin_rewrite(closed);
            }
        }
        Ok(Phase::Check { closed, next, start })
    }

    fn begin_rewrite(&self, closed: Closed) -> Result<Phase, Error> {
        Ok(if self.is_released(&closed) {
            Phase::Merge(Box::new(Rewrite::begin_merge(&self.log, closed)?))
        } else {
            Phase::Write(Box::new(Rewrite::begin(&self.log, closed)?))
        })
    }

    fn write(&mut self, mut rewrite: Box<Rewrite>, reads: &mut Reads) -> Result<Phase, Error> {
        let missing = rewrite.missing();
        if missing.is_empty() {
            return self.replace(*rewrite);
        }
        let entries = self.log.load(missing, reads.bytes_max)?;
        if entries.is_empty() {
            return Err(reads.gone());
        }
        reads.bytes += entries
            .iter()
            .flat_map(|entry| &entry.batches)
            .map(|info| u64::from(info.bytes))
            .sum::<u64>();
        rewrite.push(
            entries
                .into_iter()
                .map(|entry| self.rule.apply_to_entry(entry))
                .collect::<Result<_, _>>()?,
        )?;
        Ok(Phase::Write(rewrite))
    }

    fn replace(&mut self, rewrite: Rewrite) -> Result<Phase, Error> {
        let next = rewrite.end().next_index();
        let old = rewrite.old_bytes();
        let new = rewrite.finish(|| Ok(()))?;
        self.report.written += new;
        self.report.freed += old.saturating_sub(new);
        Ok(Phase::Segment(next))
    }

    fn finish(&mut self) -> Result<Phase, Error> {
        let Compacted { to, tombstones_to } = self.log.compacted();
        let reached = Compacted {
            to: self.rule.end.max(to),
            tombstones_to: self.goal.tombstones_to.min(self.rule.end).max(tombstones_to),
        };
        if reached != (Compacted { to, tombstones_to }) {
            let noted = self.log.note_compacted(reached, self.since);
            noted.map_err(Error::io("save the compaction progress of", &self.log.dir))?;
        }
        // Free the keys and delete their file on this thread, which may block.
        self.rule = Rule { removed: self.rule.removed, ..Rule::default() };
        Ok(Phase::Over)
    }
}

impl Reads {
    /// Reads at least one batch of `offsets`, which must end at the end of a batch.
    fn batches(&mut self, offsets: Range<Offset>) -> Result<Vec<SharedBatch>, Error> {
        let batches = self.log.read_shared(offsets.start, offsets.end, self.bytes_max)?;
        self.bytes += batches.iter().map(|batch| batch.size() as u64).sum::<u64>();
        if batches.is_empty() { Err(self.gone()) } else { Ok(batches) }
    }

    fn gone(&self) -> Error {
        Error::Gone { index: self.log.first_index() }
    }
}
