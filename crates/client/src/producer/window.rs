//! The batches of one partition that are encoded but not yet acknowledged.
//!
//! The window tracks sequence numbers, requests in flight and retries. It does no I/O and reads no
//! clock.
//!
//! When a batch fails, the later batches in flight fail too: the broker rejects them as out of
//! sequence, or never receives them. So after a failure, the producer sends nothing until every
//! request has a response or the stream has broken. This wait is called draining. The producer then
//! resends all batches in the same order with the same sequence numbers. A batch may get a new
//! sequence number only if it was certainly not written.

use std::collections::VecDeque;

use bytes::Bytes;
use tidelog_proto::v1;
use tidelog_types::batch::{self, BatchError, Codec};
use tidelog_types::{ProducerEpoch, ProducerId, Timestamp};
use tokio::time::Instant;

use super::accumulator::Promise;
use super::completion::Written;
use super::split::split;

/// How long the producer can rely on the leader to detect a retry as a duplicate. The leader
/// remembers a producer's sequence numbers for at least 10 min, and 1 min is reserved for the
/// request to arrive. After that, retrying the first batch of a producer epoch could write it
/// twice.
const DEDUPLICATION_MS: i64 = 9 * 60 * 1_000;

/// The producer id and epoch in a partition's batches.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Identity {
    pub(super) id: ProducerId,
    pub(super) epoch: ProducerEpoch,
}

/// An encoded batch.
pub(super) struct EncodedBatch {
    pub(super) bytes: Bytes,
    pub(super) records: u32,
    pub(super) opened: Instant,
    pub(super) promise: Promise,
    /// The correlation id of the request in flight, if any.
    in_flight: Option<u64>,
    /// Whether an earlier request may have written the batch.
    outcome_unknown: bool,
    /// The wall-clock time of the first request that may have written the batch.
    first_sent: Timestamp,
}

impl EncodedBatch {
    pub(super) fn new(bytes: Bytes, records: u32, opened: Instant, promise: Promise) -> Self {
        let (in_flight, outcome_unknown, first_sent) = (None, false, Timestamp(0));
        Self { bytes, records, opened, promise, in_flight, outcome_unknown, first_sent }
    }

    pub(super) fn maybe_written(&self) -> bool {
        self.outcome_unknown || self.in_flight.is_some()
    }
}

/// What a produce response means for the partition's unacknowledged batches.
pub(super) enum ResponseEffect {
    /// The response is for a request that the producer has given up on, so it is ignored.
    Stale,
    /// The oldest batch was acknowledged.
    Written(EncodedBatch, Written),
    /// A batch has failed. The producer must wait for the responses to the other requests in flight
    /// before it handles the failure.
    Draining,
    /// A batch has failed, and no request is in flight any more. Contains the first error.
    Drained(v1::Error),
}

/// The unacknowledged batches of one partition.
///
/// Invariants:
/// - `batches` has contiguous sequence numbers, ending at `sequence_next`.
/// - Exactly the first `sent` batches were sent on the current produce stream, in order.
/// - Nothing is sent while `failure` is set.
pub(super) struct Window {
    batches: VecDeque<EncodedBatch>,
    sent: usize,
    failure: Option<v1::Error>,
    identity: Identity,
    sequence_next: i32,
}

impl Window {
    pub(super) fn new(identity: Identity) -> Self {
        Self { batches: VecDeque::new(), sent: 0, failure: None, identity, sequence_next: 0 }
    }

    pub(super) fn len(&self) -> usize {
        self.batches.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.batches.is_empty()
    }

    pub(super) fn is_draining(&self) -> bool {
        self.failure.is_some()
    }

    pub(super) fn has_in_flight(&self) -> bool {
        self.batches.iter().any(|batch| batch.in_flight.is_some())
    }

    pub(super) fn identity(&self) -> Identity {
        self.identity
    }

    /// Returns the producer id, epoch and base sequence for the next batch.
    pub(super) fn next_claim(&self) -> (ProducerId, ProducerEpoch, i32) {
        (self.identity.id, self.identity.epoch, self.sequence_next)
    }

    pub(super) fn oldest(&self) -> Option<Instant> {
        self.batches.front().map(|batch| batch.opened)
    }

    /// Adds a batch that was encoded with [`Window::next_claim`].
    pub(super) fn push(&mut self, batch: EncodedBatch) {
        self.sequence_next = sequence_after(self.sequence_next, batch.records);
        self.batches.push_back(batch);
    }

    /// Marks the next batch as sent with correlation id `request`, and returns it. Returns `None`
    /// if `in_flight_max` batches are in flight, or if a batch has failed and the other responses
    /// are still outstanding.
    pub(super) fn send_next(
        &mut self,
        in_flight_max: usize,
        request: u64,
        now: Timestamp,
    ) -> Option<&EncodedBatch> {
        if self.failure.is_some() || self.sent >= in_flight_max {
            return None;
        }
        let batch = self.batches.get_mut(self.sent)?;
        if !batch.outcome_unknown {
            batch.first_sent = now;
        }
        batch.in_flight = Some(request);
        batch.promise.maybe_written = true;
        self.sent += 1;
        Some(batch)
    }

    /// Returns whether resending the oldest batch could duplicate it. That is the case if the
    /// leader may have written the batch, so long ago that it may have forgotten this producer.
    ///
    /// Only the first batch of a producer epoch is at risk, because the leader accepts only
    /// sequence number 0 from an unknown producer.
    pub(super) fn is_past_deduplication(&self, now: Timestamp) -> bool {
        let oldest = self.batches.front().filter(|batch| self.sent == 0 && batch.outcome_unknown);
        oldest.is_some_and(|batch| {
            let is_first =
                batch::Info::read(&batch.bytes).is_ok_and(|info| info.base_sequence == 0);
            is_first && now.0 - batch.first_sent.0 >= DEDUPLICATION_MS
        })
    }

    pub(super) fn on_response(
        &mut self,
        request: u64,
        response: Result<Written, v1::Error>,
    ) -> ResponseEffect {
        let at = self.batches.iter().position(|batch| batch.in_flight == Some(request));
        let Some(batch) = at.and_then(|at| self.batches.get_mut(at)) else {
            return ResponseEffect::Stale;
        };
        batch.in_flight = None;
        let failure = match response {
            Ok(written) if at == Some(0) && self.failure.is_none() => {
                self.sent -= 1;
                let oldest = self.batches.pop_front().expect("it was found at the front");
                return ResponseEffect::Written(oldest, written);
            }
            // The broker acknowledged this batch, but has not acknowledged an earlier one. It
            // writes batches in order, so the earlier ones are in the log too. Resend them all: the
            // broker recognizes them as duplicates.
            Ok(_) => {
                batch.outcome_unknown = true;
                None
            }
            Err(error) => {
                batch.outcome_unknown |= error.maybe_written;
                batch.promise.maybe_written = batch.outcome_unknown;
                Some(error)
            }
        };
        if self.failure.is_none() {
            self.failure = Some(failure.unwrap_or_else(|| v1::Error {
                name: "OUT_OF_TURN".to_owned(),
                message: "the broker acknowledged batches out of order".to_owned(),
                retriable: true,
                ..v1::Error::default()
            }));
        }
        if self.has_in_flight() {
            return ResponseEffect::Draining;
        }
        self.sent = 0;
        self.failure.take().map_or(ResponseEffect::Draining, ResponseEffect::Drained)
    }

    /// Abandons all requests in flight after the stream broke. If the broker had already rejected a
    /// batch on that stream, returns that error.
    pub(super) fn abandon(&mut self) -> Option<v1::Error> {
        for batch in &mut self.batches {
            batch.outcome_unknown |= batch.in_flight.take().is_some();
        }
        self.sent = 0;
        self.failure.take()
    }

    /// Removes the oldest batch. If it was not written to the log, this leaves a gap in the
    /// sequence numbers, so the caller must renumber or fail the later batches.
    pub(super) fn take_oldest(&mut self) -> Option<EncodedBatch> {
        self.sent = self.sent.saturating_sub(1);
        self.batches.pop_front()
    }

    /// Splits the oldest batch in two. Returns `false` if it has only one record or may already be
    /// written. No request may be in flight.
    pub(super) fn split_oldest(&mut self, codec: Codec) -> Result<bool, BatchError> {
        let is_fit = |batch: &&mut EncodedBatch| batch.records > 1 && !batch.maybe_written();
        let Some(oldest) = self.batches.front_mut().filter(is_fit) else { return Ok(false) };
        let ([first, second], at) = split(&oldest.bytes, codec)?;
        let rest = oldest.records - at;
        let rest = EncodedBatch::new(second, rest, oldest.opened, oldest.promise.split(at));
        (oldest.bytes, oldest.records) = (first, at);
        self.batches.insert(1, rest);
        Ok(true)
    }

    /// Returns into how many pieces the oldest batch's original has been split.
    pub(super) fn oldest_pieces(&self) -> u32 {
        self.batches.front().map_or(0, |batch| batch.promise.pieces())
    }

    /// Closes the gap that `rejected` has left at the front, without a new producer epoch. That is
    /// safe only if the broker has answered every request, and has written none of the batches.
    pub(super) fn reuse_sequence_of(&mut self, rejected: &EncodedBatch) -> bool {
        let is_safe =
            !rejected.maybe_written() && !self.batches.iter().any(EncodedBatch::maybe_written);
        let first = batch::Info::read(&rejected.bytes).ok().filter(|_| is_safe);
        first.is_some_and(|first| self.renumber_from(self.identity, first.base_sequence).is_ok())
    }

    /// Removes and returns the batches that a broker may already have written to the log.
    pub(super) fn take_maybe_written(&mut self) -> Vec<EncodedBatch> {
        let (maybe_written, unwritten): (VecDeque<_>, _) =
            self.batches.drain(..).partition(EncodedBatch::maybe_written);
        self.batches = unwritten;
        (self.sent, self.failure) = (0, None);
        maybe_written.into()
    }

    /// Removes all batches.
    pub(super) fn take_all(&mut self) -> Vec<EncodedBatch> {
        (self.sent, self.failure) = (0, None);
        self.batches.drain(..).collect()
    }

    /// Renumbers all batches from sequence 0 under a new producer id or epoch.
    ///
    /// # Panics
    /// If a batch may already be written, because renumbering could duplicate it.
    pub(super) fn renumber(&mut self, identity: Identity) -> Result<(), BatchError> {
        self.renumber_from(identity, 0)
    }

    fn renumber_from(&mut self, identity: Identity, sequence: i32) -> Result<(), BatchError> {
        (self.identity, self.sequence_next) = (identity, sequence);
        (self.sent, self.failure) = (0, None);
        for sealed in &mut self.batches {
            assert!(!sealed.maybe_written(), "a batch that may be written keeps its sequence");
            let claim = (identity.id, identity.epoch, self.sequence_next);
            sealed.bytes = batch::set_producer(std::mem::take(&mut sealed.bytes), Some(claim))?;
            self.sequence_next = sequence_after(self.sequence_next, sealed.records);
        }
        Ok(())
    }
}

/// Returns `base + records`, wrapping from `i32::MAX` to 0 as Kafka's sequence numbers do.
pub(super) fn sequence_after(base: i32, records: u32) -> i32 {
    ((base as u32).wrapping_add(records) & i32::MAX as u32) as i32
}
