//! Moves a queue's cursor as far as needed, and hands records to the waiting workers.

use std::time::Duration;

use tidelog_proto::v1::{DispatchResponse, LeaseOperation, LeasedRecord};
use tidelog_state::queue::{LeaseId, RecordInfo};
use tidelog_types::{Offset, Timestamp};
use tokio::time::Instant;
use tracing::debug;

use super::active::{ActiveQueue, Body, Response};
use super::records::{Next, Stored};
use super::{Context, Reply};
use crate::Error;
use crate::queues::{Action, Overflow};

/// The most records and bytes that one round admits or drops, so that settlements don't wait long.
const RECORDS_PER_ROUND_MAX: usize = 4_096;
const BYTES_PER_ROUND_MAX: usize = 4 << 20;

/// The delay before the log is read again after a failed read.
const READ_RETRY_DELAY: Duration = Duration::from_millis(100);

/// How long a worker whose wait has ended is kept while the leader is still reading older records.
const OVERTIME_MAX: Duration = Duration::from_secs(2);

/// A worker that waits for records.
#[derive(Debug)]
pub(super) struct Waiter {
    request: LeaseOperation,
    reply: Reply,
    until: Instant,
    /// The high watermark when the request arrived. "No records" must be true up to there.
    end: Offset,
}

impl Waiter {
    pub(super) const fn lease(&self) -> LeaseId {
        LeaseId::new(self.request.lease)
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
        let offsets: Vec<_> = self.backlog.leased_under(lease).collect();
        if request.max_records > 0 && !offsets.is_empty() {
            let body = Body::Ready(self.lease_again(cx, &request, offsets).await);
            let queue = self.backlog.queue().id;
            return responses.push(Response { queue, reply, body, needs_quorum: true });
        }
        self.waiters.retain(|waiter| waiter.lease() != lease);
        let until = Instant::now() + Duration::from_millis(request.wait_ms.into());
        let end = cx.partition.watermarks().progress.high_watermark;
        self.waiters.push_back(Waiter { request, reply, until, end });
    }

    /// Fires the timers, and serves the waiting workers.
    pub(super) async fn run_round(&mut self, cx: &Context, responses: &mut Vec<Response>) {
        let now = cx.core.now();
        cx.core.queues.trimmed.add(self.backlog.trim(cx.partition.watermarks().progress.log_start));
        self.backlog.fire_timers(now);
        self.consumers.expire();
        self.records.release_if_idle();
        self.waiters.retain(|waiter| !waiter.reply.is_closed());
        self.resume_at = None;
        let served = async {
            self.read_ahead(cx, now).await?;
            self.serve_waiters(cx, now, responses).await?;
            self.limit_length(cx, now).await
        };
        if let Err(err) = served.await {
            debug!(queue = %self.backlog.queue().name, %err, "cannot read a queue's records");
            self.resume_at = Some(Instant::now() + READ_RETRY_DELAY);
        }
        self.end_waits(cx, responses);
    }

    /// Admits as many records as the workers want. A delayed or expired record is admitted even
    /// without a worker, so that its timer runs.
    async fn read_ahead(&mut self, cx: &Context, now: Timestamp) -> Result<(), Error> {
        let eligible =
            || self.waiters.iter().filter(|it| self.is_eligible(it)).map(|it| &it.request);
        let wanted: usize = eligible().map(|it| it.max_records.max(1) as usize).sum();
        let bytes_wanted: usize = eligible().map(|it| it.max_bytes as usize).sum();
        let mut bytes = 0;
        for _ in 0..RECORDS_PER_ROUND_MAX {
            let Some(head) = self.peek(cx).await?.filter(|_| self.has_room()) else {
                return Ok(());
            };
            let leasable = self.backlog.leasable().len();
            let is_wanted = leasable < wanted && (leasable == 0 || bytes < bytes_wanted);
            let has_timer = head.due.is_some_and(|due| due > now)
                || self.backlog.expiry_of(&head).is_some_and(|expiry| expiry < now);
            if !is_wanted && !has_timer {
                return Ok(());
            }
            bytes += self.records.cached_bytes(head.offset);
            self.backlog.admit(&head, now);
            self.backlog.fire_timers(now);
            if bytes >= BYTES_PER_ROUND_MAX {
                break;
            }
        }
        self.resume_at = Some(Instant::now());
        Ok(())
    }

    /// Returns the record at the cursor, after moving the cursor past any gap.
    async fn peek(&mut self, cx: &Context) -> Result<Option<RecordInfo>, Error> {
        let cursor = self.backlog.table().cursor;
        if self.head.is_none_or(|head| head.offset < cursor) {
            self.head = None;
            match self.records.next(cx, cursor).await? {
                Next::Record(record) => self.head = Some(record.info),
                Next::GapUntil(end) => {
                    self.backlog.skip_to(end);
                    self.resume_at = Some(Instant::now());
                }
                Next::End => {}
            }
        }
        Ok(self.head.inspect(|head| self.backlog.skip_to(head.offset)))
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
        while self.backlog.leasable().len() > 0 {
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
        let leasable = self.backlog.leasable().len() as u64;
        if leasable > 0 {
            let response = DispatchResponse { results: vec![leasable], ..Default::default() };
            self.release_waiters(responses, &response, Self::is_eligible);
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
        while leased.len() < request.max_records as usize {
            let same_key =
                last.filter(|_| request.key_runs).and_then(|it| self.backlog.next_of_key(it));
            let other = self.backlog.leasable().next().filter(|_| leased.len() < share);
            let Some(offset) = same_key.or(other) else { break };
            let record = match self.records.get(cx, offset).await {
                Ok(Some(record)) => record,
                // Compaction has removed the record, which counts as finished.
                Ok(None) => {
                    self.backlog.finish(offset);
                    continue;
                }
                Err(error) if leased.is_empty() => return Err(error),
                Err(_) => break,
            };
            bytes += record.encoded.len();
            let is_suspect = self.backlog.is_suspect(offset);
            if !leased.is_empty() && (bytes > request.max_bytes as usize || is_suspect) {
                break;
            }
            self.backlog.lease(offset, LeaseId::new(request.lease), request.lease_ms, now);
            leased.push(self.leased(record));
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
            response.records.extend(self.records.get(cx, offset).await?.map(|it| self.leased(it)));
        }
        Ok(response)
    }

    fn leased(&self, record: Stored) -> LeasedRecord {
        let entry = &self.backlog.table().entries[&record.info.offset];
        LeasedRecord {
            offset: record.info.offset.0,
            record: record.encoded,
            delivery_count: entry.deliveries,
            failures: entry.failures,
            first_delivery_time_ms: entry.first_delivered.0,
        }
    }

    /// Dead-letters the oldest ready records of a queue that is too long.
    async fn limit_length(&mut self, cx: &Context, now: Timestamp) -> Result<(), Error> {
        let settings = &self.backlog.queue().settings;
        let Some(max) = settings.length_max.filter(|_| settings.overflow == Overflow::DropHead)
        else {
            return Ok(());
        };
        for _ in 0..RECORDS_PER_ROUND_MAX {
            if self.ready(cx) <= max {
                return Ok(());
            }
            if !self.backlog.drop_head(now) {
                let Some(head) = self.peek(cx).await?.filter(|_| self.has_room()) else {
                    return Ok(());
                };
                self.backlog.admit(&head, now);
            }
        }
        self.resume_at = Some(Instant::now());
        Ok(())
    }

    /// Responds to the workers whose wait has ended without a record.
    fn end_waits(&mut self, cx: &Context, responses: &mut Vec<Response>) {
        let (now, seen) = (Instant::now(), self.records.seen_end(cx));
        self.release_waiters(responses, &DispatchResponse::default(), |queue, waiter| {
            let is_certain = queue.resume_at.is_none() && seen >= waiter.end;
            now >= waiter.until + if is_certain { Duration::ZERO } else { OVERTIME_MAX }
        });
    }

    fn release_waiters(
        &mut self,
        responses: &mut Vec<Response>,
        response: &DispatchResponse,
        is_done: impl Fn(&Self, &Waiter) -> bool,
    ) {
        for waiter in std::mem::take(&mut self.waiters) {
            if is_done(self, &waiter) {
                responses.push(self.response(waiter, Body::Ready(Ok(response.clone()))));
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
