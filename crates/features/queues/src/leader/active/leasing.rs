//! Runs a queue's round, and hands records to the waiting workers.

use std::cmp::Reverse;
use std::time::Duration;

use bytes::Bytes;
use tidelog_core::Error;
use tidelog_proto::v1::{DispatchResponse, LeaseOperation, LeasedRecord};
use tidelog_state::queue::LeaseId;
use tidelog_types::queue::DropReason;
use tidelog_types::{ErrorCode, Offset, Timestamp};
use tokio::time::Instant;
use tracing::debug;

use super::tally::Tally;
use crate::Action;
use crate::leader::active::{ActiveQueue, Body, Response};
use crate::leader::stored::Stored;
use crate::leader::{Context, Reply};

/// The delay before the log is read again after a failed read.
const READ_RETRY_DELAY: Duration = Duration::from_millis(100);

/// How long a worker whose wait has ended is kept while the leader is still reading older records.
const OVERTIME_MAX: Duration = Duration::from_secs(2);

/// The long waits of consumers end at multiples of this many milliseconds, so that they share a round.
const WAIT_STEP_MS: u64 = 1_000;

/// A worker that waits for records.
#[derive(Debug)]
pub(crate) struct Waiter {
    request: LeaseOperation,
    reply: Reply,
    until: Instant,
    /// The high watermark when the request arrived. "No records" must be true up to there.
    end: Offset,
}

impl Waiter {
    pub(super) fn new(cx: &Context, request: LeaseOperation, reply: Reply) -> Self {
        let mut until = Instant::now() + Duration::from_millis(request.wait_ms.into());
        if request.consumer != 0 && u64::from(request.wait_ms) >= WAIT_STEP_MS {
            let elapsed_ms = (until - cx.created_at).as_millis() as u64;
            until = cx.created_at
                + Duration::from_millis((elapsed_ms + 1).next_multiple_of(WAIT_STEP_MS));
        }
        let end = cx.partition.watermarks().progress.high_watermark;
        Self { request, reply, until, end }
    }

    pub(super) const fn lease(&self) -> LeaseId {
        LeaseId::new(self.request.lease)
    }

    pub(super) const fn end(&self) -> Offset {
        self.end
    }

    pub(super) fn wake_at(&self) -> Instant {
        self.until.max(Instant::now() + Duration::from_millis(1))
    }
}

impl ActiveQueue {
    /// Queues a worker. If its lease has records already, an earlier response was lost, and the
    /// worker gets those records again.
    pub(super) async fn request_lease(
        &mut self,
        cx: &Context,
        request: LeaseOperation,
        reply: Reply,
        responses: &mut Vec<Response>,
    ) {
        self.consumers.touch();
        let lease = LeaseId::new(request.lease);
        let mut offsets: Vec<_> = self.backlog.leased_under(lease).collect();
        offsets.sort_by_key(|offset| Reverse(self.backlog.table().entries[offset].priority));
        if request.max_records > 0 && !offsets.is_empty() {
            let body = Body::Ready(self.lease_again(cx, &request, offsets).await);
            let queue = self.backlog.queue().id;
            return responses.push(Response { queue, reply, body, needs_quorum: true });
        }
        self.waiters.retain(|waiter| waiter.lease() != lease);
        self.waiters.push_back(Waiter::new(cx, request, reply));
    }

    /// Fires the timers, and serves the waiting workers.
    pub(crate) async fn run_round(&mut self, cx: &Context, responses: &mut Vec<Response>) {
        self.is_drained = false;
        if self.is_standby {
            self.backlog.suspend_ttls();
            self.consumers.expire();
            return self.end_waits(cx, responses);
        }
        let now = cx.core.now();
        let log_start = cx.partition.watermarks().progress.log_start;
        if log_start > self.backlog.table().cursor {
            self.tally = Tally::default();
        }
        self.undo_revivals(log_start);
        self.backlog.trim_counted(log_start, self.offsets_until(cx, log_start));
        self.update_tally(cx, now);
        self.backlog.fire_timers(now);
        self.consumers.expire();
        self.records.release_if_idle();
        self.waiters.retain(|waiter| !waiter.reply.is_closed());
        self.resume_at = None;
        let served = async {
            self.resolve_doubts(cx, now).await?;
            // A record that cannot be read must not hold back those before it.
            let read = self.read_ahead(cx, now).await;
            self.serve_waiters(cx, now, responses).await?;
            read?;
            self.limit_length(cx, now).await?;
            if self.has_idle_lane() {
                self.resume_at = Some(Instant::now());
            }
            if std::mem::take(&mut self.is_inspected) {
                self.count_unread(cx, now).await?;
            }
            Ok::<_, Error>(())
        };
        if let Err(err) = served.await {
            debug!(queue = %self.backlog.queue().name, %err, "cannot read a queue's records");
            self.resume_at = Some(Instant::now() + READ_RETRY_DELAY);
            return self.fail_waits(cx, err, responses);
        }
        self.is_drained = self.resume_at.is_none()
            && self.sorting_since.is_none()
            && self.backlog.leasable().next().is_none()
            && self.waiters.iter().any(|waiter| self.is_eligible(waiter));
        self.end_waits(cx, responses);
    }

    /// Ends the waits with an error, because "no records" would be false while they cannot be read.
    fn fail_waits(&mut self, cx: &Context, cause: Error, responses: &mut Vec<Response>) {
        let is_remote = cx.partition.is_remote(self.backlog.table().first_unfinished());
        let is_downloading = cause.error_code() == Ok(ErrorCode::OffsetNotAvailable);
        let overtime = if is_remote && !is_downloading { Duration::ZERO } else { OVERTIME_MAX };
        let code = if is_remote { ErrorCode::RemoteStorageFailed } else { ErrorCode::StorageError };
        let error = Error { retriable: true, ..Error::new(code, cause.message) };
        let now = Instant::now();
        self.release_waiters(responses, &Err(error), |_, waiter| now >= waiter.until + overtime);
    }

    /// How many records and bytes the waiting workers want.
    pub(super) fn demand(&self) -> (usize, usize) {
        let eligible = self.waiters.iter().filter(|waiter| self.is_eligible(waiter));
        eligible.fold((0, 0), |(records, bytes), Waiter { request, .. }| {
            (records + request.max_records.max(1) as usize, bytes + request.max_bytes as usize)
        })
    }

    /// Divides the leasable records evenly among the workers, longest waiting first. Then it tells
    /// the workers that only watch whether any are left.
    async fn serve_waiters(
        &mut self,
        cx: &Context,
        now: Timestamp,
        responses: &mut Vec<Response>,
    ) -> Result<(), Error> {
        let takes = |queue: &Self, it: &Waiter| it.request.max_records > 0 && queue.is_eligible(it);
        let takers = self.waiters.iter().filter(|it| takes(self, it)).count();
        let share = self.backlog.leasable().len().div_ceil(takers.max(1));
        while self.next_leasable().is_some() {
            let Some(index) = self.waiters.iter().position(|it| takes(self, it)) else { break };
            let request = self.waiters[index].request;
            let records = self.lease(cx, &request, share.max(1), now).await?;
            if !records.is_empty() {
                let waiter = self.waiters.remove(index).expect("the waiter was just found");
                let response = DispatchResponse { records, ..DispatchResponse::default() };
                let body = Body::Leased(waiter.lease(), response);
                responses.push(self.response(waiter, body));
            }
        }
        if self.next_leasable().is_some() {
            let leasable = self.backlog.leasable().len() as u64;
            let response = DispatchResponse { results: vec![leasable], ..Default::default() };
            self.release_waiters(responses, &Ok(response), Self::is_eligible);
        }
        Ok(())
    }

    async fn lease(
        &mut self,
        cx: &Context,
        request: &LeaseOperation,
        share: usize,
        now: Timestamp,
    ) -> Result<Vec<LeasedRecord>, Error> {
        let (mut leased, mut bytes, mut last) = (Vec::new(), 0, None);
        // `share` counts leasable records, so the later records of a key don't use it up.
        let mut runs = 0;
        while leased.len() < request.max_records as usize {
            let same_key =
                last.filter(|_| request.key_runs).and_then(|it| self.backlog.next_of_key(it));
            let other = self.next_leasable().filter(|_| runs < share);
            let Some(offset) = same_key.or(other) else { break };
            let record = match self.records.get(cx, offset).await {
                Ok(Some(Stored { content: Ok(record), .. })) => record,
                Ok(lost) => {
                    match lost {
                        Some(_) => self.backlog.set_aside(offset, now),
                        None => self.backlog.drop_record(offset, DropReason::Compacted),
                    }
                    // The worker's next record may not have an entry yet.
                    self.resume_at = Some(Instant::now());
                    continue;
                }
                Err(error) if leased.is_empty() => return Err(error),
                Err(_) => break,
            };
            bytes += record.len();
            let is_suspect = self.backlog.is_suspect(offset);
            if !leased.is_empty() && (bytes > request.max_bytes as usize || is_suspect) {
                break;
            }
            self.backlog.lease(offset, LeaseId::new(request.lease), request.lease_ms, now);
            leased.push(self.leased(offset, record));
            runs += usize::from(same_key.is_none());
            last = Some(offset);
            if is_suspect {
                break;
            }
        }
        Ok(leased)
    }

    async fn lease_again(
        &mut self,
        cx: &Context,
        request: &LeaseOperation,
        offsets: Vec<Offset>,
    ) -> Result<DispatchResponse, Error> {
        let (mut response, renew) =
            (DispatchResponse::default(), Action::Renew { lease_ms: request.lease_ms });
        for offset in offsets {
            self.backlog.settle(offset, LeaseId::new(request.lease), &renew, cx.core.now());
            let record = self.records.get(cx, offset).await?.and_then(|record| record.content.ok());
            response.records.extend(record.map(|record| self.leased(offset, record)));
        }
        Ok(response)
    }

    fn leased(&self, offset: Offset, record: Bytes) -> LeasedRecord {
        let entry = &self.backlog.table().entries[&offset];
        LeasedRecord {
            offset: offset.0,
            record,
            enqueue_time_ms: Some(entry.timestamp.0),
            delivery_count: entry.deliveries,
            failures: entry.failures,
            first_delivery_time_ms: entry.first_delivered.0,
        }
    }

    /// Responds to the workers whose wait has ended without a record.
    fn end_waits(&mut self, cx: &Context, responses: &mut Vec<Response>) {
        let (now, seen) = (Instant::now(), self.records.seen_end(cx));
        self.release_waiters(responses, &Ok(DispatchResponse::default()), |queue, waiter| {
            let is_certain =
                queue.resume_at.is_none() && queue.sorting_since.is_none() && seen >= waiter.end;
            now >= waiter.until + if is_certain { Duration::ZERO } else { OVERTIME_MAX }
        });
    }

    fn release_waiters(
        &mut self,
        responses: &mut Vec<Response>,
        response: &Result<DispatchResponse, Error>,
        is_done: impl Fn(&Self, &Waiter) -> bool,
    ) {
        for waiter in std::mem::take(&mut self.waiters) {
            if is_done(self, &waiter) {
                responses.push(self.response(waiter, Body::Ready(response.clone())));
            } else {
                self.waiters.push_back(waiter);
            }
        }
    }

    fn response(&self, waiter: Waiter, body: Body) -> Response {
        Response { queue: self.backlog.queue().id, reply: waiter.reply, body, needs_quorum: false }
    }

    fn is_eligible(&self, waiter: &Waiter) -> bool {
        self.consumers.may_receive(waiter.request.consumer, self.backlog.queue())
    }
}
