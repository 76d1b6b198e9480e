//! One queue in its partition's dispatcher: the operations on it, and its progress.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use prost::Message;
use tidelog_proto::v1::dispatch_request::Operation;
use tidelog_proto::v1::offset_spec::Spec;
use tidelog_proto::v1::{
    DispatchResponse, InspectOperation, OffsetSpec, PeerSettlement, QueuePartition,
};
use tidelog_state::queue::{Backlog, LeaseId, RecordInfo};
use tidelog_types::transaction::Isolation;
use tidelog_types::{Offset, Timestamp};
use tokio::time::Instant;

use super::consumers::Consumers;
use super::dead_letters::DeadLetters;
use super::leasing::Waiter;
use super::records::Records;
use super::{Context, Reply};
use crate::api::position::{find_time, resolve};
use crate::queues::relay::settle::{action_of, outcome_to_proto};
use crate::queues::{Action, Queue, QueueId, SettleOutcome, Start};
use crate::{Error, invalid};

/// The longest sleep before a timer of the wall clock is checked again, in case that clock jumps.
const TIMER_SLEEP_MAX: Duration = Duration::from_secs(10);

#[derive(Debug)]
pub(super) struct ActiveQueue {
    pub(super) backlog: Backlog,
    pub(super) records: Records,
    /// The record at the cursor, once it has been read.
    pub(super) head: Option<RecordInfo>,
    /// The workers that wait for records, in order of arrival.
    pub(super) waiters: VecDeque<Waiter>,
    pub(super) consumers: Consumers,
    pub(super) dead_letters: DeadLetters,
    pub(super) entries_max: usize,
    /// When to run another round, because this one left work undone.
    pub(super) resume_at: Option<Instant>,
}

/// A response that may be sent once its round is committed.
#[derive(Debug)]
pub(super) struct Response {
    pub(super) queue: QueueId,
    pub(super) reply: Reply,
    pub(super) body: Body,
    /// Whether a deposed leader's response could be wrong in a way that matters.
    pub(super) needs_quorum: bool,
}

#[derive(Debug)]
pub(super) enum Body {
    Ready(Result<DispatchResponse, Error>),
    /// A new lease, which is undone if the worker has gone.
    Leased(LeaseId, DispatchResponse),
    Progress,
    /// The offset of each revived record. Retention may delete it before the round is committed.
    Revived(Vec<Option<Offset>>),
}

impl Context {
    /// Starts a queue in this partition.
    pub(super) async fn start(&self, queue: Arc<Queue>) -> Result<Backlog, Error> {
        let view = self.partition.watermarks();
        let is_new_partition = self.partition.group().partition.0 >= queue.initial_partitions;
        let cursor = match queue.start {
            _ if queue.owns_topic || is_new_partition => view.progress.log_start,
            Start::Latest => view.progress.high_watermark,
            Start::Time(time) => {
                let found = find_time(&self.partition, view, time).await?;
                found.map_or(view.progress.high_watermark, |(offset, _)| offset)
            }
            _ => view.progress.log_start,
        };
        Ok(Backlog::start(queue, cursor))
    }
}

impl ActiveQueue {
    pub(super) fn new(backlog: Backlog) -> Self {
        Self {
            records: Records::new(backlog.queue().settings.read_committed),
            consumers: Consumers::new(!backlog.table().has_had_consumer),
            backlog,
            head: None,
            waiters: VecDeque::new(),

            dead_letters: DeadLetters::default(),
            entries_max: 0,
            resume_at: None,
        }
    }

    pub(super) fn set_queue(&mut self, queue: Arc<Queue>) {
        if queue.settings.read_committed != self.backlog.queue().settings.read_committed {
            (self.records, self.head) = (Records::new(queue.settings.read_committed), None);
        }
        self.backlog.set_queue(queue);
    }

    /// Applies an operation to the working copy.
    pub(super) async fn handle(
        &mut self,
        cx: &Context,
        operation: Operation,
        reply: Reply,
        responses: &mut Vec<Response>,
    ) {
        let results = |results| DispatchResponse { results, ..DispatchResponse::default() };
        // Consumers repeat their attachment every few seconds. That must not wake an idle partition.
        let is_heartbeat = matches!(&operation, Operation::Inspect(it) if it.attach != 0);
        let body = match operation {
            Operation::Lease(lease) => {
                return self.request_lease(cx, lease, reply, responses).await;
            }
            Operation::Settle(it) => Body::Ready(Ok(results(
                it.settlements.iter().map(|it| self.settle(cx, it)).collect(),
            ))),
            Operation::Abandon(lease) => {
                self.abandon(cx, LeaseId::new(lease));
                Body::Ready(Ok(DispatchResponse::default()))
            }
            Operation::Inspect(inspect) => match self.inspect(&inspect) {
                Ok(()) => Body::Progress,
                Err(error) => Body::Ready(Err(error)),
            },
            Operation::Purge(end) => {
                let end = Offset(end).min(cx.partition.watermarks().progress.high_watermark);
                Body::Ready(Ok(results(vec![self.backlog.purge(end)])))
            }
            Operation::Seek(spec) => {
                Body::Ready(self.seek(cx, &spec).await.map(|()| results(Vec::new())))
            }
            Operation::Revive(it) => Body::Revived(self.revive(cx, it.offsets).await),
            Operation::AppendUnique(_) => unreachable!("`execute` passes this to the gate"),
        };
        let queue = self.backlog.queue().id;
        responses.push(Response { queue, reply, body, needs_quorum: !is_heartbeat });
    }

    /// Sends a response whose round is committed.
    pub(super) fn respond(&mut self, cx: &Context, response: Response) {
        let progress = || cx.partition.watermarks().progress;
        let result = match response.body {
            Body::Ready(result) => result,
            Body::Leased(lease, leased) => {
                let count = leased.records.len() as u64;
                return match response.reply.send(Ok(leased)) {
                    Ok(()) => cx.core.queues.delivered.add(count),
                    Err(_) => self.abandon(cx, lease),
                };
            }
            Body::Progress => Ok(DispatchResponse {
                progress: self.progress(cx).encode_to_vec().into(),
                end: progress().high_watermark.0,
                ..DispatchResponse::default()
            }),
            Body::Revived(offsets) => {
                let log_start = progress().log_start;
                let is_kept = |offset: &Option<Offset>| offset.is_some_and(|it| it >= log_start);
                let results = offsets.iter().map(|offset| is_kept(offset).into()).collect();
                Ok(DispatchResponse { results, ..DispatchResponse::default() })
            }
        };
        // The caller may have stopped waiting.
        drop(response.reply.send(result));
    }

    pub(super) fn progress(&self, cx: &Context) -> QueuePartition {
        let (table, counts) = (self.backlog.table(), self.backlog.counts());
        let first = table.entries.values().next().map(|entry| entry.timestamp);
        let head = self.head.filter(|head| head.offset >= table.cursor).map(|head| head.timestamp);
        QueuePartition {
            ready: self.ready(cx),
            leased: counts.leased as u64,
            delayed: counts.waiting as u64,
            dying: counts.dying as u64,
            start_offset: table.first_unfinished().to_wire(),
            oldest_time_ms: first.or(head).map(|time| time.0),
            dead_letter_error: self.dead_letters.error.clone(),
            consumers: self.consumers.count() as u32,
        }
    }

    /// The available records, plus the offsets that the cursor has not reached.
    pub(super) fn ready(&self, cx: &Context) -> u64 {
        let end = cx.partition.watermarks().progress.high_watermark;
        self.backlog.counts().available as u64 + end.0.saturating_sub(self.backlog.table().cursor.0)
    }

    /// When the queue needs a round even if nothing else happens.
    pub(super) fn wake_at(&self, cx: &Context) -> Option<Instant> {
        let (now, has_room) = (cx.core.now(), self.has_room());
        let head_expiry = self.head.filter(|_| has_room).and_then(|it| self.backlog.expiry_of(&it));
        let timers =
            [self.backlog.next_timer(), head_expiry.map(|it| Timestamp(it.0.saturating_add(1)))];
        let timer = timers.into_iter().flatten().min().map(|time| {
            let left = Duration::from_millis(time.0.saturating_sub(now.0).max(1).unsigned_abs());
            Instant::now() + left.min(TIMER_SLEEP_MAX)
        });
        let waiter = self.waiters.iter().map(Waiter::wake_at).min();
        let consumers = self.consumers.wake_at();
        [
            self.resume_at,
            timer,
            waiter,
            consumers,
            self.dead_letters.retry_at,
            self.records.idle_at(),
        ]
        .into_iter()
        .flatten()
        .min()
    }

    pub(super) fn has_room(&self) -> bool {
        self.backlog.table().entries.len() < self.entries_max
    }

    fn settle(&mut self, cx: &Context, settlement: &PeerSettlement) -> u64 {
        let (offset, lease) = (Offset(settlement.offset), LeaseId::new(settlement.lease));
        let action = action_of(settlement);
        let outcome = self.backlog.settle(offset, lease, &action, cx.core.now());
        if action == Action::Ack && outcome == SettleOutcome::Applied {
            cx.core.queues.acked.add(1);
        }
        outcome_to_proto(outcome) as u64
    }

    /// Takes back the records of a lease that no worker has received.
    fn abandon(&mut self, cx: &Context, lease: LeaseId) {
        self.waiters.retain(|waiter| waiter.lease() != lease);
        for offset in Vec::from_iter(self.backlog.leased_under(lease)) {
            self.backlog.settle(offset, lease, &Action::Return, cx.core.now());
            self.resume_at = Some(Instant::now());
        }
    }

    fn inspect(&mut self, inspect: &InspectOperation) -> Result<(), Error> {
        if inspect.touch {
            self.consumers.touch();
        }
        self.consumers.detach(inspect.detach);
        if inspect.attach != 0 {
            self.consumers.attach(inspect.attach, inspect.exclusive, self.backlog.queue())?;
            self.backlog.note_consumer();
        }
        Ok(())
    }

    async fn seek(&mut self, cx: &Context, spec: &[u8]) -> Result<(), Error> {
        let spec: Option<Spec> = OffsetSpec::decode(spec).ok().and_then(|spec| spec.spec);
        let spec =
            spec.ok_or_else(|| invalid("the position must be an offset, a time or a bound"))?;
        let view = cx.partition.watermarks();
        self.backlog.seek(resolve(&cx.partition, view, &spec, Isolation::ReadUncommitted).await?);
        self.head = None;
        Ok(())
    }

    async fn revive(&mut self, cx: &Context, offsets: Vec<u64>) -> Vec<Option<Offset>> {
        let mut revived = Vec::new();
        for offset in offsets.into_iter().map(Offset) {
            let record =
                self.records.get(cx, offset).await.ok().flatten().filter(|_| self.has_room());
            if let Some(record) = &record {
                // The dead letter is being redriven, so it was written.
                if self.backlog.dying().any(|dying| dying == offset) {
                    self.backlog.finish(offset);
                }
                self.backlog.revive(&record.info, cx.core.now());
            }
            revived.push(record.map(|_| offset));
        }
        revived
    }
}
