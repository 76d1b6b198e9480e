//! The state of one transactional id.

use std::collections::BTreeSet;
use std::time::Duration;

use tidelog_types::transaction::{Marker, ProducerIdentity, TransactionNumber, TransactionResult};
use tidelog_types::{ErrorCode, ProducerEpoch, ProducerId, Timestamp, canary};

use super::{Participant, Protocol};
use crate::Rejection;

/// The maximum number of partitions and consumer groups in one transaction.
pub const PARTICIPANTS_MAX: usize = 10_000;

/// The highest epoch that a producer gets. The one above it is reserved for fencing markers.
const EPOCH_MAX: i16 = i16::MAX - 1;

/// The progress of a transactional id's latest transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Phase {
    /// The producer has not begun a transaction.
    Empty,
    /// The transaction is open and undecided.
    Ongoing,
    /// The result is decided, but some participants may lack this marker.
    Prepare(Marker),
    /// All participants have their markers.
    Complete(TransactionResult),
}

/// The last decision about a transaction, kept so that a repeated request gets the same response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Decision {
    /// The identity that ran the transaction.
    pub(super) by: ProducerIdentity,
    pub(super) result: TransactionResult,
    /// The identity for the following transaction. It may have been fenced since.
    pub(super) next: ProducerIdentity,
}

/// A transactional id's producer and its latest transaction.
///
/// Invariants:
/// - `participants` is empty unless the phase is `Ongoing` or `Prepare`.
/// - `decision` never describes an earlier transaction of the identity that runs the open one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Transaction {
    pub(super) producer: ProducerIdentity,
    /// The identity that `producer` replaced, unless a new producer fenced it. Its holder may have
    /// missed the change, and can learn the new identity with `Init`.
    pub(super) previous: Option<ProducerIdentity>,
    /// The token of the last `Init`.
    pub(super) token: u64,
    pub(super) timeout: Duration,
    pub(super) number: TransactionNumber,
    pub(super) phase: Phase,
    pub(super) participants: BTreeSet<Participant>,
    pub(super) decision: Option<Decision>,
    pub(super) started: Timestamp,
    pub(super) updated: Timestamp,
}

impl Transaction {
    /// The only identity that may write.
    #[must_use]
    pub const fn producer(&self) -> ProducerIdentity {
        self.producer
    }

    /// The number of the latest transaction.
    #[must_use]
    pub const fn number(&self) -> TransactionNumber {
        self.number
    }

    /// The progress of the latest transaction.
    #[must_use]
    pub const fn phase(&self) -> Phase {
        self.phase
    }

    /// How long a transaction may stay open.
    #[must_use]
    pub const fn timeout(&self) -> Duration {
        self.timeout
    }

    /// The partitions and consumer groups of the unfinished transaction.
    #[must_use]
    pub const fn participants(&self) -> &BTreeSet<Participant> {
        &self.participants
    }

    /// When the unfinished transaction began, or `None` if there is none.
    #[must_use]
    pub fn started(&self) -> Option<Timestamp> {
        matches!(self.phase, Phase::Ongoing | Phase::Prepare(_)).then_some(self.started)
    }

    /// Whether the open transaction has exceeded its timeout at `now`.
    #[must_use]
    pub fn is_expired(&self, now: Timestamp) -> bool {
        let age_ms = u128::try_from(now.0.saturating_sub(self.started.0)).unwrap_or(0);
        self.phase == Phase::Ongoing
            && age_ms > self.timeout.as_millis()
            && !canary!(TransactionNeverExpires)
    }

    /// Whether the epochs are exhausted, so that raising the epoch needs a new producer id.
    #[must_use]
    pub const fn needs_spare(&self) -> bool {
        self.producer.epoch.0 >= EPOCH_MAX
    }

    /// Checks that `producer` may write to `participant` in the open transaction, and returns the
    /// transaction's number.
    ///
    /// # Errors
    /// If the producer is fenced, or has no open transaction with this participant.
    pub fn verify(
        &self,
        producer: ProducerIdentity,
        participant: &Participant,
    ) -> Result<TransactionNumber, Rejection> {
        self.check_producer(producer)?;
        if self.phase == Phase::Ongoing && self.participants.contains(participant) {
            return Ok(self.number);
        }
        let message = "the producer has no open transaction that includes this partition or group";
        Err(Rejection::new(ErrorCode::InvalidTxnState, message))
    }

    pub(super) fn new(id: ProducerId, token: u64, timeout: Duration, now: Timestamp) -> Self {
        Self {
            producer: ProducerIdentity::new(id, ProducerEpoch(0)),
            previous: None,
            token,
            timeout,
            number: TransactionNumber::default(),
            phase: Phase::Empty,
            participants: BTreeSet::new(),
            decision: None,
            started: now,
            updated: now,
        }
    }

    /// Gives the id to a new producer, or raises the epoch of the producer `held`.
    pub(super) fn init(
        &mut self,
        held: Option<ProducerIdentity>,
        token: u64,
        timeout: Duration,
        spare: Option<ProducerId>,
    ) -> Result<ProducerIdentity, Rejection> {
        let is_repeat = match held {
            Some(held) => Some(held) == self.previous,
            None => token != 0 && token == self.token,
        };
        if is_repeat || canary!(InitDoesNotFence) {
            return Ok(self.producer);
        }
        if let Some(held) = held.filter(|held| *held != self.producer) {
            return Err(fenced(held));
        }
        self.check_finished()?;
        let next = self.next_identity(spare)?;
        self.phase = match self.phase {
            Phase::Ongoing => self.prepare(TransactionResult::Abort, self.raised()),
            _ => Phase::Empty,
        };
        (self.producer, self.previous, self.token, self.timeout) = (next, held, token, timeout);
        Ok(next)
    }

    /// Adds participants, and begins a transaction if none is open.
    pub(super) fn add(
        &mut self,
        producer: ProducerIdentity,
        participants: &BTreeSet<Participant>,
        now: Timestamp,
    ) -> Result<(), Rejection> {
        self.check_producer(producer)?;
        self.check_finished()?;
        let added = participants.difference(&self.participants).count();
        if self.participants.len() + added > PARTICIPANTS_MAX {
            let message = format!(
                "a transaction can write to at most {PARTICIPANTS_MAX} partitions and groups"
            );
            return Err(Rejection::new(ErrorCode::InvalidRequest, message));
        }
        if self.phase != Phase::Ongoing {
            (self.phase, self.number, self.started) = (Phase::Ongoing, self.number.next(), now);
            // Otherwise, a request to commit this transaction could pass as a repeat of the last
            // one, and succeed after this one was aborted.
            self.decision = self.decision.filter(|decision| decision.by != producer);
        }
        self.participants.extend(participants.iter().cloned());
        Ok(())
    }

    /// Decides the result of the open transaction. Returns the identity for the next one.
    pub(super) fn end(
        &mut self,
        producer: ProducerIdentity,
        result: TransactionResult,
        protocol: Protocol,
        spare: Option<ProducerId>,
    ) -> Result<ProducerIdentity, Rejection> {
        if let Some(next) = self.find_repeat(producer, result, protocol)? {
            return Ok(next);
        }
        self.check_producer(producer)?;
        self.check_finished()?;
        match protocol {
            Protocol::V1 { number } if number != self.number => return Err(concurrent()),
            Protocol::V1 { .. } if self.phase != Phase::Ongoing => {
                let message = "the producer has no open transaction";
                return Err(Rejection::new(ErrorCode::InvalidTxnState, message));
            }
            Protocol::V1 { .. } => {
                self.phase = self.prepare(result, producer);
                self.decision = Some(Decision { by: producer, result, next: producer });
            }
            Protocol::V2 => self.end_with_new_epoch(result, spare)?,
        }
        Ok(self.producer)
    }

    /// Aborts the transaction `number` if it is still undecided.
    pub(super) fn abort(
        &mut self,
        number: TransactionNumber,
        spare: Option<ProducerId>,
    ) -> Result<(), Rejection> {
        if self.phase != Phase::Ongoing || self.number != number {
            return Ok(());
        }
        self.end_with_new_epoch(TransactionResult::Abort, spare)
    }

    pub(super) fn complete(&mut self, number: TransactionNumber) {
        if let Phase::Prepare(marker) = self.phase
            && self.number == number
        {
            self.phase = Phase::Complete(marker.result);
            self.participants.clear();
        }
    }

    /// If `producer` has already ended its transaction with `result`, returns the identity that it
    /// got then. Flink repeats a commit from another process, possibly in the other protocol.
    fn find_repeat(
        &self,
        producer: ProducerIdentity,
        result: TransactionResult,
        protocol: Protocol,
    ) -> Result<Option<ProducerIdentity>, Rejection> {
        let Some(decision) = self.decision.filter(|it| it.by == producer) else { return Ok(None) };
        // A V2 producer restarts its sequence numbers, so it must never keep its epoch.
        let needs_epoch = protocol == Protocol::V2 && producer == self.producer;
        if decision.result == result {
            return Ok((!needs_epoch).then_some(decision.next));
        }
        if result.is_commit() && producer != self.producer {
            return self.check_producer(producer).map(|()| None);
        }
        let ended = if decision.result.is_commit() { "committed" } else { "aborted" };
        let message = format!("the transaction has already been {ended}");
        Err(Rejection::new(ErrorCode::InvalidTxnState, message))
    }

    /// The epoch rises even without an open transaction, which fences the writes still in flight.
    fn end_with_new_epoch(
        &mut self,
        result: TransactionResult,
        spare: Option<ProducerId>,
    ) -> Result<(), Rejection> {
        let (by, next) = (self.producer, self.next_identity(spare)?);
        self.phase = match self.phase {
            Phase::Ongoing => self.prepare(result, self.raised()),
            _ => Phase::Complete(result),
        };
        self.decision = Some(Decision { by, result, next });
        (self.producer, self.previous) = (next, Some(by));
        Ok(())
    }

    fn prepare(&self, result: TransactionResult, producer: ProducerIdentity) -> Phase {
        Phase::Prepare(Marker::new(producer, Some(self.number), result))
    }

    fn raised(&self) -> ProducerIdentity {
        let epoch = self.producer.epoch.0.saturating_add(1);
        ProducerIdentity::new(self.producer.id, ProducerEpoch(epoch))
    }

    fn next_identity(&self, spare: Option<ProducerId>) -> Result<ProducerIdentity, Rejection> {
        if !self.needs_spare() {
            return Ok(self.raised());
        }
        Ok(ProducerIdentity::new(spare.ok_or_else(concurrent)?, ProducerEpoch(0)))
    }

    fn check_producer(&self, producer: ProducerIdentity) -> Result<(), Rejection> {
        if producer == self.producer {
            return Ok(());
        }
        let was_aborted =
            self.decision.is_some_and(|it| it.by == producer && !it.result.is_commit());
        if was_aborted && self.previous == Some(producer) {
            let message =
                "the transaction was aborted, for example because it exceeded its timeout";
            return Err(Rejection::new(ErrorCode::TransactionAbortable, message));
        }
        if producer.id == self.producer.id || self.previous == Some(producer) {
            return Err(fenced(producer));
        }
        let message = format!("producer {} does not own this transactional id", producer.id);
        Err(Rejection::new(ErrorCode::InvalidProducerIdMapping, message))
    }

    fn check_finished(&self) -> Result<(), Rejection> {
        if matches!(self.phase, Phase::Prepare(_)) { Err(concurrent()) } else { Ok(()) }
    }
}

fn fenced(producer: ProducerIdentity) -> Rejection {
    let message = format!("{producer} is fenced: the transactional id has a newer epoch");
    Rejection::new(ErrorCode::ProducerFenced, message)
}

/// The error for a command that another change to the transactional id has overtaken.
pub(super) fn concurrent() -> Rejection {
    let message = "an earlier request for this transactional id is still in progress: retry";
    Rejection::new(ErrorCode::ConcurrentTransactions, message)
}
