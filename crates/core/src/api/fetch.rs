//! The fetch stream: sends the batches of one partition as they become readable and as the client's
//! credit allows.
//!
//! The broker reads from the log only when HTTP/2 asks for the next response. A slow consumer
//! therefore holds at most one response, which counts against the broker's fetch memory budget
//! until HTTP/2 asks for the next one.

use std::sync::Arc;
use std::time::Duration;

use futures_util::stream::{BoxStream, Stream, StreamExt, unfold};
use tidelog_proto::v1::fetch_request::Request as ClientRequest;
use tidelog_proto::v1::fetch_until::Until;
use tidelog_proto::v1::offset_spec::Spec;
use tidelog_proto::v1::{Error, FetchOpen, FetchRequest, FetchResponse, OffsetBound};
use tidelog_raft::{Leadership, Partition, Read, ReadError, ReadPause, Role, View};
use tidelog_types::batch::Info;
use tidelog_types::{ErrorCode, GroupId, Offset, Term, Timestamp};
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until, timeout};
use tonic::Status;

use super::produce::propose_error;
use super::{Api, invalid, size, time};
use crate::access::{Operation, Resource};
use crate::budget::Loan;
use crate::cluster::Cluster;
use crate::counters::{Place, Traffic};
use crate::limits;

/// The size that a response may reach even if the fetch memory budget or the client's credit is
/// nearly exhausted.
const RESPONSE_BYTES_MIN: usize = 64 << 10;

/// The requests that the client sends on a fetch stream.
type Requests = BoxStream<'static, Result<FetchRequest, Status>>;

/// One fetch stream.
struct Fetch {
    api: Api,
    cluster: Arc<Cluster>,
    group: GroupId,
    partition: Partition,
    traffic: Arc<Traffic>,
    requests: Option<Requests>,
    leadership: watch::Receiver<Leadership>,
    view: watch::Receiver<View>,
    stopping: watch::Receiver<bool>,
    /// The next offset to send.
    next: Offset,
    until: Option<Offset>,
    wait: Duration,
    bytes_min: usize,
    bytes_max: usize,
    /// Bytes that the client still accepts. Negative after a response that exceeded the credit.
    credit: i64,
    pause: ReadPause,
    /// The partition's watermarks when the stream opened. The first response reports them.
    opening: Option<View>,
    ended: bool,
    /// The memory reservation for the response that HTTP/2 is sending.
    loan: Option<Loan>,
    _permit: Place,
}

/// Opens a fetch stream. The first request must name the partition and the start position.
pub(crate) async fn open(
    api: Api,
    mut requests: Requests,
) -> Result<impl Stream<Item = Result<FetchResponse, Status>> + Send + 'static, Status> {
    let first = requests.next().await.transpose()?;
    let Some(ClientRequest::Open(open)) = first.and_then(|first| first.request) else {
        return Err(invalid("the first request of a fetch stream must be an `open` request").into());
    };
    let core = Arc::clone(&api.core);
    let failed = move |error: Error| {
        core.counters.fetch_errors.count(error.code);
        Status::from(error)
    };
    let fetch = prepare(api, requests, open).await.map_err(&failed)?;
    Ok(unfold((fetch, failed), |(mut fetch, failed)| async move {
        let response = fetch.respond().await.transpose()?;
        Some((response.map_err(&failed), (fetch, failed)))
    }))
}

async fn prepare(api: Api, requests: Requests, open: FetchOpen) -> Result<Fetch, Error> {
    api.allow(Operation::Read, Resource::Topic(&open.topic))?;
    let cluster = api.core.cluster()?;
    let streams = &api.core.counters.fetch_streams;
    let permit = streams.enter(api.core.config.limits.fetch_streams.into()).ok_or_else(|| {
        let message =
            "too many fetch streams on this broker: retry later or raise limits.fetch_streams";
        Error::new(ErrorCode::ResourceExhausted, message).with_retry_after(limits::RETRY_AFTER)
    })?;
    let wait =
        time(open.max_wait_ms, limits::FETCH_WAIT_DEFAULT, limits::FETCH_WAIT_MAX, "max_wait_ms")?;
    let bytes_min = size(open.min_bytes, 1, limits::FETCH_MIN_BYTES_MAX, "min_bytes")?;
    let (default, max) = (limits::FETCH_RESPONSE_BYTES_DEFAULT, limits::FETCH_RESPONSE_BYTES_MAX);
    let bytes_max = size(open.max_bytes, default, max, "max_bytes")?;

    let group = cluster.find_fresh(&open.topic, open.partition, &open.topic_id).await?;
    let partition = serving(&api, &cluster, group, open.leader_epoch)?;
    let traffic = cluster.hosted.find(group).map(|replica| Arc::clone(&replica.traffic));
    let view = fresh_view(&api, &cluster, &partition).await?;
    let spec = open.start.and_then(|start| start.spec);
    let start = spec.ok_or_else(|| {
        invalid("start is missing: set an offset, a time, or a bound (earliest or latest)")
    })?;
    let next = resolve(&partition, view, &start).await?;
    if let (Spec::Offset(_), Some(epoch @ 0..)) = (&start, open.start_epoch) {
        check_history(&partition, next, epoch).await?;
    }
    let until = match open.until.and_then(|until| until.until) {
        Some(Until::Offset(offset)) => Some(
            Offset::from_wire(offset)
                .ok_or_else(|| invalid(format!("until is {offset}, but must not be negative")))?,
        ),
        Some(Until::End(true)) => Some(view.progress.high_watermark),
        Some(Until::End(false)) | None => None,
    };
    Ok(Fetch {
        leadership: partition.leadership(),
        view: partition.view(),
        stopping: api.core.stopping.subscribe(),
        api,
        cluster,
        group,
        partition,
        // If the replica was just removed, its traffic counters are no longer reported anyway.
        traffic: traffic.unwrap_or_default(),
        requests: Some(requests),
        next,
        until,
        wait: wait.max(limits::FETCH_WAIT_MIN),
        bytes_min: bytes_min.min(bytes_max),
        bytes_max,
        credit: i64::try_from(open.credit_bytes.min(limits::FETCH_CREDIT_BYTES_MAX))
            .unwrap_or(i64::MAX),
        pause: ReadPause::default(),
        opening: Some(view),
        ended: false,
        loan: None,
        _permit: permit,
    })
}

/// Returns the partition if this broker leads it, in a leader epoch at least as new as the
/// client's.
pub(super) fn serving(
    api: &Api,
    cluster: &Cluster,
    group: GroupId,
    leader_epoch: Option<i32>,
) -> Result<Partition, Error> {
    let (replica, leadership) = cluster.serving(group, api.listener)?;
    let deposed = leader_epoch.is_some_and(|known| leadership.term.to_leader_epoch() < known);
    match replica.partition() {
        Some(partition) if !deposed => Ok(partition.clone()),
        _ => Err(cluster.not_leader(group, api.listener)),
    }
}

/// Returns watermarks that include everything committed before the call. A quorum confirms the
/// leadership first, so that a deposed leader cannot hide acknowledged records or reject a valid
/// offset.
pub(super) async fn fresh_view(
    api: &Api,
    cluster: &Cluster,
    partition: &Partition,
) -> Result<View, Error> {
    let group = partition.group();
    let fresh = async {
        let confirmed = partition.linearize().await;
        confirmed.map_err(|err| propose_error(api, cluster, group, &err))?;
        // Records become visible before openraft learns that their entry was applied.
        Ok(partition.now())
    };
    let timed_out = |_| cluster.not_leader(group, api.listener);
    timeout(limits::LINEARIZE_TIMEOUT, fresh).await.map_err(timed_out)?
}

/// Resolves `spec` to an offset between the log start and the high watermark.
pub(super) async fn resolve(
    partition: &Partition,
    view: View,
    spec: &Spec,
) -> Result<Offset, Error> {
    let progress = view.progress;
    match spec {
        Spec::Offset(wire) => {
            let offset = Offset::from_wire(*wire);
            let offset = offset
                .ok_or_else(|| invalid(format!("offset is {wire}, but must not be negative")))?;
            if (progress.log_start..=progress.high_watermark).contains(&offset) {
                return Ok(offset);
            }
            Err(read_error(&ReadError::OutOfRange {
                offset,
                log_start: progress.log_start,
                high_watermark: progress.high_watermark,
            }))
        }
        Spec::TimeMs(time) => {
            let found = find_time(partition, view, Timestamp(*time)).await?;
            Ok(found.map_or(progress.high_watermark, |(offset, _)| offset))
        }
        Spec::Bound(bound) => match OffsetBound::try_from(*bound) {
            Ok(OffsetBound::Earliest) => Ok(progress.log_start),
            Ok(OffsetBound::Latest) => Ok(progress.high_watermark),
            Ok(OffsetBound::Unspecified) | Err(_) => {
                Err(invalid(format!("bound is {bound}, but must be earliest or latest")))
            }
        },
    }
}

/// Detects log truncation (as in KIP-320). The client read the record before `next` in leader epoch
/// `epoch`. Fails if that epoch now ends earlier, because other records have replaced the ones that
/// the client read.
async fn check_history(partition: &Partition, next: Offset, epoch: i32) -> Result<(), Error> {
    let end = partition.term_end(Term(epoch as u64)).await.map_err(|err| read_error(&err))?;
    match end {
        Some(end) if end < next => {
            let message = format!(
                "log truncation detected: the record before offset {next} was read in \
                 leader epoch {epoch}, which now ends at {end}; the log has lost records \
                 and reused their offsets"
            );
            Err(Error::new(ErrorCode::OffsetOutOfRange, message))
        }
        _ => Ok(()),
    }
}

/// Finds the first record at or after `time`. The search covers all committed records, so it first
/// waits until they are on this replica's own disk.
pub(super) async fn find_time(
    partition: &Partition,
    view: View,
    time: Timestamp,
) -> Result<Option<(Offset, Timestamp)>, Error> {
    let here = |now: &View| now.readable >= view.progress.high_watermark;
    let timed_out = || {
        Error::new(
            ErrorCode::OffsetNotAvailable,
            "the leader has not written all committed records to its own disk yet: retry later",
        )
        .with_retry_after(limits::RETRY_AFTER)
    };
    let mut changes = partition.view();
    match timeout(limits::LINEARIZE_TIMEOUT, changes.wait_for(here)).await {
        Ok(Ok(_)) => {}
        _ => return Err(timed_out()),
    }
    partition.offset_at(time).await.map_err(|err| read_error(&err))
}

/// Converts a failed read into a protocol error.
pub(super) fn read_error(err: &ReadError) -> Error {
    let code = match err {
        ReadError::OutOfRange { .. } => ErrorCode::OffsetOutOfRange,
        ReadError::Corrupt(_) => ErrorCode::CorruptMessage,
        _ => ErrorCode::StorageError,
    };
    let mut error = Error::new(code, err.to_string());
    // A retry can succeed, because the broker repairs corruption from the other replicas.
    error.retriable |= matches!(err, ReadError::Corrupt(_));
    error
}

/// The next action of a fetch stream.
enum Step {
    Respond(FetchResponse),
    /// Wait for a change, at most until this time.
    Wait(Instant),
}

impl Fetch {
    /// Returns the next response, or `None` at the end of the stream.
    async fn respond(&mut self) -> Result<Option<FetchResponse>, Error> {
        // HTTP/2 has sent the previous response, so release its memory reservation.
        self.loan = None;
        if self.ended {
            return Ok(None);
        }
        let deadline = Instant::now() + self.wait;
        let response = loop {
            match self.step(deadline).await {
                Ok(Step::Respond(response)) => break response,
                Ok(Step::Wait(until)) => self.wait_for_change(until).await?,
                Err(error) => {
                    self.ended = true;
                    return Err(error);
                }
            }
        };
        self.ended = response.end_of_range;
        Ok(Some(response))
    }

    async fn step(&mut self, deadline: Instant) -> Result<Step, Error> {
        let leadership = *self.leadership.borrow_and_update();
        if leadership.role != Role::Leader || !leadership.ready || *self.stopping.borrow() {
            return Err(self.cluster.not_leader(self.group, self.api.listener));
        }
        if let Some(view) = self.opening.take() {
            return Ok(Step::Respond(self.response(view, leadership, Vec::new())));
        }
        let view = *self.view.borrow_and_update();
        if self.at_end() {
            return Ok(Step::Respond(self.response(view, leadership, Vec::new())));
        }
        let due = Instant::now() >= deadline;
        let held = self.partition.read_due(self.pause, self.next);
        if self.credit > 0 && self.next < view.readable && held.is_none() {
            let read = self.read().await?;
            let bytes = read.bytes();
            let reaches = self.until.is_some_and(|until| read.next >= until);
            // The read stopped at its size limit, so waiting would not make the response larger.
            let is_full = read.next < view.readable;
            if bytes >= self.bytes_min || is_full || due || reaches {
                self.count(&read, bytes);
                self.next = read.next;
                return Ok(Step::Respond(self.response(view, leadership, read.batches)));
            }
            self.loan = None;
        } else if self.next < view.progress.log_start {
            return Err(read_error(&ReadError::OutOfRange {
                offset: self.next,
                log_start: view.progress.log_start,
                high_watermark: view.progress.high_watermark,
            }));
        }
        if due {
            return Ok(Step::Respond(self.response(view, leadership, Vec::new())));
        }
        Ok(Step::Wait(held.map_or(deadline, |held| held.min(deadline))))
    }

    fn at_end(&self) -> bool {
        self.until.is_some_and(|until| self.next >= until)
    }

    async fn read(&mut self) -> Result<Read, Error> {
        let credit = usize::try_from(self.credit).unwrap_or_default().max(RESPONSE_BYTES_MIN);
        let wanted = self.bytes_max.min(credit);
        let mut loan = self.api.core.fetched.take_some(wanted, RESPONSE_BYTES_MIN);
        let began = Instant::now();
        let read = self.partition.read_giving_way(&mut self.pause, self.next, loan.bytes()).await;
        self.api.core.counters.fetch_read_times.record(began.elapsed());
        let mut read = read.map_err(|err| read_error(&err))?;
        if let Some(until) = self.until {
            truncate_read(&mut read, until);
        }
        loan.settle(read.bytes());
        self.loan = Some(loan);
        Ok(read)
    }

    fn count(&mut self, read: &Read, bytes: usize) {
        self.credit -= i64::try_from(bytes).unwrap_or(i64::MAX);
        let counters = &self.api.core.counters;
        counters.fetch_batches.add(read.batches.len() as u64);
        counters.fetch_bytes.add(bytes as u64);
        self.traffic.fetched_bytes.add(bytes as u64);
        counters.fetch_records.add(read.next.0.saturating_sub(self.next.0));
    }

    fn response(
        &self,
        view: View,
        leadership: Leadership,
        batches: Vec<bytes::Bytes>,
    ) -> FetchResponse {
        FetchResponse {
            batches,
            // The high watermark may have advanced between taking `view` and reading.
            high_watermark: view.progress.high_watermark.max(self.next).to_wire(),
            log_start: view.progress.log_start.to_wire(),
            next_offset: self.next.to_wire(),
            end_of_range: self.at_end(),
            leader_epoch: leadership.term.to_leader_epoch(),
        }
    }

    /// Waits for credit, batches, a change of leadership or the deadline.
    async fn wait_for_change(&mut self, deadline: Instant) -> Result<(), Error> {
        let Self { requests, leadership, view, stopping, .. } = self;
        let asked = async {
            match requests {
                Some(requests) => requests.next().await,
                // The client has closed its half of the stream but still reads responses.
                None => std::future::pending().await,
            }
        };
        let asked = tokio::select! {
            biased;
            // A closed channel means that the replica was removed, which ends the stream.
            changed = leadership.changed() => return gone(changed.is_err(), self),
            _ = stopping.changed() => return Ok(()),
            asked = asked => asked,
            changed = view.changed() => return gone(changed.is_err(), self),
            () = sleep_until(deadline) => return Ok(()),
        };
        match asked {
            None | Some(Err(_)) => self.requests = None,
            Some(Ok(request)) => self.grant(&request)?,
        }
        Ok(())
    }

    fn grant(&mut self, request: &FetchRequest) -> Result<(), Error> {
        let Some(ClientRequest::Credit(credit)) = &request.request else {
            self.ended = true;
            return Err(invalid(
                "the fetch stream is already open: later requests may only grant credit",
            ));
        };
        let max = limits::FETCH_CREDIT_BYTES_MAX as i64;
        let bytes = i64::try_from(credit.bytes).unwrap_or(max);
        self.credit = self.credit.saturating_add(bytes).min(max);
        Ok(())
    }
}

fn gone(gone: bool, fetch: &mut Fetch) -> Result<(), Error> {
    if gone {
        fetch.ended = true;
        return Err(fetch.cluster.not_leader(fetch.group, fetch.api.listener));
    }
    Ok(())
}

/// Drops the batches that begin at `until` or later.
fn truncate_read(read: &mut Read, until: Offset) {
    let below = |batch: &bytes::Bytes| Info::read(batch).is_ok_and(|info| info.base_offset < until);
    let keep = read.batches.iter().take_while(|batch| below(batch)).count();
    if keep < read.batches.len() {
        read.batches.truncate(keep);
        let last = read.batches.last().and_then(|batch| Info::read(batch).ok());
        read.next = last.map_or(until, |info| info.next_offset());
    }
}
