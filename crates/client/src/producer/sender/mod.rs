//! The sender task of one partition, which encodes, sends and retries batches until each has an
//! outcome.

mod leader_check;
mod recovery;
mod turn;

use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use tidelog_proto::v1::ProduceRequest;
use tidelog_types::TopicPartition;
use tidelog_types::batch::{BATCH_BYTES_MAX, Builder};
use tidelog_types::sync::MutexExt;
use tokio::sync::{Notify, mpsc};
use tokio::time::{Instant, sleep_until};
use tracing::{debug, warn};

use self::leader_check::{LEADER_CHECK_DELAY, LeaderStatus};
use self::turn::Turn;
pub(super) use self::turn::Turns;
use super::accumulator::{Accumulator, PendingBatch, Sendable};
use super::link::BatchResponse;
use super::prepare::{Needs, Ready, Session, prepare};
use super::window::{EncodedBatch, Identity, ResponseEffect, Window};
use super::{Core, ProduceError, ProduceFailure};
use crate::Error;
use crate::cluster::{Leader, maybe};
use crate::monitor::Stall;

/// The producer has a backlog while more than one eighth of its buffer is in use.
const BACKLOG_DIVISOR: usize = 8;

/// The producer is saturated while more than half of its buffer is in use.
const SATURATION_DIVISOR: usize = 2;

/// The state shared between `enqueue` and a partition's sender task.
pub(super) struct Partition {
    pub(super) accumulator: Mutex<Accumulator>,
    pub(super) changed: Notify,
}

pub(super) struct Sender {
    core: Arc<Core>,
    name: TopicPartition,
    topic_id: String,
    partition: Arc<Partition>,
    window: Window,
    turn: Turn,
    session: Option<Session>,
    preparing: Option<BoxFuture<'static, Result<Ready, Error>>>,
    leader_check: Option<BoxFuture<'static, LeaderStatus>>,
    responses: mpsc::UnboundedReceiver<BatchResponse>,
    response_sender: mpsc::UnboundedSender<BatchResponse>,
    /// When the leader last responded, or else when the task started waiting for it.
    last_response: Instant,
    next_check: Instant,
    /// The number of failures since the last acknowledged batch.
    failures: u32,
    /// Set after a failure: only one batch is in flight until the leader acknowledges it.
    probing: bool,
    /// The producer id and epoch that must be replaced before the next batch is sent.
    to_replace: Option<Identity>,
    last_error: Arc<Mutex<Option<Error>>>,
    stall: Stall,
    has_ended: bool,
}

/// The error that ends the task, because the partition can no longer be written.
struct Ended(Error);

impl Sender {
    pub(super) fn new(
        core: Arc<Core>,
        name: TopicPartition,
        topic_id: String,
        partition: Arc<Partition>,
        identity: Identity,
    ) -> Self {
        let (response_sender, responses) = mpsc::unbounded_channel();
        let now = Instant::now();
        Self {
            turn: Turn::new(&core.turns),
            core,
            name,
            topic_id,
            partition,
            window: Window::new(identity),
            session: None,
            preparing: None,
            leader_check: None,
            responses,
            response_sender,
            last_response: now,
            next_check: now,
            failures: 0,
            probing: false,
            to_replace: None,
            last_error: Arc::default(),
            stall: Stall::default(),
            has_ended: false,
        }
    }

    /// Runs until the partition can no longer be written, or the producer aborts the task.
    pub(super) async fn run(mut self) {
        let Ended(error) = loop {
            if let Err(ended) = self.step().await {
                break ended;
            }
        };
        self.has_ended = true;
        let ended = ProduceError::new(error.clone(), false);
        // Remove the topic from the producer, unless the task of another partition already has. A
        // second removal could affect a new topic with the same name.
        if self.topic_error().is_none() {
            let (topic, partition) = (&self.name.topic, self.name.partition.0);
            warn!(%topic, partition, err = %error, "topic can no longer be written to");
            self.core.forget_topic(&self.name.topic, &self.topic_id, &ended);
        }
        for batch in self.window.take_all() {
            fail(batch, error.clone().into());
        }
        for batch in self.partition.accumulator.locked().end(ended.clone()) {
            batch.promise.complete(Err(ended.clone()));
        }
    }

    /// Returns the error that made the producer stop writing to the whole topic, if any. An example
    /// is that the topic was deleted.
    fn topic_error(&self) -> Option<Error> {
        match self.partition.accumulator.locked().ended()?.failure() {
            ProduceFailure::Client(error) => Some(error.clone()),
            _ => None,
        }
    }

    async fn step(&mut self) -> Result<(), Ended> {
        self.expire();
        self.expire_unsafe_retries();
        self.encode();
        self.send();
        self.update_turn();
        self.update_stall();
        if self.window.is_empty() {
            if let Some(error) = self.topic_error() {
                return Err(Ended(error));
            }
            // There is no batch to send, so stop connecting to the leader. But let a producer epoch
            // bump finish. If it were cancelled, it would start over for each new record, and every
            // record could time out waiting for it.
            if self.to_replace.is_none() || self.session.is_none() {
                self.preparing = None;
            }
        } else if self.preparing.is_none() && (self.session.is_none() || self.to_replace.is_some())
        {
            self.prepare(Duration::ZERO, None);
        }
        let timer = self.next_timer();
        let partition = Arc::clone(&self.partition);
        let session = self.session.clone();
        tokio::select! {
            biased;
            // `recv` never returns `None`, because this task itself holds one of the channel's
            // senders.
            Some(response) = self.responses.recv() => {
                self.on_response(response);
                return Ok(());
            }
            error = failed(session.as_ref()), if session.is_some() => {
                self.on_stream_failure(error);
                return Ok(());
            }
            ready = maybe(&mut self.preparing), if self.preparing.is_some() => {
                self.preparing = None;
                match ready {
                    Ok(ready) => self.on_ready(ready),
                    Err(error) if error.is_access_denied() => self.on_denied(&error),
                    Err(error) => return Err(Ended(error)),
                }
                return Ok(());
            }
            status = maybe(&mut self.leader_check), if self.leader_check.is_some() => {
                self.leader_check = None;
                self.on_leader_status(status);
                return Ok(());
            }
            () = self.turn.begin() => partition.accumulator.locked().close(),
            () = partition.changed.notified() => {}
            () = sleep_until(timer.unwrap_or(self.last_response)), if timer.is_some() => {}
        }
        self.check_leader();
        Ok(())
    }

    /// Encodes the batches that are ready to send, until the partition has the maximum number of
    /// unacknowledged batches.
    fn encode(&mut self) {
        let now = Instant::now();
        while self.has_space() {
            let sendable = self.sendable();
            let Some(batch) = self.partition.accumulator.locked().take(sendable, now) else {
                return;
            };
            let PendingBatch { builder, opened, promise, .. } = batch;
            let records = builder.count();
            match self.finish(builder) {
                // The batch exceeds the protocol's size limit, which only a single huge record can
                // cause. Fail it here: sending it would break the produce stream that all
                // partitions on that broker share.
                Ok(bytes) if bytes.len() > BATCH_BYTES_MAX => {
                    let (bytes, bytes_max) = (bytes.len(), BATCH_BYTES_MAX);
                    let failure = ProduceFailure::TooLarge { bytes, bytes_max };
                    promise.complete(Err(ProduceError::new(failure, false)));
                }
                Ok(bytes) => self.window.push(EncodedBatch::new(bytes, records, opened, promise)),
                Err(failure) => promise.complete(Err(ProduceError::new(failure, false))),
            }
        }
    }

    /// Encodes a batch with the next sequence number, which restarts with each transaction.
    fn finish(&mut self, builder: Builder) -> Result<Bytes, ProduceFailure> {
        let codec = self.core.config.codec();
        let Some(scope) = &self.core.scope else {
            return builder
                .finish(codec, Some(self.window.next_claim()))
                .map_err(ProduceFailure::Encode);
        };
        let identity = scope.identity()?;
        if identity != self.window.identity() {
            assert!(self.window.is_empty(), "a transaction ends only after its batches");
            self.window = Window::new(identity);
        }
        builder
            .finish_transactional(codec, self.window.next_claim())
            .map_err(ProduceFailure::Encode)
    }

    /// If the producer has a backlog, the brokers are behind, and sending a batch early would
    /// only move its wait to them. The open batch then keeps growing until the partition's earlier
    /// batches are acknowledged, because large batches cost the brokers less per record.
    fn sendable(&self) -> Sendable {
        let divisor = if self.window.is_empty() { SATURATION_DIVISOR } else { BACKLOG_DIVISOR };
        if self.uses_more_than(divisor) { Sendable::Closed } else { Sendable::ClosedOrDue }
    }

    /// Whether the producer uses more than `1 / divisor` of its buffer.
    fn uses_more_than(&self, divisor: usize) -> bool {
        let capacity = self.core.config.buffer_bytes;
        capacity - self.core.buffer.available_permits() > capacity / divisor
    }

    /// Requests a turn for an open batch that is due but was held back, and releases a turn that is
    /// over.
    fn update_turn(&mut self) {
        let now = Instant::now();
        let is_due = || {
            let ready_at = self.partition.accumulator.locked().ready_at(Sendable::ClosedOrDue);
            ready_at.is_some_and(|at| at <= now)
        };
        if self.window.is_empty() && is_due() {
            self.turn.request();
        } else if self.window.is_empty() || self.turn.end().is_none_or(|end| end <= now) {
            self.turn.release();
        }
    }

    /// Reports a partition whose batches have waited for seconds without any acknowledgement.
    fn update_stall(&mut self) {
        let reporter = &self.core.ledger.reporter;
        if self.window.is_empty() {
            return self.stall.pause();
        }
        self.stall.fail(reporter, &self.name, || match &*self.last_error.locked() {
            Some(error) => self.core.cluster.explain(error),
            None => "the leader has not responded".to_owned(),
        });
    }

    fn has_space(&self) -> bool {
        self.window.len() < self.core.config.in_flight_max && !self.window.is_draining()
    }

    fn send(&mut self) {
        let ready = self.preparing.is_none() && self.to_replace.is_none();
        let Some(session) = self.session.as_ref().filter(|_| ready) else { return };
        let in_flight_max = if self.probing { 1 } else { self.core.config.in_flight_max };
        loop {
            let waited = self.window.has_in_flight();
            let request = self.core.next_request();
            let time = self.core.cluster.environment().clock.now();
            let Some(batch) = self.window.send_next(in_flight_max, request, time) else { return };
            let now = Instant::now();
            let deadline = batch.opened + self.core.config.delivery_timeout;
            let within = deadline.saturating_duration_since(now);
            let within = within.min(self.core.config.request_timeout).as_millis().max(1);
            let request = ProduceRequest {
                correlation_id: request,
                topic: self.name.topic.to_string(),
                partition: self.name.partition.0,
                batch: batch.bytes.clone(),
                timeout_ms: u32::try_from(within).unwrap_or(u32::MAX),
                topic_id: self.topic_id.clone(),
                transactional_id: self
                    .core
                    .scope
                    .as_ref()
                    .map(|it| it.id.to_string())
                    .unwrap_or_default(),
            };
            session.link.send(request, &self.response_sender);
            if !waited {
                (self.last_response, self.next_check) = (now, now + LEADER_CHECK_DELAY);
            }
        }
    }

    /// Starts connecting to the leader and bumping the producer epoch, if either is needed.
    fn prepare(&mut self, pause: Duration, stale: Option<Leader>) {
        let need =
            Needs { pause, stale, session: self.session.clone(), to_replace: self.to_replace };
        let (core, name, topic_id) =
            (Arc::clone(&self.core), self.name.clone(), self.topic_id.clone());
        let last_error = Arc::clone(&self.last_error);
        let on_error = move |error: Error| {
            debug!(
                err = %error,
                "cannot reach the partition's leader or bump the producer epoch, retrying"
            );
            *last_error.locked() = Some(error);
        };
        self.leader_check = None;
        self.preparing = Some(Box::pin(prepare(core, name, topic_id, need, on_error)));
    }

    fn on_ready(&mut self, ready: Ready) {
        self.session = Some(ready.session);
        let Some(identity) = ready.identity else { return };
        self.to_replace = None;
        if let Err(error) = self.window.renumber(identity) {
            for batch in self.window.take_all() {
                fail(batch, ProduceFailure::Encode(error.clone()));
            }
            // The failed batches have used up sequence numbers that will never be sent, so the
            // producer epoch must be bumped again.
            self.to_replace = Some(identity);
        }
    }

    fn on_response(&mut self, response: BatchResponse) {
        let now = Instant::now();
        (self.last_response, self.next_check) = (now, now + LEADER_CHECK_DELAY);
        match self.window.on_response(response.request, response.outcome) {
            ResponseEffect::Stale | ResponseEffect::Draining => {}
            ResponseEffect::Written(batch, written) => {
                if self.failures > 0 {
                    *self.last_error.locked() = None;
                }
                (self.failures, self.probing) = (0, false);
                self.stall.end(&self.core.ledger.reporter, &self.name);
                batch.promise.complete(Ok(written));
            }
            ResponseEffect::Drained(error) => {
                let session = self.session.clone();
                self.recover(error, session);
            }
        }
    }

    /// Returns when the next linger time, delivery timeout, leader check or end of a turn is due.
    fn next_timer(&self) -> Option<Instant> {
        let config = &self.core.config;
        let sendable = match self.window.is_empty() {
            true if self.turn.is_waiting() => Sendable::Closed,
            // Once the open batch is due, it is either sent or needs a turn.
            true => Sendable::ClosedOrDue,
            false => self.sendable(),
        };
        let (ready, collected) = {
            let accumulator = self.partition.accumulator.locked();
            (accumulator.ready_at(sendable), accumulator.oldest())
        };
        let has_space = self.has_space();
        let oldest = [self.window.oldest(), collected].into_iter().flatten().min();
        let silent =
            self.session.is_some() && self.leader_check.is_none() && self.window.has_in_flight();
        let due = [
            ready.filter(|_| has_space),
            oldest.map(|opened| opened + config.delivery_timeout),
            silent.then_some(self.next_check),
            self.turn.end(),
            self.stall.report_at(),
        ];
        due.into_iter().flatten().min()
    }
}

impl Drop for Sender {
    /// If the task has panicked or lost its runtime, fails the records that would wait for it forever.
    fn drop(&mut self) {
        if !self.has_ended {
            self.core.abandon();
            let closed = ProduceError::new(ProduceFailure::Closed, false);
            let unsent = self.partition.accumulator.locked().end(closed);
            drop(unsent);
        }
    }
}

fn fail(batch: EncodedBatch, reason: ProduceFailure) {
    let error = ProduceError::new(reason, batch.maybe_written());
    batch.promise.complete(Err(error));
}

async fn failed(session: Option<&Session>) -> Error {
    match session {
        Some(session) => session.link.failed().await,
        None => std::future::pending().await,
    }
}
