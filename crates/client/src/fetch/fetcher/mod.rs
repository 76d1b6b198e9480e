//! The task that streams one partition, and reconnects after failures.

mod responses;
mod stream;

use std::sync::Arc;

use tidelog_types::{ErrorCode, Offset, TopicPartition};
use tokio::time::{Instant, sleep};
use tracing::debug;

use super::route::Router;
use super::window::Window;
use super::{ConsumedBytes, Credit, Sink, Source};
use crate::cluster::{Backoff, Leader};
use crate::monitor::Stall;
use crate::{Error, Position, ReadError, Until};

/// How many consecutive metadata refreshes may report the topic as deleted or re-created before the
/// fetcher fails. The fetcher does not trust the first reports, because they may come from brokers
/// with stale metadata.
const UNKNOWN_TOPIC_MAX: u32 = 10;

/// Why a fetch stream ended early.
#[derive(derive_more::From)]
enum Failure {
    /// A retriable failure. The fetcher reconnects to the current leader.
    Interrupted(Error),
    /// Retention deleted the start offset before the first fetch. The fetcher restarts at the new
    /// log start.
    Moved,
    /// The fetcher continues at once on its new [`Route`].
    Rerouted,
    /// A permanent failure.
    #[from]
    Final(ReadError),
}

/// Fetches one partition and passes its records to `sink`.
pub(crate) struct Fetcher<O: Sink> {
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
    /// How many times the response timeout is doubled. A slow disk or a proxy that buffers can delay a
    /// large response while no bytes move.
    timeout_doublings: u32,
    stall: Stall,
    has_ended: bool,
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
            stall: Stall::default(),
            has_ended: false,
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
        self.has_ended = true;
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
                    Err(Failure::Final(error)) => {
                        self.skip_deleted(error).await?;
                        continue;
                    }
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
            let explain = |error| self.source.cluster.explain(error);
            let cause = || problem.as_ref().map_or_else(|| "it has no leader".to_owned(), explain);
            self.stall.fail(&self.source.reporter, &self.name, cause);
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
}

impl<O: Sink> Drop for Fetcher<O> {
    /// Fails the partition if the task has panicked or lost its runtime. If the sink has aborted the
    /// task, it ignores the error.
    fn drop(&mut self) {
        if !self.has_ended {
            self.deliver(0, Offset::ZERO, Err(self.client(Error::TaskEnded)));
        }
    }
}
