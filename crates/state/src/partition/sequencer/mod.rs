//! The leader's sequencer, which decides which batches enter the log and in what order.
//!
//! ```text
//!            restart                                    settled: all
//! ┌────────────────────────── Drained <───────────────────────────┐
//! v                                                               │
//! Running ── settled: refused or void, or halt ──────────────> Draining
//!    │                                                            │
//!    └──────────── settled: lost, or end ──────> Ended <──────────┘
//! ```
//!
//! The Raft layer can reject one proposed entry and accept the next. To keep the log in order,
//! entries carry consecutive numbers (ordinals), and every replica skips an entry that follows a
//! gap. A skipped entry is called *void*.
//!
//! After a gap, the sequencer's own state is wrong, because it checked later batches on the
//! assumption that all earlier ones would commit. So it stops accepting batches and waits until
//! every entry in flight has a result (has *settled*). It then forgets the batches in flight and
//! restarts from the state machine's state.

mod sequences;

use std::collections::BTreeMap;

use smallvec::SmallVec;
use tidelog_types::transaction::{Marker, ProducerIdentity, TransactionNumber};
use tidelog_types::{ErrorCode, Offset, ProducerEpoch, ProducerId, Term, Timestamp, batch, canary};

use super::overlay::Overlay;
use super::producers::{BatchId, FirstSequence, ProducerTable};
use super::time_guard::TimeGuard;
use super::transaction_gate::TransactionGate;
use super::{
    BatchOutcome, BatchResult, ClockJump, Decision, Machine, Outcome, Sealed, Settlement,
    StartError, State, Ticket,
};

/// An accepted batch that has no result yet.
#[derive(Clone, Copy, Debug)]
struct Pending {
    ticket: Ticket,
    batch_id: Option<BatchId>,
    /// The producer whose transaction the batch ends, if it is a marker.
    marked: Option<ProducerIdentity>,
}

impl Pending {
    fn result(&self, answer: BatchOutcome) -> BatchResult {
        BatchResult { ticket: self.ticket, answer }
    }
}

/// An entry that was proposed to Raft. If its result arrives before that of an earlier entry, the
/// result waits here.
#[derive(Debug)]
struct Entry {
    batches: Vec<Pending>,
    settlement: Option<Settlement>,
}

/// Orders a partition's batches into log entries on the leader, and deduplicates them. It is the
/// only source of record entries during one term.
///
/// Invariants:
/// - At most one sequencer has entries in flight in a term, and each entry's result is reported
///   exactly once.
/// - `producers` equals the producer table that the state machine had after applying the entries
///   whose results the sequencer has processed.
/// - An entry takes effect only if all entries proposed before it did, because entries are numbered
///   consecutively and replicas skip one that is out of order.
/// - Results are returned in the order in which the batches were accepted.
#[derive(Debug)]
pub struct Sequencer {
    term: Term,
    state: State,
    producers: ProducerTable,
    producers_max: u32,
    overlay: Overlay,
    transactions: TransactionGate,
    open: Vec<Pending>,
    in_flight: BTreeMap<u64, Entry>,
    ordinal_next: u64,
    ordinals_applied: u64,
    ticket_next: u64,
    /// The offset that the next accepted batch gets, if it takes effect.
    offset_next: Offset,
    append_time: Timestamp,
    guard: TimeGuard,
}

impl Sequencer {
    /// Starts the sequencer for the leader of `term`. `machine` must have applied the leader's
    /// no-op entry, so that it includes every batch committed in earlier terms.
    ///
    /// If an earlier sequencer ended in the same term, some of its entries may still be in flight.
    /// Before starting a new one, propose any entry and wait until it is applied. All earlier
    /// entries are then finished too.
    ///
    /// # Errors
    /// If the last applied entry is from another term.
    pub fn start(machine: &Machine, term: Term) -> Result<Self, StartError> {
        check_term(machine, term)?;
        let producers = if canary!(ProducersReset) {
            ProducerTable::new(machine.producers.limits())
        } else {
            machine.producers.clone()
        };
        Ok(Self {
            term,
            state: State::Running,
            producers,
            producers_max: 0,
            overlay: Overlay::default(),
            transactions: TransactionGate::of(machine),
            open: Vec::new(),
            in_flight: BTreeMap::new(),
            ordinal_next: machine.ordinal_next(),
            ordinals_applied: machine.ordinal_next(),
            ticket_next: 0,
            offset_next: machine.high_watermark(),
            append_time: machine.append_time(),
            guard: TimeGuard::default(),
        })
    }

    /// The term in which the sequencer runs.
    #[must_use]
    pub const fn term(&self) -> Term {
        self.term
    }

    /// The sequencer's state, which determines whether it accepts batches.
    #[must_use]
    pub const fn state(&self) -> State {
        self.state
    }

    /// Decides whether to append a validated batch.
    ///
    /// `now` determines which producers are idle enough to evict. It must not run ahead of real
    /// time, even if the clock jumps, or a producer that can still retry could be evicted.
    /// An unknown producer may begin at `start`.
    pub fn offer(&mut self, batch: &batch::Info, start: FirstSequence, now: Timestamp) -> Decision {
        if self.state != State::Running {
            return Decision::Hold;
        }
        let batch_id = BatchId::of(batch);
        match batch_id.map_or(Ok(()), |batch_id| self.check(&batch_id, start, now)) {
            Ok(()) if self.transactions.is_open(batch.producer_id) => {
                Decision::Reject(ErrorCode::InvalidTxnState)
            }
            Ok(()) => Decision::Append { ticket: self.accept(batch.count, batch_id, None) },
            Err(decision) => decision,
        }
    }

    /// Like [`Sequencer::offer`], but rejects the batch with `CONDITION_FAILED` unless it would start
    /// at `base_offset`. The batches in flight count, because this one takes effect only if they do.
    pub fn offer_at(
        &mut self,
        batch: &batch::Info,
        base_offset: Offset,
        now: Timestamp,
    ) -> Decision {
        if self.state == State::Running && self.offset_next != base_offset {
            return Decision::Reject(ErrorCode::ConditionFailed);
        }
        self.offer(batch, FirstSequence::Zero, now)
    }

    /// Like [`Sequencer::offer`], for a transactional batch. The batch can open a transaction only
    /// with the `number` under which the coordinator has added this partition to it.
    /// [`Decision::Hold`] also means that the caller must ask the coordinator again.
    pub fn offer_transactional(
        &mut self,
        batch: &batch::Info,
        number: Option<TransactionNumber>,
        start: FirstSequence,
        now: Timestamp,
    ) -> Decision {
        if self.state != State::Running {
            return Decision::Hold;
        }
        let Some(batch_id) = BatchId::of(batch) else {
            return Decision::Reject(ErrorCode::InvalidRecord);
        };
        let producer = ProducerIdentity::new(batch_id.producer, batch_id.epoch);
        let checked = match self.check(&batch_id, start, now) {
            Err(retry @ (Decision::Duplicate { .. } | Decision::InFlight { .. })) => Err(retry),
            in_sequence => self.transactions.check_batch(producer, number).and(in_sequence),
        };
        checked.err().unwrap_or_else(|| {
            self.transactions.accept_batch(producer);
            Decision::Append { ticket: self.accept(batch.count, Some(batch_id), None) }
        })
    }

    /// Decides whether to append a marker. For one that the log already has, the result is a
    /// [`Decision::Duplicate`] without a meaningful position.
    pub fn offer_marker(&mut self, marker: &Marker) -> Decision {
        if self.state != State::Running {
            return Decision::Hold;
        }
        self.transactions.check_marker(marker).err().unwrap_or_else(|| {
            let ticket = self.accept(1, None, Some(marker.producer));
            self.transactions.accept_marker(marker, ticket);
            Decision::Append { ticket }
        })
    }

    /// The producer's latest epoch and next expected sequence number, counting the batches in
    /// flight. `None` if the partition does not know the producer.
    #[must_use]
    pub fn expected(&self, producer: ProducerId) -> Option<(ProducerEpoch, i32)> {
        let applied = || self.producers.find(producer).map(|it| (it.epoch, it.sequence_next()));
        self.overlay.newest(producer).or_else(applied)
    }

    /// Completes a log entry from the batches accepted since the last call. Returns `None` if there
    /// are none or the sequencer is not running.
    ///
    /// The caller must propose the entries in order, and report each result to
    /// [`Sequencer::settled`].
    pub fn seal(&mut self, now: Timestamp) -> Option<Sealed> {
        if self.open.is_empty() || self.state != State::Running {
            return None;
        }
        let ordinal = self.ordinal_next;
        let batches = std::mem::take(&mut self.open);
        let sealed = Sealed { ordinal, append_time: self.stamp(now), batches: batches.len() };
        self.ordinal_next += 1;
        let replaced = self.in_flight.insert(ordinal, Entry { batches, settlement: None });
        assert!(replaced.is_none(), "entries in flight have distinct ordinals");
        Some(sealed)
    }

    /// Records the result of the proposed entry with the number `ordinal`. Results can arrive in
    /// any order. Returns the batch results that are now ready, in the order in which the batches
    /// were accepted.
    ///
    /// # Panics
    /// If the entry is not in flight, or if it took effect although an earlier one did not. Either
    /// would mean that the log has broken its guarantees.
    pub fn settled(&mut self, ordinal: u64, settlement: Settlement) -> Vec<BatchResult> {
        match self.in_flight.get_mut(&ordinal).filter(|entry| entry.settlement.is_none()) {
            Some(entry) => entry.settlement = Some(settlement.clone()),
            // Ignore a late result. When the sequencer ended, it already returned results for all
            // entries in flight.
            None if self.state == State::Ended => return Vec::new(),
            None => panic!("entry {ordinal} is settled twice or was never sealed"),
        }
        match settlement {
            Settlement::Applied(Outcome::Appended { .. }) => {}
            Settlement::Applied(_) | Settlement::Refused => self.drain(),
            Settlement::Lost => self.state = State::Ended,
        }
        self.take_results()
    }

    /// Stops accepting batches, for example before a leadership transfer. Entries that were already
    /// proposed get their results as usual, and batches not yet in an entry get
    /// [`BatchOutcome::Again`].
    pub fn halt(&mut self) -> Vec<BatchResult> {
        self.drain();
        self.take_results()
    }

    /// Ends the sequencer immediately. The batches of proposed entries that have no result yet get
    /// [`BatchOutcome::Unknown`].
    pub fn end(&mut self) -> Vec<BatchResult> {
        self.state = State::Ended;
        for entry in self.in_flight.values_mut() {
            entry.settlement.get_or_insert(Settlement::Lost);
        }
        self.take_results()
    }

    /// Resumes accepting batches, starting from the applied state. Every proposed entry must have
    /// its result by now ([`State::Drained`]).
    ///
    /// # Errors
    /// If the sequencer is not drained. Also if `machine` has moved to another term or applied
    /// entries that the sequencer didn't expect, which ends the sequencer.
    pub fn restart(&mut self, machine: &Machine) -> Result<(), StartError> {
        if self.state != State::Drained {
            return Err(StartError::NotDrained);
        }
        assert!(self.in_flight.is_empty() && self.open.is_empty(), "a drained sequencer is empty");
        self.check_restart(machine).inspect_err(|_| self.state = State::Ended)?;
        self.producers = machine.producers.clone();
        self.overlay.clear();
        self.transactions = TransactionGate::of(machine);
        self.ordinal_next = self.ordinals_applied;
        self.offset_next = machine.high_watermark();
        self.append_time = self.append_time.max(machine.append_time());
        self.state = State::Running;
        Ok(())
    }

    /// The append time for a new entry: `now`, or the previous append time if that is later.
    pub fn stamp(&mut self, now: Timestamp) -> Timestamp {
        self.append_time = self.append_time.max(now);
        self.append_time
    }

    /// Checks that the clock has not jumped forward, so that retention can delete records based on
    /// `now`. Each call compares `now` with the time of the previous check. The first call uses
    /// `earlier` instead, which must not be far ahead of the real time.
    ///
    /// # Errors
    /// If the clock is more than [`CLOCK_STEP_MS_MAX`](super::CLOCK_STEP_MS_MAX) ahead of the
    /// previous check. Try again in the next retention round.
    pub fn admit_retention(&mut self, now: Timestamp, earlier: Timestamp) -> Result<(), ClockJump> {
        self.guard.admit(now, earlier)
    }

    fn accept(
        &mut self,
        offsets: u32,
        batch_id: Option<BatchId>,
        marked: Option<ProducerIdentity>,
    ) -> Ticket {
        self.offset_next = self.offset_next.plus(offsets.into());
        let ticket = Ticket(self.ticket_next);
        self.ticket_next += 1;
        if let Some(batch_id) = batch_id {
            self.overlay.push(ticket, batch_id);
        }
        self.open.push(Pending { ticket, batch_id, marked });
        ticket
    }

    fn drain(&mut self) {
        if self.state == State::Running {
            self.state = State::Draining;
        }
    }

    /// Collects the batch results that are ready, in order. Starts at the oldest entry in flight
    /// and stops at the first entry that has no result yet. If the sequencer has stopped and no
    /// entry remains in flight, the batches that were never proposed also get a result, which asks
    /// for a retry.
    fn take_results(&mut self) -> Vec<BatchResult> {
        let mut results = Vec::new();
        while let Some(first) = self.in_flight.first_entry() {
            if first.get().settlement.is_none() {
                break;
            }
            let (ordinal, entry) = first.remove_entry();
            self.finish_entry(ordinal, entry, &mut results);
        }
        if self.state != State::Running && self.in_flight.is_empty() {
            results.extend(self.open.drain(..).map(|batch| batch.result(BatchOutcome::Again)));
            if self.state == State::Draining {
                self.state = State::Drained;
            }
        }
        debug_assert!(
            results.is_sorted_by_key(|result| result.ticket),
            "results are in ticket order"
        );
        results
    }

    fn finish_entry(&mut self, ordinal: u64, entry: Entry, results: &mut Vec<BatchResult>) {
        let batches = entry.batches.iter();
        match entry.settlement {
            Some(Settlement::Applied(Outcome::Appended { base_offsets, append_time })) => {
                self.record_applied(ordinal, &entry.batches, &base_offsets, append_time);
                results.extend(batches.zip(base_offsets).map(|(batch, base_offset)| {
                    batch.result(BatchOutcome::Appended { base_offset, append_time })
                }));
            }
            Some(Settlement::Applied(Outcome::Void) | Settlement::Refused) => {
                results.extend(batches.map(|batch| batch.result(BatchOutcome::Again)));
            }
            Some(Settlement::Lost) => {
                results.extend(batches.map(|batch| batch.result(BatchOutcome::Unknown)));
            }
            Some(Settlement::Applied(outcome)) => {
                panic!("entry {ordinal} holds records and was applied as {outcome:?}")
            }
            None => unreachable!("only settled entries have results"),
        }
    }

    /// Moves the batches of an applied entry from the set of batches in flight to the producer
    /// table.
    fn record_applied(
        &mut self,
        ordinal: u64,
        batches: &[Pending],
        base_offsets: &SmallVec<Offset, 1>,
        append_time: Timestamp,
    ) {
        assert_eq!(batches.len(), base_offsets.len(), "entry {ordinal} has one offset per batch");
        // Entries must take effect in order. Don't assert that after the sequencer has ended,
        // because it may then have missed the result of an earlier entry.
        if self.state != State::Ended {
            assert_eq!(ordinal, self.ordinals_applied, "entries take effect in ordinal order");
        }
        self.ordinals_applied = ordinal + 1;
        self.append_time = self.append_time.max(append_time);
        for (batch, base_offset) in batches.iter().zip(base_offsets) {
            if let Some(batch_id) = batch.batch_id {
                debug_assert!(
                    self.overlay.find(&batch_id).is_some(),
                    "an applied batch was in flight"
                );
                self.producers.append(batch_id, *base_offset, append_time);
                self.overlay.settle(&batch_id);
            }
            if let Some(producer) = batch.marked {
                self.producers.end_transaction(producer, append_time);
                self.transactions.settle_marker(producer.id, batch.ticket);
            }
        }
    }

    fn check_restart(&self, machine: &Machine) -> Result<(), StartError> {
        check_term(machine, self.term)?;
        let (expected, applied) = (self.ordinals_applied, machine.ordinal_next());
        if expected == applied {
            Ok(())
        } else {
            Err(StartError::OtherOrdinal { expected, applied })
        }
    }
}

fn check_term(machine: &Machine, term: Term) -> Result<(), StartError> {
    match machine.applied() {
        Some(applied) if applied.term == term => Ok(()),
        applied => Err(StartError::OtherTerm { term, applied }),
    }
}
