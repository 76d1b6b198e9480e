//! The task that streams one partition, and reconnects after failures.

mod responses;

use std::sync::Arc;
use std::time::Duration;

use tidelog_proto::v1::fetch_request::Request;
use tidelog_proto::v1::fetch_until::Until as StopAt;
use tidelog_proto::v1::log_service_client::LogServiceClient;
use tidelog_proto::v1::{
    FetchCredit, FetchOpen, FetchRequest, FetchResponse, FetchUntil, OffsetBound, OffsetSpec,
};
use tidelog_types::{ErrorCode, Offset, TopicPartition};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, timeout};
use tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::Streaming;
use tracing::debug;

use super::route::{Route, Router};
use super::window::Window;
use super::{ConsumedBytes, Credit, Sink, Source};
use crate::cluster::{BATCH_MESSAGE_BYTES_MAX, Backoff, Channel, Leader};
use crate::{Error, Position, ReadError, Until};

/// The timeout for opening a fetch stream.
const OPEN_TIMEOUT: Duration = Duration::from_millis(1_500);
/// The extra time, on top of a fetch request's `max_wait_ms`, that the fetcher waits for the
/// leader's response.
const RESPONSE_GRACE: Duration = Duration::from_secs(1);
/// How many times the fetcher may double its response timeout when the leader is slow. This caps
/// the timeout at 48 s.
const DOUBLINGS_MAX: u32 = 5;
/// How many consecutive metadata refreshes may report the topic as deleted or re-created before the
/// fetcher fails. The fetcher does not trust the first reports, because they may come from brokers
/// with stale metadata.
const UNKNOWN_TOPIC_MAX: u32 = 10;

/// Why a fetch stream ended early.
enum Failure {
    /// A retriable failure. The fetcher reconnects to the current leader.
    Interrupted(Error),
    /// Retention deleted the start offset before the first fetch. The fetcher restarts at the new
    /// log start.
    Moved,
    /// The fetcher continues at once on its new [`Route`].
    Rerouted,
    /// A permanent failure.
    Final(ReadError),
}

impl From<ReadError> for Failure {
    fn from(error: ReadError) -> Self {
        Self::Final(error)
    }
}

/// Fetches one partition and passes its records to `sink`.
pub(crate) struct Fetcher<O> {
    source: Arc<Source>,
    name: TopicPartition,
    topic_id: String,
    start: Position,
    /// The next offset to read, once it is known.
    next: Option<Offset>,
    /// The leader epoch of the record before offset `next`, or a later epoch. `None` if unknown.
    /// The fetcher sends it to the leader, which uses it to detect log truncation (KIP-320).
    epoch: Option<i32>,
    /// The offset before which the fetcher stops. `None` if it reads indefinitely, or does not know
    /// that offset yet.
    until: Option<Offset>,
    router: Router,
    window: Window,
    consumed: Arc<ConsumedBytes>,
    sink: O,
    /// When the leader last responded, or else when the fetcher started.
    last_response: Instant,
    /// How many times the response timeout is currently doubled. On a slow network, a large
    /// response needs more than the normal timeout to arrive.
    timeout_doublings: u32,
    /// Whether the fetcher may skip to the log start offset if retention deletes its start offset
    /// before the first record arrives.
    may_skip_ahead: bool,
    /// Set once the fetcher has received records or reached the high watermark. From then on, it
    /// must not skip any record.
    has_started: bool,
}

impl<O: Sink> Fetcher<O> {
    /// Creates a fetcher that reads from `start`. `epoch` is the leader epoch of the record before
    /// `start`, or a later epoch, if known. The leader uses it to detect log truncation.
    pub(crate) fn new(
        source: Arc<Source>,
        name: TopicPartition,
        topic_id: String,
        start: Position,
        epoch: Option<i32>,
        credit: Credit,
        sink: O,
    ) -> Self {
        let next = match start {
            Position::Offset(offset) => Some(offset),
            _ => None,
        };
        let until = match source.config.until {
            Until::Offset(offset) => Some(offset),
            _ => None,
        };
        let (consumed, last_response) = (Arc::default(), Instant::now());
        Self {
            source,
            name,
            topic_id,
            start,
            next,
            epoch,
            until,
            router: Router::new(),
            window: Window::new(credit),
            consumed,
            sink,
            last_response,
            timeout_doublings: 0,
            may_skip_ahead: start == Position::Earliest,
            has_started: false,
        }
    }

    /// Lets the fetcher skip ahead to the log start if retention has just deleted the start offset.
    pub(crate) fn or_later(mut self) -> Self {
        self.may_skip_ahead = true;
        self
    }

    /// Fetches until it reaches the stop offset or fails. Returns `true` if it received records or
    /// reached the high watermark. After that, a fetcher that replaces this one must not skip ahead
    /// when retention deletes records.
    pub(crate) async fn run(mut self) -> bool {
        if let Err(error) = self.read_all().await {
            self.deliver(0, Offset::ZERO, Err(error));
        }
        self.has_started
    }

    async fn read_all(&mut self) -> Result<(), ReadError> {
        let mut backoff = Backoff::short();
        let mut unknown = 0;
        let mut refused_since = None;
        loop {
            let leader = self.leader();
            let mut problem = None;
            if let Some(leader) = &leader {
                let last_response = self.last_response;
                match self.read_from(leader).await {
                    Ok(()) => return Ok(()),
                    Err(Failure::Rerouted) => continue,
                    Err(Failure::Final(error)) => return Err(error),
                    Err(Failure::Interrupted(error)) => problem = Some(error),
                    Err(Failure::Moved) => {
                        (self.next, self.last_response) = (None, Instant::now());
                        sleep(backoff.next()).await;
                        continue;
                    }
                }
                if self.last_response != last_response {
                    backoff = Backoff::short();
                    refused_since = None;
                }
            }
            if let Some(error) =
                problem.take_if(|error| error.code() == Some(ErrorCode::ResourceExhausted))
            {
                let after = self.source.config.refusal_timeout;
                if refused_since.get_or_insert_with(Instant::now).elapsed() >= after {
                    return Err(ReadError::Unavailable {
                        partition: self.name.clone(),
                        after,
                        source: Box::new(error),
                    });
                }
                sleep(error.retry_after()).await;
                problem = Some(error);
            }
            if let Some(error) = &problem {
                let (topic, partition) = (&self.name.topic, self.name.partition.0);
                debug!(%topic, partition, err = %error, "fetch stream ended");
                if self.follow_hint(error) {
                    continue;
                }
                if error.is_deferral() {
                    sleep(error.retry_after()).await;
                }
            }
            let address = leader.as_ref().map(|leader| leader.address.to_string());
            match self.source.cluster.refresh(&self.name.topic, address.as_deref()).await {
                // `check_topic` fails if the topic id has changed. The topic may have been
                // re-created, or a broker with stale metadata may have reported an earlier topic of
                // this name. So retry a few times before failing.
                Ok(()) => match self.check_topic() {
                    Ok(()) => unknown = 0,
                    Err(error) => {
                        unknown += 1;
                        if unknown > UNKNOWN_TOPIC_MAX {
                            return Err(error);
                        }
                    }
                },
                Err(error @ Error::UnknownTopic { .. }) => {
                    unknown += 1;
                    if unknown > UNKNOWN_TOPIC_MAX {
                        return Err(self.client(error));
                    }
                }
                Err(error) if error.is_access_denied() => return Err(self.client(error)),
                Err(error) => problem = Some(error),
            }
            let (after, elapsed) =
                (self.source.config.unavailable_timeout, self.last_response.elapsed());
            if elapsed >= after {
                let partition = self.name.clone();
                let address = address.unwrap_or_default();
                let reason = || Error::unavailable(&address, "the partition has no leader");
                let source = Box::new(problem.unwrap_or_else(reason));
                return Err(ReadError::Unavailable { partition, after, source });
            }
            if self.leader() == leader {
                sleep(backoff.next()).await;
            }
        }
    }

    fn leader(&self) -> Option<Leader> {
        self.source.cluster.metadata().leader(&self.name.topic, self.name.partition)
    }

    /// Caches the new leader that a broker named in `error`, if any. Returns whether the cached
    /// leader changed.
    fn follow_hint(&self, error: &Error) -> bool {
        let Error::Refused(rejection) = error else { return false };
        let metadata = self.source.cluster.metadata();
        rejection.leader.clone().is_some_and(|hint| metadata.update_leader(&self.name, hint))
    }

    /// Fails if the topic was re-created, because the same offsets now refer to different records.
    fn check_topic(&self) -> Result<(), ReadError> {
        let metadata = self.source.cluster.metadata().topic(&self.name.topic);
        if metadata.is_none_or(|metadata| metadata.id == self.topic_id) {
            return Ok(());
        }
        Err(self.client(Error::TopicRecreated { topic: self.name.topic.clone() }))
    }

    fn client(&self, error: Error) -> ReadError {
        ReadError::Client { partition: self.name.clone(), source: Box::new(error) }
    }

    /// Fetches from one leader, or from the follower that it has named. Returns `Ok` on reaching the stop offset.
    async fn read_from(&mut self, leader: &Leader) -> Result<(), Failure> {
        let address = &match self.router.route() {
            Route::Follower(address) => address.clone(),
            _ => leader.address.to_string(),
        };
        let channel = self
            .source
            .connections
            .take(&self.source.cluster, address)
            .map_err(|error| self.client(error))?;
        let outcome = self.run_stream(leader, address, Channel::clone(&channel)).await;
        if let Err(Failure::Interrupted(error)) = &outcome
            && !matches!(error, Error::Refused(_))
        {
            self.source.connections.forget(address, &channel);
        }
        match outcome {
            Err(Failure::Interrupted(_)) if self.router.leave_follower() => Err(Failure::Rerouted),
            outcome => outcome,
        }
    }

    async fn run_stream(
        &mut self,
        leader: &Leader,
        address: &str,
        channel: Channel,
    ) -> Result<(), Failure> {
        let (requests, outgoing) = mpsc::unbounded_channel();
        self.window.read(self.consumed.take());
        let credit_bytes = self.window.open();
        let open = self.open(leader, credit_bytes);
        // The send cannot fail, because the channel's receiver, `outgoing`, is still in scope.
        let _ = requests.send(FetchRequest { request: Some(Request::Open(open)) });
        let mut client =
            LogServiceClient::new(channel).max_decoding_message_size(BATCH_MESSAGE_BYTES_MAX);
        let opened = timeout(OPEN_TIMEOUT, client.fetch(UnboundedReceiverStream::new(outgoing)));
        let opened = opened.await.map_err(|_| timed_out(address, OPEN_TIMEOUT))?;
        let mut responses = opened.map_err(|status| self.ended(address, &status))?.into_inner();
        let mut opening = true;
        loop {
            let mut response = self.next_response(address, &requests, &mut responses).await?;
            let mut is_rerouted = false;
            // An empty first response only confirms that the stream opened, so it does not count as
            // progress.
            if !std::mem::take(&mut opening) || !response.batches.is_empty() {
                self.last_response = Instant::now();
                is_rerouted =
                    self.router.record_response(std::mem::take(&mut response.read_replica));
            }
            if self.take(address, response)? {
                return Ok(());
            } else if is_rerouted {
                return Err(Failure::Rerouted);
            }
        }
    }

    /// Waits for the leader's next response. While waiting, it lets the leader send more bytes
    /// whenever the application frees buffer space by consuming records.
    async fn next_response(
        &mut self,
        address: &str,
        requests: &mpsc::UnboundedSender<FetchRequest>,
        responses: &mut Streaming<FetchResponse>,
    ) -> Result<FetchResponse, Failure> {
        let (usual, started) = (self.source.config.max_wait + RESPONSE_GRACE, Instant::now());
        let response_timeout = usual * (1 << self.timeout_doublings);
        let consumed = Arc::clone(&self.consumed);
        let late = sleep(response_timeout);
        tokio::pin!(late);
        loop {
            tokio::select! {
                biased;
                response = responses.message() => {
                    let response = response.map_err(|status| self.ended(address, &status))?;
                    let has_records = response.as_ref().is_some_and(|it| !it.batches.is_empty());
                    if has_records && started.elapsed() < usual {
                        self.timeout_doublings = self.timeout_doublings.saturating_sub(1);
                    }
                    let closed = || Error::unavailable(address, "it closed the fetch stream");
                    return response.ok_or_else(|| Failure::Interrupted(closed()));
                }
                () = consumed.changed.notified() => self.grant(requests),
                () = &mut late => {
                    self.timeout_doublings = (self.timeout_doublings + 1).min(DOUBLINGS_MAX);
                    return Err(timed_out(address, response_timeout));
                }
            }
        }
    }

    /// Allows the broker to send more bytes if the application has freed enough buffer space.
    fn grant(&mut self, requests: &mpsc::UnboundedSender<FetchRequest>) {
        self.window.read(self.consumed.take());
        let Some(bytes) = self.window.grant() else { return };
        let credit = FetchCredit { bytes };
        // If the send fails, the response stream ends too and reports the error.
        let _ = requests.send(FetchRequest { request: Some(Request::Credit(credit)) });
    }

    fn open(&self, leader: &Leader, credit_bytes: u64) -> FetchOpen {
        let start = match (self.next, self.start) {
            (Some(next), _) => OffsetSpec::from(next),
            (None, Position::Timestamp(time)) => OffsetSpec::from(time),
            // With `Position::Offset`, the next offset is unknown only if retention has deleted the
            // requested offset. In that case, start at the log start offset.
            (None, Position::Earliest | Position::Offset(_)) => {
                OffsetSpec::from(OffsetBound::Earliest)
            }
            (None, Position::Latest) => OffsetSpec::from(OffsetBound::Latest),
        };
        let config = &self.source.config;
        let until = match (self.until, config.until) {
            (Some(offset), _) => Some(StopAt::Offset(offset.to_wire())),
            (None, Until::End) => Some(StopAt::End(true)),
            _ => None,
        };
        FetchOpen {
            topic: self.name.topic.to_string(),
            partition: self.name.partition.0,
            topic_id: self.topic_id.clone(),
            start: Some(start),
            until: until.map(|until| FetchUntil { until: Some(until) }),
            max_wait_ms: u32::try_from(config.max_wait.as_millis()).unwrap_or(u32::MAX),
            min_bytes: config.min_bytes,
            // A response may exceed the number of bytes that the client has allowed the broker to
            // send. To bound that excess, limit each response to this partition's share of the
            // fetch buffer.
            max_bytes: self.window.bytes_max().min(config.max_bytes.into()) as u32,
            leader_epoch: Some(leader.epoch),
            credit_bytes,
            start_epoch: self.epoch,
            rack: match self.router.route() {
                Route::LeaderUntil(_) => String::new(),
                _ => self.source.cluster.rack().to_owned(),
            },
            is_redirected: matches!(self.router.route(), Route::Follower(_)),
            isolation: tidelog_proto::v1::Isolation::from(config.isolation).into(),
        }
    }
}

fn timed_out(address: &str, after: Duration) -> Failure {
    Failure::Interrupted(Error::TimedOut { address: address.to_owned(), after })
}
