//! Hands a queue's dying records to the writer of dead letters, and finishes them afterwards.
//!
//! A record whose dead letter is refused is set aside. It no longer holds back its key or other dead
//! letters, and is tried again from time to time. Only the leader knows which records those are: a
//! new leader finds out with its first attempt. Each attempt follows the queue's current settings.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tidelog_core::Error;
use tidelog_core::features::Internals;
use tidelog_proto::v1::{ReviveOperation, SetAsideRecord};
use tidelog_state::queue::{Backlog, EntryState};
use tidelog_types::queue::DropReason;
use tidelog_types::{ErrorCode, Offset, Timestamp, canary};
use tokio::time::Instant;
use tracing::warn;

use crate::leader::Context;
use crate::leader::active::ActiveQueue;
use crate::leader::dead_letters::{Letters, Written};
use crate::leader::letter::Letter;
use crate::leader::records::IfRemote;
use crate::{QueueId, QueueRuntime, digest};

/// The most records and bytes that are being dead-lettered at once, per queue.
const LETTERS_MAX: usize = 256;
const BYTES_MAX: usize = 1 << 20;

/// The delay after a failed attempt. It is longer after an attempt with many bytes.
const RETRY_DELAY: Duration = Duration::from_secs(1);
const RETRY_DELAY_MAX: Duration = Duration::from_secs(10);

/// How many of the records that are set aside a client is told of.
const SET_ASIDE_LISTED: usize = 10;

/// The state of a queue's dead-lettering.
#[derive(Debug, Default)]
pub(crate) struct Dying {
    /// The size of the letters that are being written, if any are.
    writing: Option<usize>,
    /// When to try again after a transient error, and that error.
    paused: Option<(Instant, String)>,
    failed: BTreeMap<Offset, Failed>,
    /// The queue's first record that is set aside and may be tried again, and when.
    retry: (Offset, Option<Instant>),
    /// The records that the current round has revived.
    revived: Vec<Offset>,
}

/// A dead letter that could not be written.
#[derive(Debug)]
struct Failed {
    /// When its record died. A redriven record can die again, and then gets a new letter.
    died: Option<Timestamp>,
    /// The targets that have the letter.
    copies: BTreeSet<QueueId>,
    /// Why the record is set aside, unless the error was transient.
    reason: Option<Arc<str>>,
    /// Whether the record itself is at fault, so that no retry can succeed.
    is_undeliverable: bool,
}

impl Dying {
    /// Why the last attempt failed. Empty if it did not.
    pub(super) fn error(&self) -> String {
        let transient = self.paused.as_ref().map(|(_, error)| error.as_str());
        let lasting = || self.set_aside().next().map(|(_, reason)| reason);
        transient.or_else(lasting).unwrap_or_default().to_owned()
    }

    pub(super) fn set_aside_count(&self) -> u64 {
        self.set_aside().count() as u64
    }

    pub(super) fn first_set_aside(&self) -> Vec<SetAsideRecord> {
        let record = |(offset, reason): (Offset, &str)| SetAsideRecord {
            offset: offset.to_wire(),
            reason: reason.to_owned(),
        };
        self.set_aside().take(SET_ASIDE_LISTED).map(record).collect()
    }

    pub(super) fn wake_at(&self) -> Option<Instant> {
        let paused = self.paused.as_ref().map(|(until, _)| *until);
        paused.or(self.retry.1).filter(|_| self.writing.is_none())
    }

    fn set_aside(&self) -> impl Iterator<Item = (Offset, &str)> {
        self.failed.iter().filter_map(|(offset, failed)| Some((*offset, failed.reason.as_deref()?)))
    }

    /// The records for the next attempt: the new ones, and then those whose retry is due, in turn.
    fn next_offsets(&mut self, backlog: &Backlog) -> Vec<Offset> {
        let is_new = |offset: &Offset| self.failed.get(offset).is_none_or(|it| it.reason.is_none());
        let mut offsets = Vec::new();
        if backlog.counts().dying as u64 > self.set_aside_count() {
            offsets.extend(backlog.dying().filter(is_new).take(LETTERS_MAX));
        }
        if self.retry.1.take_if(|time| *time <= Instant::now()).is_some() {
            let in_turn =
                self.failed.range(self.retry.0..).chain(self.failed.range(..self.retry.0));
            let due = in_turn.filter(|(_, failed)| failed.may_be_retried());
            offsets.extend(due.map(|(offset, _)| *offset).take(LETTERS_MAX));
        }
        offsets
    }

    /// Plans the next retry of the records that are set aside, unless one is planned.
    fn plan_retry(&mut self, delay: Duration) {
        if self.retry.1.is_none() && self.failed.values().any(Failed::may_be_retried) {
            self.retry.1 = Some(Instant::now() + delay);
        }
    }
}

impl Failed {
    fn may_be_retried(&self) -> bool {
        self.reason.is_some() && !self.is_undeliverable
    }
}

impl ActiveQueue {
    /// Takes the next dying records. Call this only while all changes are committed.
    pub(crate) async fn next_dead_letters(&mut self, cx: &Context) -> Option<Letters> {
        self.forget_finished_letters();
        let is_paused =
            self.dying.paused.as_ref().is_some_and(|(until, _)| *until > Instant::now());
        if self.dying.writing.is_some() || is_paused {
            return None;
        }
        let (mut letters, mut bytes) = (Vec::new(), 0);
        let mut paused = None;
        for offset in self.dying.next_offsets(&self.backlog) {
            let record = match self.records.get(cx, offset).await {
                Ok(record) => record,
                Err(error) => {
                    paused = Some((Instant::now() + RETRY_DELAY, error.message));
                    break;
                }
            };
            bytes += record.as_ref().map_or(0, |record| record.bytes());
            let letter = self.letter(offset, record.as_ref().and_then(|record| record.unvouched));
            match record.map(|record| (record.info, record.decode())) {
                Some((info, Ok(record))) => {
                    if !letter.copies.is_empty() || self.backlog.reconsider(&info) {
                        letters.push((letter, record));
                    } else {
                        self.dying.failed.remove(&offset);
                        self.dying.retry.1 = Some(Instant::now());
                        self.resume_at = Some(Instant::now());
                    }
                }
                Some((_, Err(reason))) => self.set_aside(cx, letter, reason, true),
                None => {
                    self.backlog.drop_record(offset, DropReason::Compacted);
                    self.resume_at = Some(Instant::now());
                }
            }
            if bytes >= BYTES_MAX {
                break;
            }
        }
        if letters.is_empty() {
            self.dying.paused = paused;
            self.dying.plan_retry(RETRY_DELAY);
            return None;
        }
        self.dying.writing = Some(bytes);
        Some(Letters { queue: Arc::clone(self.backlog.queue()), letters })
    }

    pub(crate) fn finish_dead_letters(&mut self, cx: &Context, written: Written) {
        let bytes = self.dying.writing.take().unwrap_or_default();
        let had_error = self.dying.paused.take().is_some();
        let mut delay = (RETRY_DELAY * (1 + bytes / BYTES_MAX) as u32).min(RETRY_DELAY_MAX);
        for (letter, result) in written.results {
            let offset = letter.offset;
            // A seek or a redrive may have changed the entry meanwhile.
            if self.backlog.table().entries.get(&offset) != Some(&letter.entry) {
                continue;
            } else if self.dying.failed.get(&offset).is_some_and(Failed::may_be_retried) {
                self.dying.retry.0 = offset.next();
                // The cause has gone, so the other records need not wait for their retry.
                delay = if result.is_ok() { Duration::ZERO } else { delay };
            }
            match result {
                Ok(()) if letter.copies.is_empty() => {
                    self.backlog.drop_record(offset, DropReason::Unroutable);
                }
                Ok(()) => {
                    self.backlog.finish(offset);
                    cx.core.runtime::<QueueRuntime>().dead_lettered.add(1);
                }
                Err(error) if is_lasting(&error) => {
                    self.set_aside(cx, letter, error.message.into(), false);
                }
                Err(error) => {
                    self.note_failure(letter, None, false);
                    self.dying.paused = Some((Instant::now() + RETRY_DELAY, error.message));
                }
            }
        }
        if let Some((_, err)) = self.dying.paused.as_ref().filter(|_| !had_error) {
            warn!(queue = %self.backlog.queue().name, err, "cannot write dead letters, retrying");
        }
        self.forget_finished_letters();
        self.dying.plan_retry(delay);
    }

    /// Makes dead-lettered records unfinished again. Returns the offset of each one that is.
    ///
    /// Any producer can write the headers of a dead letter. So a record is revived only if the queue
    /// itself knows of its death, and the letter has the record's contents.
    pub(super) async fn revive(
        &mut self,
        cx: &Context,
        letters: &ReviveOperation,
    ) -> Result<Vec<Option<Offset>>, Error> {
        let mut revived = Vec::new();
        for (index, offset) in letters.offsets.iter().copied().map(Offset).enumerate() {
            let trusts = canary!(RedriveTrustsHeaders);
            let is_dead = (self.backlog.has_dead_lettered(offset) || trusts)
                && offset >= cx.partition.watermarks().progress.log_start;
            let record =
                if is_dead { self.records.get_or(cx, offset, IfRemote::Wait).await? } else { None };
            let record = record.filter(|record| {
                let own = record.decode().ok().map(|record| digest(&record));
                let has_entry = self.backlog.table().entries.contains_key(&offset);
                // A seek can leave the cursor before a record that it has skipped.
                let is_reachable = offset < self.backlog.table().cursor || self.includes(record);
                (own.is_some_and(|own| letters.digests.get(index) == Some(&own)) || trusts)
                    && is_reachable
                    && (has_entry || self.has_room())
            });
            if let Some(record) = &record {
                // The record can still be dying here, but its dead letter exists: the redrive has it.
                if self.backlog.dying().any(|dying| dying == offset) {
                    self.backlog.finish(offset);
                }
                // After a seek, the record can be unfinished already.
                if !self.is_in_lane(record) {
                    self.backlog.revive(&record.info, cx.core.now());
                }
                self.dying.revived.push(offset);
            }
            revived.push(record.map(|_| offset));
        }
        Ok(revived)
    }

    /// Finishes the records that a redrive made unfinished again in this round, if a trim has deleted
    /// them meanwhile. The redrive then sends their dead letters, so they must not count as dropped.
    pub(super) fn undo_revivals(&mut self, log_start: Offset) {
        for offset in self.dying.revived.extract_if(.., |offset| *offset < log_start) {
            self.backlog.finish(offset);
        }
    }

    /// Ends the round's redrives. Once they are committed, retention spares their original records.
    pub(super) fn confirm_revivals(&mut self, log_start: Offset) {
        self.undo_revivals(log_start);
        self.dying.revived.clear();
    }

    /// Finishes the records below `end` that can never be delivered, and returns their number. If
    /// the table is full, it finishes all that are set aside, because they then block the queue.
    pub(super) fn purge_undeliverable(&mut self, end: Offset) -> u64 {
        self.forget_finished_letters();
        let (mut count, is_full) = (0, !self.has_room());
        let is_purged =
            |failed: &Failed| failed.is_undeliverable || (is_full && failed.reason.is_some());
        for (offset, _) in self.dying.failed.range(..end).filter(|(_, failed)| is_purged(failed)) {
            self.backlog.drop_record(*offset, DropReason::Purged);
            count += 1;
        }
        count
    }

    fn letter(&self, offset: Offset, unvouched: Option<Timestamp>) -> Letter {
        let failed = self.dying.failed.get(&offset);
        Letter {
            offset,
            entry: self.backlog.table().entries[&offset].clone(),
            copies: failed.map(|failed| failed.copies.clone()).unwrap_or_default(),
            is_set_aside: failed.is_some_and(|failed| failed.reason.is_some()),
            unvouched,
        }
    }

    fn set_aside(
        &mut self,
        cx: &Context,
        letter: Letter,
        reason: Arc<str>,
        is_undeliverable: bool,
    ) {
        let offset = letter.offset;
        if self.dying.set_aside().next().is_none() {
            warn!(queue = %self.backlog.queue().name, %offset, err = &*reason, "set aside a record that cannot be dead-lettered");
        }
        self.backlog.set_aside(offset, cx.core.now());
        self.note_failure(letter, Some(reason), is_undeliverable);
        self.resume_at = Some(Instant::now());
    }

    fn note_failure(&mut self, letter: Letter, reason: Option<Arc<str>>, is_undeliverable: bool) {
        let died = death_time(&self.backlog, letter.offset);
        let failed = Failed { died, copies: letter.copies, reason, is_undeliverable };
        self.dying.failed.insert(letter.offset, failed);
    }

    fn forget_finished_letters(&mut self) {
        let backlog = &self.backlog;
        self.dying.failed.retain(|offset, failed| death_time(backlog, *offset) == failed.died);
        if backlog.counts().dying == 0 {
            self.dying.paused = None;
        }
    }
}

fn death_time(backlog: &Backlog, offset: Offset) -> Option<Timestamp> {
    match backlog.table().entries.get(&offset)?.state {
        EntryState::Dying { since, .. } => Some(since),
        _ => None,
    }
}

/// Whether an error will recur until a person acts.
fn is_lasting(error: &Error) -> bool {
    !error.retriable || error.error_code() == Ok(ErrorCode::QueueFull)
}
