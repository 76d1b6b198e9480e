//! The replicated state of one partition.

use std::sync::Arc;

use smallvec::SmallVec;
use tidelog_types::batch::BatchKind;
use tidelog_types::transaction::{Marker, ProducerIdentity};
use tidelog_types::{LogPosition, Offset, Term, Timestamp, batch};

use super::epochs::Epochs;
use super::producers::{BatchId, Limits, ProducerTable};
use super::{
    Command, Compaction, Event, ModeCommand, Outcome, Transactions, WriteMode, WriteState,
};
use crate::DecodeError;
use crate::archive::Archive;
use crate::queue;
use crate::transaction::Ended;

/// The state of a partition, built by applying its log.
///
/// Invariants:
/// - `log_start <= high_watermark`, and neither decreases.
/// - `high_watermark` is the number of offsets taken by the applied entries.
/// - Entries are applied exactly once, in index order, and terms never decrease.
/// - The entries that hold records are numbered within each term. Those that take effect have
///   consecutive numbers (ordinals), starting at 0.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Machine {
    pub(super) applied: Option<LogPosition>,
    pub(super) log_start: Offset,
    pub(super) high_watermark: Offset,
    pub(super) append_time: Timestamp,
    pub(super) ordinal_next: u64,
    pub(super) epochs: Epochs,
    pub(super) producers: ProducerTable,
    pub(super) compaction: Compaction,
    /// Shared with readers, and copied when it changes.
    pub(super) transactions: Arc<Transactions>,
    pub(super) ended: Ended,
    /// Shared only briefly, because a change would copy all entries.
    pub(super) queues: Arc<queue::Tables>,
    /// Shared with the leader's tasks, and copied when it changes.
    pub(super) writes: Arc<WriteState>,
    pub(super) archive: Archive,
}

inventory!(Machine {
    Records: archive;
    Offsets: log_start, high_watermark;
    AppendTimes: append_time, compaction;
    Producers: epochs, producers, transactions, ended;
    Brokers: applied, ordinal_next;
} nested: queues, writes);

impl Default for Machine {
    fn default() -> Self {
        Self::new()
    }
}

impl Machine {
    /// An empty partition.
    #[must_use]
    pub fn new() -> Self {
        Self::with_limits(Limits::default())
    }

    pub(super) fn with_limits(limits: Limits) -> Self {
        Self {
            applied: None,
            log_start: Offset::ZERO,
            high_watermark: Offset::ZERO,
            append_time: Timestamp(0),
            ordinal_next: 0,
            epochs: Epochs::default(),
            producers: ProducerTable::new(limits),
            compaction: Compaction::default(),
            transactions: Arc::default(),
            ended: Ended::default(),
            queues: Arc::default(),
            writes: Arc::default(),
            archive: Archive::default(),
        }
    }

    /// Applies the committed entry at `position`, which has no transactional batch or marker.
    ///
    /// # Panics
    /// If the entry doesn't directly follow the last applied entry, or its base offset or its
    /// sequence number within the term is not the expected one. The log and the state machine then
    /// disagree, and continuing would corrupt the partition.
    pub fn apply(&mut self, position: LogPosition, event: Event<'_>) -> Outcome {
        self.apply_with_kinds(position, event, &[])
    }

    /// Like [`Machine::apply`], for any entry. `kinds` has the kind of each of its batches.
    ///
    /// # Panics
    /// As for [`Machine::apply`].
    pub fn apply_with_kinds(
        &mut self,
        position: LogPosition,
        event: Event<'_>,
        kinds: &[BatchKind],
    ) -> Outcome {
        self.advance(position);
        let log_start = self.log_start;
        let outcome = match event {
            Event::Blank | Event::Membership => Outcome::None,
            Event::Records { ordinal, base_offset, void, append_time, batches } => {
                assert_eq!(
                    base_offset, self.high_watermark,
                    "entry {position} starts at offset {base_offset}, expected {}",
                    self.high_watermark
                );
                let in_order = ordinal == self.ordinal_next;
                assert_eq!(
                    in_order, !void,
                    "entry {position} has ordinal {ordinal}, expected {}, but void is {void}",
                    self.ordinal_next
                );
                self.raise_time(append_time);
                if void { Outcome::Void } else { self.append(append_time, batches, kinds) }
            }
            Event::Command { append_time, command: Command::Trim { to } } => {
                self.raise_time(append_time);
                self.trim(to)
            }
            Event::Command { append_time, command: Command::Compact(mut goal) } => {
                if !self.archive.releases_tombstones(self.log_start, goal.tombstones_to) {
                    goal.tombstones_to = Offset::ZERO;
                }
                self.raise_time(append_time);
                let decided = self.transactions.decided_end(self.high_watermark);
                self.compaction.apply(goal, decided.max(self.compaction.to), self.append_time);
                Outcome::None
            }
        };
        assert!(self.log_start >= log_start, "the log start never decreases");
        assert!(self.log_start <= self.high_watermark, "log start passed the high watermark");
        outcome
    }

    /// Applies the committed queue command at `position`. The outcome is [`Outcome::Void`] if the
    /// command was computed from another revision of the tables.
    ///
    /// # Panics
    /// If the entry doesn't directly follow the last applied entry.
    pub fn apply_queue_command(
        &mut self,
        position: LogPosition,
        command: &queue::Command,
        append_time: Timestamp,
    ) -> Outcome {
        self.advance(position);
        self.raise_time(append_time);
        match command {
            queue::Command::Change { revision, changes } if *revision == self.queues.revision() => {
                Arc::make_mut(&mut self.queues).apply(changes);
                self.forget_stable_times();
                Outcome::None
            }
            queue::Command::Change { .. } => Outcome::Void,
            queue::Command::Retain { to } => {
                self.trim(self.queues.retained_from().map_or(*to, |retained| retained.min(*to)))
            }
        }
    }

    /// Applies the committed write mode command at `position`.
    ///
    /// # Panics
    /// If the entry doesn't directly follow the last applied entry.
    pub fn apply_mode_command(
        &mut self,
        position: LogPosition,
        command: &ModeCommand,
        append_time: Timestamp,
    ) {
        self.advance(position);
        self.raise_time(append_time);
        Arc::make_mut(&mut self.writes).apply(command, self.high_watermark);
    }

    /// Who may write to the partition.
    #[must_use]
    pub const fn write_state(&self) -> &Arc<WriteState> {
        &self.writes
    }

    /// The progress of the partition's queues.
    #[must_use]
    pub const fn queues(&self) -> &Arc<queue::Tables> {
        &self.queues
    }

    /// The last applied entry.
    #[must_use]
    pub const fn applied(&self) -> Option<LogPosition> {
        self.applied
    }

    /// The log start offset: the first record that can be read.
    #[must_use]
    pub const fn log_start(&self) -> Offset {
        self.log_start
    }

    /// The high watermark: the offset after the last applied record.
    #[must_use]
    pub const fn high_watermark(&self) -> Offset {
        self.high_watermark
    }

    /// The latest append time of any applied entry that holds records or a command.
    #[must_use]
    pub const fn append_time(&self) -> Timestamp {
        self.append_time
    }

    /// The sequence number that the next record entry of the current term must have to take effect.
    #[must_use]
    pub const fn ordinal_next(&self) -> u64 {
        self.ordinal_next
    }

    /// The leader epoch of the record at `offset`. `None` if the offset is outside the log or its
    /// epoch is no longer cached.
    #[must_use]
    pub fn epoch_of(&self, offset: Offset) -> Option<Term> {
        let inside = self.log_start <= offset && offset < self.high_watermark;
        if inside { self.epochs.of(offset) } else { None }
    }

    /// The latest leader epoch up to `term` and its end offset, as in Kafka's
    /// `OffsetForLeaderEpoch`. `None` if all known epochs are later.
    #[must_use]
    pub fn epoch_end(&self, term: Term) -> Option<(Term, Offset)> {
        self.epochs.end_of(term, self.high_watermark)
    }

    /// The start offset of the oldest known leader epoch. All older epochs ended at or before it.
    #[must_use]
    pub fn first_epoch_start(&self) -> Option<Offset> {
        self.epochs.starts().first().map(|(_, first)| *first)
    }

    /// The offsets up to which the replicas should compact their logs and remove tombstones.
    #[must_use]
    pub const fn compaction(&self) -> Compaction {
        self.compaction
    }

    /// The open and the aborted transactions.
    #[must_use]
    pub const fn transactions(&self) -> &Arc<Transactions> {
        &self.transactions
    }

    /// Whether a transaction has ever written to the partition.
    #[must_use]
    pub fn has_had_transactions(&self) -> bool {
        !self.ended.is_empty() || !self.transactions.open().is_empty()
    }

    /// The number of idempotent producers that the partition tracks.
    #[must_use]
    pub fn producers(&self) -> usize {
        self.producers.len()
    }

    /// Whether the partition tracks this producer.
    #[must_use]
    pub fn knows(&self, producer: tidelog_types::ProducerId) -> bool {
        self.producers.find(producer).is_some()
    }

    /// Encodes a snapshot. Equal state machines produce identical bytes.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        super::snapshot::encode(self)
    }

    /// The inverse of [`Machine::encode`].
    ///
    /// # Errors
    /// If the bytes are malformed or have a newer format version.
    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        super::snapshot::decode(bytes)
    }

    pub(super) fn advance(&mut self, position: LogPosition) {
        if let Some(applied) = self.applied {
            assert_eq!(position.index, applied.index.next(), "entries are applied in order");
            assert!(position.term >= applied.term, "terms never decrease");
        }
        if self.applied.is_none_or(|applied| applied.term < position.term) {
            self.ordinal_next = 0;
            self.epochs.begin(position.term, self.high_watermark);
        }
        self.applied = Some(position);
    }

    pub(super) fn raise_time(&mut self, append_time: Timestamp) {
        self.append_time = self.append_time.max(append_time);
    }

    pub(super) fn append(
        &mut self,
        append_time: Timestamp,
        batches: &[batch::Info],
        kinds: &[BatchKind],
    ) -> Outcome {
        let mut base_offsets = SmallVec::with_capacity(batches.len());
        for (index, batch) in batches.iter().enumerate() {
            let base_offset = self.high_watermark;
            self.high_watermark = base_offset.plus(u64::from(batch.count));
            let kind = kinds.get(index).copied().unwrap_or(BatchKind::Plain);
            self.track(batch, kind, base_offset, append_time);
            if batch.is_gap() && self.writes.is_mirrored_at(base_offset) {
                Arc::make_mut(&mut self.writes).gaps.push(base_offset..self.high_watermark);
            }
            base_offsets.push(base_offset);
        }
        self.ordinal_next += 1;
        Outcome::Appended { base_offsets, append_time }
    }

    /// Updates the producers and the transactions for the last batch, which starts at `offset`.
    fn track(&mut self, batch: &batch::Info, kind: BatchKind, offset: Offset, now: Timestamp) {
        let producer = ProducerIdentity::new(batch.producer_id, batch.producer_epoch);
        if let BatchKind::Marker { result, number } = kind {
            let marker = Marker::new(producer, number, result);
            self.end_transaction(&marker, offset, now);
            self.ended.record(&marker);
            if self.writes.mode == WriteMode::ReadOnly {
                Arc::make_mut(&mut self.writes).settled_at = self.high_watermark;
            }
            return self.producers.end_transaction(producer, now);
        }
        if let Some(batch_id) = BatchId::of(batch) {
            self.producers.append(batch_id, offset, now);
        }
        if kind == BatchKind::Transactional {
            Arc::make_mut(&mut self.transactions).append(
                producer,
                offset,
                self.high_watermark,
                now,
            );
        } else if self.transactions.ends_with_transaction() {
            Arc::make_mut(&mut self.transactions).append_plain();
        }
    }

    /// Applies the marker at `offset`, and notes for the queues which records it has made stable.
    fn end_transaction(&mut self, marker: &Marker, offset: Offset, now: Timestamp) {
        let transactions = Arc::make_mut(&mut self.transactions);
        let before = transactions.decided_end(offset);
        transactions.end(marker, offset);
        let stable = before..transactions.decided_end(offset);
        if self.queues.has_histories() && !self.queues.all().is_empty() && !stable.is_empty() {
            Arc::make_mut(&mut transactions.stable_times).push(stable, now);
        }
    }

    fn forget_stable_times(&mut self) {
        let unread = self.queues.lowest_cursor().unwrap_or(self.high_watermark);
        if self.transactions.stable_times.has_range_below(unread) {
            let transactions = Arc::make_mut(&mut self.transactions);
            Arc::make_mut(&mut transactions.stable_times).forget_below(unread);
        }
    }

    pub(super) fn trim(&mut self, to: Offset) -> Outcome {
        self.log_start = to.clamp(self.log_start, self.high_watermark);
        self.epochs.trim(self.log_start);
        if self.transactions.aborted().starts_below(self.log_start) {
            Arc::make_mut(&mut self.transactions).trim(self.log_start);
        }
        Outcome::Trimmed { log_start: self.log_start }
    }
}
