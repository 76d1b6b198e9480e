//! Recovers from failed batches: retries them, splits them, or fails them and bumps the producer
//! epoch.

use std::sync::Arc;
use std::time::Duration;

use tidelog_proto::v1;
use tidelog_types::sync::MutexExt;
use tidelog_types::{ErrorCode, Kind};
use tokio::time::Instant;
use tracing::{debug, info};

use super::{Sender, fail};
use crate::Error;
use crate::cluster::Leader;
use crate::error::BrokerError;
use crate::producer::prepare::Session;
use crate::producer::window::EncodedBatch;
use crate::producer::{ProduceError, ProduceFailure};

/// After this many retriable errors, refresh the metadata in case the leader has changed.
const FAILURES_PER_REFRESH: u32 = 4;
/// How many times to resend a batch that the broker rejected as corrupt. A retry can succeed if the
/// batch was corrupted on the network.
const CORRUPT_RETRIES: u32 = 3;
/// The most pieces that a batch is split into to single out its invalid records. Each costs a round
/// trip, and a topic may reject every record.
const PIECES_MAX: u32 = 256;

impl Sender {
    /// Fails the batches whose delivery timeout has expired.
    pub(super) fn expire(&mut self) {
        let Some(limit) = Instant::now().checked_sub(self.core.config.delivery_timeout) else {
            return;
        };
        if self.window.oldest().is_some_and(|opened| opened <= limit) {
            let oldest = self.window.take_oldest();
            self.fail_and_bump_epoch(oldest, &self.timed_out());
        }
        let old = self.partition.accumulator.locked().take_older(limit);
        for batch in old {
            batch.promise.complete(Err(ProduceError::new(self.timed_out(), false)));
        }
    }

    /// Fails the oldest batch if it is no longer safe to retry. After enough time, the leader may
    /// have forgotten this producer, and so would not detect the retry as a duplicate. That much
    /// time can pass if the machine was suspended, or if the delivery timeout is long.
    pub(super) fn expire_unsafe_retries(&mut self) {
        if self.window.is_past_deduplication(self.core.cluster.environment().clock.now()) {
            let last = self.last_error.locked().clone();
            let reason = last.map_or_else(|| self.timed_out(), ProduceFailure::SequenceLost);
            self.fail_and_bump_epoch(None, &reason);
        }
    }

    /// Fails the batches in `failed` with `reason`, and bumps the producer epoch (KIP-360), because
    /// the failed batches leave a gap in the sequence numbers.
    ///
    /// The remaining batches get new sequence numbers under the new epoch, and the leader then
    /// rejects the old epoch. A batch that may already be in the log fails instead, because
    /// resending it with a new sequence number could duplicate it. In a transaction, all batches fail.
    fn fail_and_bump_epoch(
        &mut self,
        failed: impl IntoIterator<Item = EncodedBatch>,
        reason: &ProduceFailure,
    ) {
        for batch in failed {
            fail(batch, reason.clone());
        }
        if let Some(scope) = &self.core.scope {
            scope.fail(reason);
            return self
                .window
                .take_all()
                .into_iter()
                .for_each(|batch| fail(batch, reason.clone()));
        }
        for batch in self.window.take_maybe_written() {
            fail(batch, reason.clone());
        }
        if self.to_replace.is_some() && self.preparing.is_some() {
            // An epoch bump is already in progress, so don't start another. If every failed batch
            // restarted the bump, it might never finish.
            return;
        }
        let to_replace = self.window.identity();
        let (topic, partition) = (&self.name.topic, self.name.partition.0);
        info!(%topic, partition, epoch = to_replace.epoch.0, "bumping the producer epoch");
        self.to_replace = Some(to_replace);
        let pause = self.pause();
        self.prepare(pause, None);
    }

    /// Fails all of the partition's batches, because the broker would deny each of them. The task
    /// keeps running: the next record bumps the producer epoch and tries again, so the producer
    /// recovers once it has access.
    pub(super) fn on_denied(&mut self, error: &Error) {
        for batch in self.window.take_all() {
            fail(batch, error.clone().into());
        }
        let unsent = self.partition.accumulator.locked().take_older(Instant::now());
        for batch in unsent {
            batch.promise.complete(Err(ProduceError::new(error.clone(), false)));
        }
        match &self.core.scope {
            Some(scope) => scope.fail(&error.clone().into()),
            None => self.to_replace = Some(self.window.identity()),
        }
        (self.session, self.preparing, self.leader_check) = (None, None, None);
    }

    fn timed_out(&self) -> ProduceFailure {
        let last = self.last_error.locked().clone().map(Box::new);
        ProduceFailure::TimedOut { after: self.core.config.delivery_timeout, last }
    }

    /// Handles a broken stream. The batches in flight may or may not have been written.
    pub(super) fn on_stream_failure(&mut self, error: Error) {
        let Some(session) = self.session.take() else { return };
        let (topic, partition) = (&self.name.topic, self.name.partition.0);
        debug!(%topic, partition, err = %error, "produce stream failed");
        let retry_after = error.retry_after();
        *self.last_error.locked() = Some(error);
        if let Some(failure) = self.window.abandon() {
            // The broker had rejected a batch before the stream broke. Handle that rejection
            // instead, because it says more about the cause.
            return self.recover(failure, Some(session));
        }
        self.retry(Some(session.leader), Some(retry_after));
    }

    /// Handles the rejection of the oldest batch, once no request is in flight.
    pub(super) fn recover(&mut self, error: v1::Error, session: Option<Session>) {
        let address = session.as_ref().map_or("", |session| session.link.address());
        let code = error.error_code().ok();
        let rejection = BrokerError::new(address, error);
        let kind = rejection.kind();
        let reason = Error::from(rejection.clone());
        let (topic, partition) = (&self.name.topic, self.name.partition.0);
        debug!(%topic, partition, err = %reason, "batch was not written");
        *self.last_error.locked() = Some(reason.clone());
        match code {
            Some(ErrorCode::DuplicateSequence) => {
                if let Some(batch) = self.window.take_oldest() {
                    batch
                        .promise
                        .complete(Err(ProduceError::new(ProduceFailure::OffsetUnknown, true)));
                }
            }
            Some(
                ErrorCode::OutOfOrderSequence
                | ErrorCode::UnknownProducerId
                | ErrorCode::InvalidProducerEpoch,
            ) => self.fail_and_bump_epoch(None, &ProduceFailure::SequenceLost(reason)),
            Some(ErrorCode::UnknownTopicOrPartition | ErrorCode::UnknownTopicId) => {
                // The broker does not know the topic, but its metadata may just be stale. Retry:
                // the next metadata refresh shows whether the topic was really deleted.
                self.core.cluster.metadata().mark_topic_suspect(&self.name.topic, &self.topic_id);
                self.session = None;
                self.retry(session.map(|session| session.leader), rejection.retry_after);
            }
            Some(ErrorCode::MessageTooLarge) if self.split_oldest() => self.refresh_limit(),
            // A transaction cannot commit without the invalid record anyway.
            Some(ErrorCode::InvalidRecord | ErrorCode::InvalidTimestamp)
                if self.core.scope.is_none() =>
            {
                self.single_out(reason);
            }
            Some(ErrorCode::CorruptMessage) if self.failures < CORRUPT_RETRIES => {
                self.retry(None, None);
            }
            _ if reason.is_access_denied() => self.on_denied(&reason),
            _ if kind == Kind::Redirect => {
                self.session = None;
                let leader_changed = rejection.leader.is_some_and(|hint| {
                    self.core.cluster.metadata().update_leader(&self.name, hint)
                });
                let stale = session.map(|session| session.leader).filter(|_| !leader_changed);
                self.retry(stale, rejection.retry_after);
            }
            // After repeated failures, refresh the metadata: this broker may be a deposed leader.
            _ if kind == Kind::Retry
                && self.failures % FAILURES_PER_REFRESH == FAILURES_PER_REFRESH - 1 =>
            {
                self.session = None;
                self.retry(session.map(|session| session.leader), rejection.retry_after);
            }
            _ if kind == Kind::Retry => self.retry(None, rejection.retry_after),
            _ => {
                let oldest = self.window.take_oldest();
                self.fail_and_bump_epoch(oldest, &ProduceFailure::Client(reason));
            }
        }
    }

    /// Handles a batch with an invalid record. Halves it until that record is alone, so that the
    /// others are written in order.
    fn single_out(&mut self, reason: Error) {
        if self.window.oldest_pieces() < PIECES_MAX && self.split_oldest() {
            return;
        }
        let Some(oldest) = self.window.take_oldest() else { return };
        let failure = match oldest.records {
            1 => ProduceFailure::Client(reason),
            _ => ProduceFailure::BatchRejected(reason),
        };
        if self.window.reuse_sequence_of(&oldest) {
            fail(oldest, failure);
        } else {
            self.fail_and_bump_epoch([oldest], &failure);
        }
    }

    /// Splits the oldest batch in two, which the next step sends. Returns `false` if the batch cannot
    /// be split.
    fn split_oldest(&mut self) -> bool {
        matches!(self.window.split_oldest(self.core.config.codec()), Ok(true))
    }

    /// Learns the topic's size limit, which may have been lowered after the batch was built.
    fn refresh_limit(&self) {
        let (core, topic) = (Arc::clone(&self.core), self.name.topic.clone());
        let mut tasks = self.core.tasks.locked();
        // Each split spawns a metadata refresh. Remove finished tasks from the set first, so that
        // they don't accumulate.
        while tasks.try_join_next().is_some() {}
        tasks.spawn(async move { core.refresh_topic(&topic).await });
    }

    /// Resends all batches after a backoff.
    fn retry(&mut self, stale: Option<Leader>, retry_after: Option<Duration>) {
        let pause = self.pause();
        self.probing = true;
        self.prepare(pause.max(retry_after.unwrap_or_default()), stale);
    }

    /// Returns the backoff before the next attempt. The first retry is immediate. The backoff then
    /// starts at 10 ms and doubles on every second failure. It grows slowly because a common cause,
    /// a leadership transfer, takes only tens of milliseconds.
    fn pause(&mut self) -> Duration {
        let doublings = (self.failures.saturating_sub(1) / 2).min(4);
        let pause = Duration::from_millis(if self.failures == 0 { 0 } else { 10 << doublings });
        self.failures += 1;
        pause
    }
}
