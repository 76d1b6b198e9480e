//! The sender task of one partition, which encodes, sends and retries batches until each has an
//! outcome.

use std::future::Future;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tidelog_proto::v1::metadata_service_client::MetadataServiceClient;
use tidelog_proto::v1::{self, DescribeClusterRequest, ProduceRequest};
use tidelog_types::batch::BATCH_BYTES_MAX;
use tidelog_types::{ErrorCode, Kind, TopicPartition};
use tokio::sync::{Notify, mpsc};
use tokio::time::{Instant, sleep_until};
use tracing::{debug, info, warn};

use super::accumulator::{Accumulator, PendingBatch};
use super::link::BatchResponse;
use super::prepare::{Needs, Ready, Session, prepare};
use super::window::{EncodedBatch, Identity, ResponseEffect, Window};
use super::{Core, ProduceError, ProduceFailure};
use crate::Error;
use crate::cluster::{Leader, locked};
use crate::error::BrokerError;

/// If the leader has not responded for this long, ask the other brokers whether it was replaced.
const LEADER_CHECK_DELAY: Duration = Duration::from_millis(400);
/// The interval between further checks. A longer interval finds a new leader later.
const LEADER_CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// If the leader has not responded for this long, also probe whether its broker is alive.
const PROBE_DELAY: Duration = Duration::from_millis(1_500);
/// The timeout of the liveness probe.
const PROBE_TIMEOUT: Duration = Duration::from_millis(500);
/// After this many retriable errors, refresh the metadata in case the leader has changed.
const FAILURES_PER_REFRESH: u32 = 4;
/// How often to resend a batch that was rejected as corrupt. The network may have corrupted it.
const CORRUPT_RETRIES: u32 = 3;

/// The state shared between `enqueue` and a partition's sender task.
pub(super) struct Partition {
    pub(super) accumulator: Mutex<Accumulator>,
    pub(super) changed: Notify,
}

type Preparing = Pin<Box<dyn Future<Output = Result<Ready, Error>> + Send>>;
type LeaderCheck = Pin<Box<dyn Future<Output = LeaderStatus> + Send>>;

/// The result of checking an unresponsive leader.
enum LeaderStatus {
    /// The leader may just be slow.
    Alive,
    /// Another broker has become the leader.
    Moved,
    /// The leader's broker failed the liveness probe.
    Dead(Error),
}

pub(super) struct Sender {
    core: Arc<Core>,
    name: TopicPartition,
    topic_id: String,
    partition: Arc<Partition>,
    window: Window,
    session: Option<Session>,
    preparing: Option<Preparing>,
    leader_check: Option<LeaderCheck>,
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
        }
    }

    /// Runs until the partition can no longer be written, or the producer aborts the task.
    pub(super) async fn run(mut self) {
        let Ended(error) = loop {
            if let Err(ended) = self.step().await {
                break ended;
            }
        };
        let ended = ProduceError::new(error.clone(), false);
        // If another partition already dropped the topic, don't repeat it: the name may be in use
        // again.
        if self.topic_error().is_none() {
            let (topic, partition) = (&self.name.topic, self.name.partition.0);
            warn!(%topic, partition, err = %error, "topic can no longer be written to");
            self.core.forget_topic(&self.name.topic, &self.topic_id, &ended);
        }
        for batch in self.window.take_all() {
            fail(batch, error.clone().into());
        }
        for batch in locked(&self.partition.accumulator).end(ended.clone()) {
            batch.promise.complete(Err(ended.clone()));
        }
    }

    /// Returns the error with which the whole topic was dropped, if it was.
    fn topic_error(&self) -> Option<Error> {
        match locked(&self.partition.accumulator).ended()?.failure() {
            ProduceFailure::Client(error) => Some(error.clone()),
            _ => None,
        }
    }

    async fn step(&mut self) -> Result<(), Ended> {
        self.expire();
        self.expire_undeduplicable();
        self.encode();
        self.send();
        if self.window.is_empty() {
            if let Some(error) = self.topic_error() {
                return Err(Ended(error));
            }
            // Stop connecting while idle, but let an epoch bump finish. If it restarted for each
            // record, it could make every record time out.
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
            // The channel stays open: this task holds a sender.
            Some(response) = self.responses.recv() => {
                self.on_response(response);
                return Ok(());
            }
            error = failed(session.as_ref()), if session.is_some() => {
                self.on_stream_failure(error);
                return Ok(());
            }
            ready = poll(&mut self.preparing), if self.preparing.is_some() => {
                self.preparing = None;
                self.on_ready(ready.map_err(Ended)?);
                return Ok(());
            }
            status = poll(&mut self.leader_check), if self.leader_check.is_some() => {
                self.leader_check = None;
                self.on_leader_status(status);
                return Ok(());
            }
            () = partition.changed.notified() => {}
            () = sleep_until(timer.unwrap_or(self.last_response)), if timer.is_some() => {}
        }
        self.check_leader();
        Ok(())
    }

    /// Encodes ready batches until the window is full.
    fn encode(&mut self) {
        let now = Instant::now();
        while self.has_space() {
            let linger = self.core.config.linger;
            let Some(batch) = locked(&self.partition.accumulator).take(linger, now) else { return };
            let PendingBatch { builder, opened, promise } = batch;
            let records = builder.count();
            match builder.finish(self.core.config.codec(), Some(self.window.next_claim())) {
                // This single record exceeds the protocol's limit. Sending it would break the
                // stream that all partitions share.
                Ok(bytes) if bytes.len() > BATCH_BYTES_MAX => {
                    let (bytes, bytes_max) = (bytes.len(), BATCH_BYTES_MAX);
                    let failure = ProduceFailure::TooLarge { bytes, bytes_max };
                    promise.complete(Err(ProduceError::new(failure, false)));
                }
                Ok(bytes) => self.window.push(EncodedBatch::new(bytes, records, opened, promise)),
                Err(error) => {
                    promise.complete(Err(ProduceError::new(ProduceFailure::Encode(error), false)));
                }
            }
        }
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
            };
            session.link.send(request, &self.response_sender);
            if !waited {
                (self.last_response, self.next_check) = (now, now + LEADER_CHECK_DELAY);
            }
        }
    }

    /// Fails the batches whose delivery timeout has expired.
    fn expire(&mut self) {
        let Some(limit) = Instant::now().checked_sub(self.core.config.delivery_timeout) else {
            return;
        };
        if self.window.oldest().is_some_and(|opened| opened <= limit) {
            let oldest = self.window.take_oldest();
            self.fail_and_bump_epoch(oldest, &self.timed_out());
        }
        let old = locked(&self.partition.accumulator).take_older(limit);
        for batch in old {
            batch.promise.complete(Err(ProduceError::new(self.timed_out(), false)));
        }
    }

    /// Fails a batch that the partition may no longer be able to deduplicate. This can happen after
    /// a system suspend, or with a long delivery timeout.
    fn expire_undeduplicable(&mut self) {
        if self.window.is_past_deduplication(self.core.cluster.environment().clock.now()) {
            let last = locked(&self.last_error).clone();
            let reason = last.map_or_else(|| self.timed_out(), ProduceFailure::SequenceLost);
            self.fail_and_bump_epoch(None, &reason);
        }
    }

    /// Fails `failed`, which leaves a gap in the sequence, and bumps the producer epoch (KIP-360).
    /// Batches that may already be written fail too, because resending them with new sequence
    /// numbers could duplicate them. The rest are sent under the new epoch, which fences the old
    /// one.
    fn fail_and_bump_epoch(
        &mut self,
        failed: impl IntoIterator<Item = EncodedBatch>,
        reason: &ProduceFailure,
    ) {
        for batch in failed {
            fail(batch, reason.clone());
        }
        for batch in self.window.take_maybe_written() {
            fail(batch, reason.clone());
        }
        if self.to_replace.is_some() && self.preparing.is_some() {
            // An epoch bump is already in progress. Restarting it for each failed batch could
            // starve it.
            return;
        }
        let to_replace = self.window.identity();
        let (topic, partition) = (&self.name.topic, self.name.partition.0);
        info!(%topic, partition, epoch = to_replace.epoch.0, "bumping the producer epoch");
        self.to_replace = Some(to_replace);
        let pause = self.pause();
        self.prepare(pause, None);
    }

    fn timed_out(&self) -> ProduceFailure {
        let last = locked(&self.last_error).clone().map(Box::new);
        ProduceFailure::TimedOut { after: self.core.config.delivery_timeout, last }
    }

    /// Starts connecting to the leader and bumping the producer epoch, if either is needed.
    fn prepare(&mut self, pause: Duration, stale: Option<Leader>) {
        let need =
            Needs { pause, stale, session: self.session.clone(), to_replace: self.to_replace };
        let (core, name, topic_id) =
            (Arc::clone(&self.core), self.name.clone(), self.topic_id.clone());
        let last_error = Arc::clone(&self.last_error);
        let on_error = move |error: Error| {
            debug!(err = %error, "looking for the leader");
            *locked(&last_error) = Some(error);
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
            // The sequence numbers now include the failed batches, so the epoch must be bumped
            // again.
            self.to_replace = Some(identity);
        }
    }

    fn on_response(&mut self, response: BatchResponse) {
        let now = Instant::now();
        (self.last_response, self.next_check) = (now, now + LEADER_CHECK_DELAY);
        match self.window.on_response(response.request, response.outcome) {
            ResponseEffect::Stale | ResponseEffect::Draining => {}
            ResponseEffect::Written(batch, written) => {
                (self.failures, self.probing) = (0, false);
                batch.promise.complete(Ok(written));
            }
            ResponseEffect::Drained(error) => {
                let session = self.session.clone();
                self.recover(error, session);
            }
        }
    }

    /// Handles a broken stream. The batches in flight may or may not have been written.
    fn on_stream_failure(&mut self, error: Error) {
        let Some(session) = self.session.take() else { return };
        let (topic, partition) = (&self.name.topic, self.name.partition.0);
        debug!(%topic, partition, err = %error, "produce stream failed");
        *locked(&self.last_error) = Some(error);
        if let Some(failure) = self.window.abandon() {
            // The broker had already rejected a batch, and that error is more informative.
            return self.recover(failure, Some(session));
        }
        self.retry(Some(session.leader), None);
    }

    /// Handles the rejection of the oldest batch, once no request is in flight.
    fn recover(&mut self, error: v1::Error, session: Option<Session>) {
        let address = session.as_ref().map_or("", |session| session.link.address());
        let code = error.error_code().ok();
        let rejection = BrokerError::new(address, error);
        let kind = rejection.kind();
        let reason = Error::from(rejection.clone());
        let (topic, partition) = (&self.name.topic, self.name.partition.0);
        debug!(%topic, partition, err = %reason, "batch was not written");
        *locked(&self.last_error) = Some(reason.clone());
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
                // This broker may be lagging. The next refresh shows whether the topic was deleted.
                self.core.cluster.metadata().mark_topic_suspect(&self.name.topic, &self.topic_id);
                self.session = None;
                self.retry(session.map(|session| session.leader), rejection.retry_after);
            }
            Some(ErrorCode::MessageTooLarge) if self.split_oldest() => {}
            Some(ErrorCode::CorruptMessage) if self.failures < CORRUPT_RETRIES => {
                self.retry(None, None);
            }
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

    /// Splits the oldest batch and resends it, if possible. The topic's size limit was lowered
    /// after the batch was built.
    fn split_oldest(&mut self) -> bool {
        let split = self.window.split_oldest(self.core.config.codec());
        if !matches!(split, Ok(true)) {
            return false;
        }
        let (core, topic) = (Arc::clone(&self.core), self.name.topic.clone());
        let mut tasks = locked(&self.core.tasks);
        // Reap the refresh tasks of earlier splits.
        while tasks.try_join_next().is_some() {}
        tasks.spawn(async move { core.refresh_topic(&topic).await });
        drop(tasks);
        self.prepare(Duration::ZERO, None);
        true
    }

    /// Resends all batches after a backoff.
    fn retry(&mut self, stale: Option<Leader>, retry_after: Option<Duration>) {
        let pause = self.pause();
        self.probing = true;
        self.prepare(pause.max(retry_after.unwrap_or_default()), stale);
    }

    /// Returns the backoff before the next attempt: zero at first, then doubling with every second
    /// failure. A leadership transfer takes only tens of milliseconds, and doubling every time
    /// would overshoot it.
    fn pause(&mut self) -> Duration {
        let doublings = (self.failures.saturating_sub(1) / 2).min(4);
        let pause = Duration::from_millis(if self.failures == 0 { 0 } else { 10 << doublings });
        self.failures += 1;
        pause
    }

    /// Starts a leader check if a response is overdue.
    fn check_leader(&mut self) {
        let now = Instant::now();
        if self.leader_check.is_some() || now < self.next_check || !self.window.has_in_flight() {
            return;
        }
        let Some(session) = self.session.clone() else { return };
        let probe = now >= self.last_response + PROBE_DELAY;
        self.next_check = now + if probe { LEADER_CHECK_DELAY } else { LEADER_CHECK_INTERVAL };
        self.leader_check =
            Some(Box::pin(check_leader(Arc::clone(&self.core), self.name.clone(), session, probe)));
    }

    fn on_leader_status(&mut self, status: LeaderStatus) {
        let (Some(session), true) = (&self.session, self.window.has_in_flight()) else { return };
        match status {
            LeaderStatus::Alive => {}
            LeaderStatus::Moved => {
                let address = session.link.address().to_owned();
                self.on_stream_failure(Error::Unavailable {
                    address,
                    reason: "it is no longer the leader".to_owned(),
                });
            }
            LeaderStatus::Dead(error) => {
                // Failing the link also notifies the other partitions on this broker.
                session.link.fail(error.clone());
                self.on_stream_failure(error);
            }
        }
    }

    /// Returns when the next linger time, delivery timeout or leader check is due.
    fn next_timer(&self) -> Option<Instant> {
        let config = &self.core.config;
        let (ready, collected) = {
            let accumulator = locked(&self.partition.accumulator);
            (accumulator.ready_at(config.linger), accumulator.oldest())
        };
        let has_space = self.has_space();
        let oldest = [self.window.oldest(), collected].into_iter().flatten().min();
        let silent =
            self.session.is_some() && self.leader_check.is_none() && self.window.has_in_flight();
        let due = [
            ready.filter(|_| has_space),
            oldest.map(|opened| opened + config.delivery_timeout),
            silent.then_some(self.next_check),
        ];
        due.into_iter().flatten().min()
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

/// Awaits the future, or never resolves if there is none.
async fn poll<T>(future: &mut Option<Pin<Box<dyn Future<Output = T> + Send>>>) -> T {
    match future {
        Some(future) => future.await,
        None => std::future::pending().await,
    }
}

/// Asks the other brokers whether the leader has changed. With `probe`, also probes the leader's
/// broker.
async fn check_leader(
    core: Arc<Core>,
    name: TopicPartition,
    session: Session,
    probe: bool,
) -> LeaderStatus {
    let address = session.link.address();
    let others = core.cluster.refresh(&name.topic, Some(address));
    let liveness = async {
        if !probe {
            return None;
        }
        let call = |channel| async move {
            MetadataServiceClient::new(channel).describe_cluster(DescribeClusterRequest {}).await
        };
        let asked = core.cluster.request(address, PROBE_TIMEOUT, call).await;
        // An error response still proves that the broker is alive.
        asked.err().filter(|error| !matches!(error, Error::Refused(_)))
    };
    // Ignore a failed refresh, and decide from whatever the cache now has.
    let (_, liveness) = tokio::join!(others, liveness);
    let leader = core.cluster.metadata().leader(&name.topic, name.partition);
    match (leader, liveness) {
        (Some(leader), _) if leader.epoch > session.leader.epoch => LeaderStatus::Moved,
        (_, Some(error)) => LeaderStatus::Dead(error),
        _ => LeaderStatus::Alive,
    }
}
