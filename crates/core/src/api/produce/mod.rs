//! The produce stream: appends batches in arrival order and responds in order per partition.
//!
//! A batch is admitted (`admission`), queued at its partition in arrival order (`order`), and
//! acknowledged once a quorum has written it. Its bytes are not copied unless its header must be
//! corrected. One task polls the whole stream: requests, append results and deadlines.

mod admission;
mod errors;
mod order;

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use futures_util::future::{BoxFuture, FutureExt};
use futures_util::stream::{BoxStream, Stream, StreamExt};
use tidelog_proto::v1::produce_response::Result as ProduceResult;
use tidelog_proto::v1::{Appended, Error, ProduceRequest, ProduceResponse};
use tidelog_raft::{PendingAppend, ProposeError};
use tidelog_types::batch::{Batch, Info};
use tidelog_types::{ErrorCode, GroupId, TOPIC_NAME_BYTES_MAX, Term, failpoint};
use tokio::time::{Instant, sleep_until, timeout_at};
use tonic::Status;

use self::admission::Reserved;
pub(super) use self::errors::propose_error;
use self::errors::{append_error, exhausted};
use self::order::{Admitted, Validations};
use super::fetch::fresh_view;
use super::produce_lanes::Lanes;
use super::{Api, time};
use crate::access::{Operation, Resource};
use crate::cluster::Cluster;
use crate::hosted::Replica;
use crate::limits;

/// How many requests are read before the stream checks for finished responses again.
const REQUESTS_PER_TURN: usize = 64;

/// The longest that an ack is delayed to enforce `limits.partition_rate_max`. A batch that would
/// wait longer is rejected. This enforces the rate for any number of producers, and bounds the
/// delay of a broker shutdown.
const ACK_DELAY_MAX: std::time::Duration = std::time::Duration::from_secs(1);

/// One produce stream.
pub(crate) struct ProduceStream {
    api: Api,
    /// `None` once the client has closed the stream or the broker is stopping.
    requests: Option<BoxStream<'static, Result<ProduceRequest, Status>>>,
    validations: Validations,
    lanes: Lanes<ProduceResponse>,
    stopping: Option<BoxFuture<'static, ()>>,
    failed: Option<Status>,
}

impl ProduceStream {
    pub(crate) fn new(
        api: Api,
        requests: impl Stream<Item = Result<ProduceRequest, Status>> + Send + 'static,
    ) -> Self {
        let mut stopping = api.core.stopping.subscribe();
        let stopping = async move {
            // A closed channel also means that the broker is stopping.
            let _ = stopping.wait_for(|stopping| *stopping).await;
        };
        Self {
            api,
            requests: Some(requests.boxed()),
            validations: Validations::default(),
            lanes: Lanes::default(),
            stopping: Some(stopping.boxed()),
            failed: None,
        }
    }

    /// Reads and admits the requests that have arrived, up to the stream's limits.
    fn read_requests(&mut self, cx: &mut Context<'_>) {
        if self.stopping.as_mut().is_some_and(|stopping| stopping.poll_unpin(cx).is_ready()) {
            self.stopping = None;
            self.requests = None;
        }
        for _ in 0..REQUESTS_PER_TURN {
            if self.lanes.waiting() >= limits::PRODUCE_STREAM_BATCHES_MAX {
                return;
            }
            if self.validations.poll_ready(cx).is_pending() {
                return;
            }
            let Some(requests) = &mut self.requests else { return };
            match requests.poll_next_unpin(cx) {
                Poll::Pending => return,
                Poll::Ready(None) => self.requests = None,
                Poll::Ready(Some(Ok(request))) => self.accept(request),
                Poll::Ready(Some(Err(status))) => {
                    self.requests = None;
                    self.failed = Some(status);
                }
            }
        }
        // More requests may be ready, so ask to be polled again.
        cx.waker().wake_by_ref();
    }

    /// Admits a batch and queues its future response in its partition's lane.
    fn accept(&mut self, request: ProduceRequest) {
        let (api, id) = (self.api.clone(), request.correlation_id);
        let admitted = self.admit(&request);
        let outcome = async move {
            let response = match admitted {
                Ok(admitted) => match admitted.taken().await {
                    Ok(taken) => taken.outcome(&api).await,
                    Err(error) => Err(error),
                },
                Err(rejected) => Err(rejected.into_error(&api).await),
            };
            if let Err(error) = &response {
                api.core.counters.produce_errors.count(error.code);
            }
            let result = Some(response.map_or_else(ProduceResult::Error, ProduceResult::Appended));
            ProduceResponse { correlation_id: id, result }
        };
        // Don't keep an oversized, and therefore invalid, topic name in memory as a lane key.
        let known = request.topic.len() <= TOPIC_NAME_BYTES_MAX;
        let topic = if known { request.topic } else { String::new() };
        self.lanes.push(topic, request.partition, outcome.boxed());
    }

    fn admit(&mut self, request: &ProduceRequest) -> Result<Admitted, Rejected> {
        let api = &self.api;
        let deadline = Instant::now() + deadline(request.timeout_ms)?;
        api.allow(Operation::Write, Resource::Topic(&request.topic))?;
        let cluster = api.core.cluster()?;
        let group = match cluster.find(&request.topic, request.partition, &request.topic_id) {
            Ok(group) => group,
            Err(error) => return Err(Rejected::Unknown(cluster, error)),
        };
        let reserved = Reserved::new(api, cluster, group, request.batch.clone(), deadline)?;
        Ok(self.validations.admit(api, reserved)?)
    }
}

impl Stream for ProduceStream {
    type Item = Result<ProduceResponse, Status>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.read_requests(cx);
        match self.lanes.poll_next_unpin(cx) {
            Poll::Ready(Some(response)) => Poll::Ready(Some(Ok(response))),
            Poll::Pending => Poll::Pending,
            // End the stream only after the client is done and every batch has a response.
            Poll::Ready(None) if self.requests.is_some() => Poll::Pending,
            Poll::Ready(None) => Poll::Ready(self.failed.take().map(Err)),
        }
    }
}

/// A batch that is queued at its partition and waits to be committed.
struct QueuedBatch {
    cluster: Arc<Cluster>,
    replica: Arc<Replica>,
    /// The term in which this broker led when it accepted the batch.
    term: Term,
    pending: PendingAppend,
    info: Info,
    taken: Instant,
    deadline: Instant,
    /// When the ack may be sent, if the partition is over its rate limit.
    ack_at: Option<Instant>,
}

/// Why a batch was not admitted.
pub(super) enum Rejected {
    /// The error is final.
    Because(Error),
    /// This broker does not know the topic, but another broker may have just created it.
    Unknown(Arc<Cluster>, Error),
}

impl From<Error> for Rejected {
    fn from(error: Error) -> Self {
        Self::Because(error)
    }
}

impl Rejected {
    /// Returns the error for the producer. For an unknown topic, refreshes the metadata first and
    /// asks for a retry if it changed.
    pub(super) async fn into_error(self, api: &Api) -> Error {
        let (cluster, unknown) = match self {
            Self::Because(error) => return error,
            Self::Unknown(cluster, error) => (cluster, error),
        };
        let before = cluster.machine().applied();
        let deadline = Instant::now() + limits::RETRY_AFTER * 10;
        let caught_up = cluster.catch_up(deadline).await;
        let changed = cluster.machine().applied() != before;
        match caught_up {
            Ok(()) if changed => {
                let message = format!(
                    "broker {} has just learned of new topics, send the batch again",
                    api.core.config.broker().0
                );
                Error::new(ErrorCode::LeaderNotAvailable, message)
            }
            _ => unknown,
        }
    }
}

/// Validates the `timeout_ms` of a produce request.
pub(super) fn deadline(timeout_ms: u32) -> Result<std::time::Duration, Error> {
    time(timeout_ms, limits::PRODUCE_TIMEOUT_DEFAULT, limits::TIMEOUT_MAX, "timeout_ms")
}

/// Validates one batch and appends it to a partition that this broker leads.
pub(super) async fn append(
    api: &Api,
    cluster: &Arc<Cluster>,
    group: GroupId,
    batch: bytes::Bytes,
    deadline: Instant,
) -> Result<Appended, Error> {
    let reserved = Reserved::new(api, Arc::clone(cluster), group, batch, deadline)?;
    let batch = reserved.validate(api).await?;
    QueuedBatch::enqueue(api, reserved, batch)?.outcome(api).await
}

/// Counts a batch against its partition's rate limit, and returns when its ack may be sent. The
/// batch itself is written at once: the delayed ack slows down the producer's next batches.
fn apply_rate_limit(replica: &Replica, bytes: usize) -> Result<Option<Instant>, Error> {
    let Some(throttle) = &replica.throttle else { return Ok(None) };
    let (now, free_at) = (Instant::now(), throttle.free_at());
    if free_at > now + ACK_DELAY_MAX {
        return Err(exhausted(
            "the partition's produce rate exceeds limits.partition_rate_max: retry later",
        ));
    }
    throttle.take(bytes, now);
    Ok((free_at > now).then_some(free_at))
}

impl QueuedBatch {
    /// Queues a validated batch at its partition. The order of the calls is the order in the log.
    fn enqueue(api: &Api, reserved: Reserved, batch: Batch) -> Result<Self, Error> {
        let Reserved { cluster, replica, term, permit, deadline, .. } = reserved;
        let Some(partition) = replica.partition() else {
            return Err(cluster.not_leader(replica.group, api.listener));
        };
        let (info, batch) = (batch.info(), batch.into_bytes());
        let ack_at = apply_rate_limit(&replica, batch.len());
        let ack_at = ack_at.inspect_err(|_| api.core.counters.produce_throttled.add(1))?;
        let pending = partition.enqueue(batch, info, permit);
        let pending = pending.map_err(|err| propose_error(api, &cluster, replica.group, &err))?;
        Ok(Self { cluster, replica, term, pending, info, taken: Instant::now(), deadline, ack_at })
    }

    /// Waits until the batch is committed, fails or reaches its deadline.
    async fn outcome(self, api: &Api) -> Result<Appended, Error> {
        let Self { cluster, replica, term, pending, info, taken, deadline, ack_at } = self;
        let outcome = timeout_at(deadline, pending).await;
        api.core.counters.produce_times.record(taken.elapsed());
        let timed_out = |_| {
            let message = format!(
                "timed out waiting for a quorum of {}/{} to write the batch",
                replica.topic, replica.group.partition
            );
            Error::new(ErrorCode::RequestTimedOut, message)
        };
        let outcome = outcome.map_err(timed_out)?;
        if let Err(
            ProposeError::Rejected(ErrorCode::UnknownProducerId)
            | ProposeError::Sequence { code: ErrorCode::OutOfOrderSequence, .. },
        ) = outcome
        {
            // A deposed leader may lack acknowledged batches and report a false sequence error, so
            // confirm leadership first. Boxing keeps this rare future from enlarging that of every
            // batch.
            let confirmed = Box::pin(confirm(api, &cluster, &replica, term));
            timeout_at(deadline, confirmed).await.map_err(timed_out)??;
        }
        let appended = outcome.map_err(|err| append_error(api, &cluster, &replica, &info, &err))?;
        let counters = &api.core.counters;
        counters.produce_batches.add(1);
        counters.produce_records.add(info.count.into());
        counters.produce_bytes.add(info.bytes.into());
        replica.traffic.produced_bytes.add(info.bytes.into());
        let partition = replica.partition();
        let log_start = partition.map(|one| one.view().borrow().progress.log_start);
        let term = replica.leadership().map(|leadership| leadership.term);
        if let Some(ack_at) = ack_at {
            // Delay by at most half the timeout, so that the ack arrives before the producer gives
            // up.
            sleep_until(ack_at.min(taken + deadline.duration_since(taken) / 2)).await;
        }
        failpoint!("answer", "produce", Before);
        Ok(Appended {
            base_offset: appended.base_offset.to_wire(),
            append_time_ms: appended.append_time.0,
            log_start: log_start.unwrap_or_default().to_wire(),
            duplicate: appended.duplicate,
            leader_epoch: term.unwrap_or_default().to_leader_epoch(),
        })
    }
}

/// Confirms with a quorum that this broker is still the leader in `term`.
async fn confirm(api: &Api, cluster: &Cluster, replica: &Replica, term: Term) -> Result<(), Error> {
    let deposed = || cluster.not_leader(replica.group, api.listener);
    let partition = replica.partition().ok_or_else(deposed)?;
    fresh_view(api, cluster, partition).await?;
    if replica.leadership().is_some_and(|now| now.term == term) { Ok(()) } else { Err(deposed()) }
}
