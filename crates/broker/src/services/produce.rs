//! The produce stream: batches in, in the order of arrival; answers out, in order per partition.
//!
//! A batch's bytes are checked and queued as the framing gives them, without a copy. One task polls
//! the whole stream: requests, outcomes and deadlines.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use futures_util::future::{BoxFuture, FutureExt};
use futures_util::stream::{BoxStream, Stream, StreamExt};
use tidelog_proto::v1::produce_response::Result as Answer;
use tidelog_proto::v1::{Appended, Error, ProduceRequest, ProduceResponse};
use tidelog_raft::{Leadership, PendingAppend, ProposeError};
use tidelog_types::batch::{self, Info};
use tidelog_types::{ErrorCode, GroupId, TOPIC_NAME_BYTES_MAX, Term, failpoint};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until, timeout_at};
use tonic::Status;

use super::fetch::fresh_view;
use super::produce_lanes::Lanes;
use super::{Api, time, unfinished};
use crate::access::{Operation, Resource};
use crate::budget::Permit;
use crate::cluster::Cluster;
use crate::hosted::{Replica, Takes};
use crate::limits;

/// Requests taken in before answers are looked at again.
const REQUESTS_PER_TURN: usize = 64;

/// The pause that is asked for when the leader cannot write for a moment.
const LEADER_BUSY: std::time::Duration = std::time::Duration::from_millis(10);

/// How long an ack is held for `limits.partition_rate_max`. A batch that would wait longer is not taken: so the rate
/// holds however many producers there are, and a stop of the broker waits no longer than this.
const HELD_MAX: std::time::Duration = std::time::Duration::from_secs(1);

/// One produce stream.
pub(crate) struct ProduceStream {
    api: Api,
    /// `None` once the client has ended it, or the broker stops.
    requests: Option<BoxStream<'static, Result<ProduceRequest, Status>>>,
    /// A batch whose keys are looked for. Until that is done no other is taken in: batches keep their order.
    /// A task of its own: a client that takes no answers keeps this stream from going on, and would keep its place.
    searching: JoinSet<(ProduceRequest, Result<(), Error>)>,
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
            // An error says that the broker is gone: that is a stop too.
            let _ = stopping.wait_for(|stopping| *stopping).await;
        };
        Self {
            api,
            requests: Some(requests.boxed()),
            searching: JoinSet::new(),
            lanes: Lanes::default(),
            stopping: Some(stopping.boxed()),
            failed: None,
        }
    }

    /// Takes in what has arrived, up to the limits.
    fn take_in(&mut self, cx: &mut Context<'_>) {
        if self.stopping.as_mut().is_some_and(|stopping| stopping.poll_unpin(cx).is_ready()) {
            self.stopping = None;
            self.requests = None;
        }
        for _ in 0..REQUESTS_PER_TURN {
            if self.lanes.waiting() >= limits::PRODUCE_STREAM_BATCHES_MAX {
                return;
            }
            match self.searching.poll_join_next(cx) {
                Poll::Pending => return,
                Poll::Ready(None) => {}
                Poll::Ready(Some(found)) => {
                    let (request, found) = found.expect("it panics nowhere, and nobody aborts it");
                    self.accept(request, Some(found));
                    continue;
                }
            }
            let Some(requests) = &mut self.requests else { return };
            match requests.poll_next_unpin(cx) {
                Poll::Pending => return,
                Poll::Ready(None) => self.requests = None,
                Poll::Ready(Some(Ok(request))) => match must_inflate(&self.api, &request) {
                    true => drop(self.searching.spawn(search(self.api.clone(), request))),
                    false => self.accept(request, None),
                },
                Poll::Ready(Some(Err(status))) => {
                    self.requests = None;
                    self.failed = Some(status);
                }
            }
        }
        // More may be there.
        cx.waker().wake_by_ref();
    }

    /// Queues a batch, with what came of looking for its keys, if that was done.
    fn accept(&mut self, request: ProduceRequest, keys: Option<Result<(), Error>>) {
        let (api, id) = (self.api.clone(), request.correlation_id);
        let has_keys = keys.is_some();
        let taken = match keys {
            Some(Err(error)) => Err(Refused::Because(error)),
            _ => take(&api, &request, has_keys),
        };
        let outcome = async move {
            let answer = match taken {
                Ok(taken) => taken.outcome(&api).await,
                Err(refused) => Err(refused.explain(&api).await),
            };
            if let Err(error) = &answer {
                api.core.counters.produce_errors.count(error.code);
            }
            let result = Some(answer.map_or_else(Answer::Error, Answer::Appended));
            ProduceResponse { correlation_id: id, result }
        };
        // A name that is too long to be one is remembered by none.
        let known = request.topic.len() <= TOPIC_NAME_BYTES_MAX;
        let topic = if known { request.topic } else { String::new() };
        self.lanes.push(topic, request.partition, outcome.boxed());
    }
}

impl Stream for ProduceStream {
    type Item = Result<ProduceResponse, Status>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.take_in(cx);
        match self.lanes.poll_next_unpin(cx) {
            Poll::Ready(Some(answer)) => Poll::Ready(Some(Ok(answer))),
            Poll::Pending => Poll::Pending,
            // What was taken in is answered before the stream ends.
            Poll::Ready(None) if self.requests.is_some() || !self.searching.is_empty() => {
                Poll::Pending
            }
            Poll::Ready(None) => Poll::Ready(self.failed.take().map(Err)),
        }
    }
}

/// A batch on its way into the log, in its place.
pub(super) struct Taken {
    cluster: Arc<Cluster>,
    replica: Arc<Replica>,
    /// In which this broker led when it took the batch.
    term: Term,
    pending: PendingAppend,
    info: Info,
    taken: Instant,
    deadline: Instant,
    /// Until when its ack is held, if its partition is ahead of its rate.
    held: Option<Instant>,
}

/// A batch that was not taken.
pub(super) enum Refused {
    /// For this reason.
    Because(Error),
    /// Its topic is not known here; another broker may just have created it.
    Unknown(Arc<Cluster>, Error),
}

impl From<Error> for Refused {
    fn from(error: Error) -> Self {
        Self::Because(error)
    }
}

impl Refused {
    /// The answer, after a second look at a topic that is not known.
    pub(super) async fn explain(self, api: &Api) -> Error {
        let (cluster, unknown) = match self {
            Self::Because(error) => return error,
            Self::Unknown(cluster, error) => (cluster, error),
        };
        let before = cluster.machine().applied();
        let deadline = Instant::now() + limits::RETRY_AFTER * 10;
        let caught_up = cluster.catch_up(deadline).await;
        let news = cluster.machine().applied() != before;
        match caught_up {
            Ok(()) if news => {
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

/// Whether a batch must be inflated to see whether its records have the keys that its topic needs. Of one that is not taken
/// for another reason nobody looks for keys.
fn must_inflate(api: &Api, request: &ProduceRequest) -> bool {
    let view = batch::BatchView::new(&request.batch);
    if !view.is_ok_and(|view| view.codec() != batch::Codec::None) {
        return false;
    }
    let takes = || {
        api.allow(Operation::Write, Resource::Topic(&request.topic)).ok()?;
        let cluster = api.core.cluster().ok()?;
        let group = cluster.find(&request.topic, request.partition, &request.topic_id).ok()?;
        cluster.serving(group, api.listener).ok().map(|(replica, _)| replica.takes())
    };
    takes().is_some_and(|it| it.needs_keys && request.batch.len() <= it.batch_bytes_max)
}

/// Looks for the key of each record, beside the threads that serve everybody.
async fn search(api: Api, request: ProduceRequest) -> (ProduceRequest, Result<(), Error>) {
    let place = Arc::clone(&api.core.searching).acquire_owned().await;
    let batch = request.batch.clone();
    let found = api.core.env.blocking(move || {
        // Work that was begun goes on when the stream goes away, so the place goes with it.
        let _place = place;
        // Damage must not look like a missing key: the client sends a damaged batch again.
        batch::verify_crc(&batch).map_err(refused)?;
        find_keys(&batch)
    });
    let found = found.await.unwrap_or_else(|err| Err(unfinished(err)));
    (request, found)
}

fn find_keys(batch: &[u8]) -> Result<(), Error> {
    batch::check_keys(batch, limits::KEYS_INFLATE_BYTES_MAX).map_err(refused)
}

fn refused(err: batch::BatchError) -> Error {
    Error::new(err.error_code(), err.to_string())
}

/// Checks one batch and puts it into its partition's queue, in its place.
fn take(api: &Api, request: &ProduceRequest, has_keys: bool) -> Result<Taken, Refused> {
    let deadline = Instant::now() + deadline(request.timeout_ms)?;
    api.allow(Operation::Write, Resource::Topic(&request.topic))?;
    let cluster = api.core.cluster()?;
    let group = match cluster.find(&request.topic, request.partition, &request.topic_id) {
        Ok(group) => group,
        Err(error) => return Err(Refused::Unknown(cluster, error)),
    };
    Ok(enqueue(api, &cluster, group, request.batch.clone(), deadline, has_keys)?)
}

/// A batch's time, out of its request.
pub(super) fn deadline(timeout_ms: u32) -> Result<std::time::Duration, Error> {
    time(timeout_ms, limits::PRODUCE_TIMEOUT_DEFAULT, limits::TIMEOUT_MAX, "timeout_ms")
}

/// Checks one batch and queues it at the partition that this broker leads. `has_keys`: each record is known to have one.
pub(super) fn enqueue(
    api: &Api,
    cluster: &Arc<Cluster>,
    group: GroupId,
    batch: bytes::Bytes,
    deadline: Instant,
    has_keys: bool,
) -> Result<Taken, Error> {
    let (replica, Leadership { term, .. }) = cluster.serving(group, api.listener)?;
    let Some(partition) = replica.partition() else {
        return Err(cluster.not_leader(group, api.listener));
    };
    let Takes { batch_bytes_max, needs_keys } = replica.takes();
    let info = batch::check(&batch, &batch::Limits { batch_bytes_max }).map_err(refused)?;
    if needs_keys && !has_keys {
        find_keys(&batch)?;
    }
    let core = &api.core;
    let permit = Permit::take(&core.in_flight, &replica.share, batch.len()).ok_or_else(|| {
        core.counters.produce_throttled.add(1);
        exhausted("bytes in flight are used up (limits.in_flight_bytes, or the partition's share)")
    })?;
    let held =
        hold(&replica, batch.len()).inspect_err(|_| core.counters.produce_throttled.add(1))?;
    let pending = partition.enqueue(batch, info, permit);
    let pending = pending.map_err(|err| propose_error(api, cluster, group, &err))?;
    let cluster = Arc::clone(cluster);
    Ok(Taken { cluster, replica, term, pending, info, taken: Instant::now(), deadline, held })
}

/// Counts a batch against the rate of its partition; gives until when those before it have used that up. The batch is
/// written at once all the same: it is the next ones that wait, in their producers.
fn hold(replica: &Replica, bytes: usize) -> Result<Option<Instant>, Error> {
    let Some(throttle) = &replica.throttle else { return Ok(None) };
    let (now, free_at) = (Instant::now(), throttle.free_at());
    if free_at > now + HELD_MAX {
        return Err(exhausted("the partition gets more than limits.partition_rate_max allows"));
    }
    throttle.take(bytes, now);
    Ok((free_at > now).then_some(free_at))
}

impl Taken {
    /// What becomes of the batch, by its deadline.
    pub(super) async fn outcome(self, api: &Api) -> Result<Appended, Error> {
        let Self { cluster, replica, term, pending, info, taken, deadline, held } = self;
        let outcome = timeout_at(deadline, pending).await;
        api.core.counters.produce_times.record(taken.elapsed());
        let late = |_| {
            let message =
                format!("no quorum of partition {} has written it in time", replica.group);
            Error::new(ErrorCode::RequestTimedOut, message)
        };
        let outcome = outcome.map_err(late)?;
        if let Err(ProposeError::Rejected(
            ErrorCode::OutOfOrderSequence | ErrorCode::UnknownProducerId,
        )) = outcome
        {
            // A leader that was deposed and has not noticed lacks batches that were acked.
            // Boxed, or every batch would carry the room for it.
            let confirmed = Box::pin(confirm(api, &cluster, &replica, term));
            timeout_at(deadline, confirmed).await.map_err(late)??;
        }
        let appended = outcome.map_err(|err| propose_error(api, &cluster, replica.group, &err))?;
        let counters = &api.core.counters;
        counters.produce_batches.add(1);
        counters.produce_records.add(info.count.into());
        counters.produce_bytes.add(info.bytes.into());
        replica.traffic.produced_bytes.add(info.bytes.into());
        let partition = replica.partition();
        let log_start = partition.map(|one| one.view().borrow().progress.log_start);
        let term = replica.leadership().map(|leadership| leadership.term);
        if let Some(held) = held {
            // The ack must still find its producer waiting.
            sleep_until(held.min(taken + deadline.duration_since(taken) / 2)).await;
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

/// Has a quorum confirm that this broker still leads in `term`.
async fn confirm(api: &Api, cluster: &Cluster, replica: &Replica, term: Term) -> Result<(), Error> {
    let deposed = || cluster.not_leader(replica.group, api.listener);
    let partition = replica.partition().ok_or_else(deposed)?;
    fresh_view(api, cluster, partition).await?;
    if replica.leadership().is_some_and(|now| now.term == term) { Ok(()) } else { Err(deposed()) }
}

fn exhausted(message: &str) -> Error {
    Error::new(ErrorCode::ResourceExhausted, message).with_retry_after(limits::RETRY_AFTER)
}

/// The wire's error for what a partition said.
pub(super) fn propose_error(
    api: &Api,
    cluster: &Cluster,
    group: GroupId,
    err: &ProposeError,
) -> Error {
    match err {
        ProposeError::NotLeader { .. } => cluster.not_leader(group, api.listener),
        ProposeError::Rejected(code) => {
            Error::new(*code, format!("partition {group} refuses the batch"))
        }
        ProposeError::Retry => {
            Error::new(ErrorCode::LeaderNotAvailable, err.to_string()).with_retry_after(LEADER_BUSY)
        }
        ProposeError::Overloaded => exhausted(&err.to_string()),
        ProposeError::StorageFull => {
            let (broker, floor) = (api.core.config.broker().0, api.core.config.storage.free_min);
            let message = format!(
                "broker {broker} has no room on its disk, or less than storage.free_min = {floor}, and takes \
                 no records until it has more"
            );
            Error::new(ErrorCode::StorageFull, message).with_retry_after(limits::RETRY_AFTER)
        }
        // Another one leads soon.
        ProposeError::DiskHangs => Error::new(ErrorCode::LeaderNotAvailable, err.to_string())
            .with_retry_after(limits::RETRY_AFTER),
        ProposeError::Unknown => Error::new(
            ErrorCode::RequestTimedOut,
            format!("leadership of partition {group} moved before the outcome was known"),
        ),
        other => {
            Error::new(ErrorCode::UnknownServerError, other.to_string()).with_maybe_written(true)
        }
    }
}
