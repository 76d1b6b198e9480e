//! One queue in its partition's dispatcher, and the operations on it.
//!
//! | Module | Job |
//! |---|---|
//! | `cursor` | reads ahead, and applies TTLs |
//! | `lanes` | does that for a queue with priorities or a byte limit |
//! | `length` | applies the length limits |
//! | `leasing` | hands records to the waiting workers |
//! | `tally` | counts the records that the queue has not reached |
//! | `progress` | reports the counts |
//! | `position` | starts, seeks, purges, exports and restores a queue |
//! | `dying` | hands dying records to `dead_letters`, sets aside those that fail, and revives them |

mod cursor;
mod dying;
mod idle;
mod lanes;
mod leasing;
mod length;
mod position;
pub(crate) mod progress;
mod tally;

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use prost::Message;
use tidelog_core::Error;
use tidelog_core::features::Internals;
use tidelog_proto::v1::dispatch_request::Operation;
use tidelog_proto::v1::{DispatchResponse, InspectOperation, PeerSettlement};
use tidelog_state::queue::{Backlog, Boundary, LeaseId, RecordInfo};
use tidelog_types::queue::DropReason;
use tidelog_types::{Offset, Timestamp};
use tokio::time::Instant;

use super::consumers::Consumers;
use super::records::Records;
use super::stored::Stored;
use super::{Context, Reply, boundary};
use crate::leader::active::dying::Dying;
use crate::leader::active::leasing::Waiter;
use crate::leader::active::progress::Reported;
use crate::leader::active::tally::Tally;
use crate::relay::settle::{action_of, outcome_to_proto};
use crate::{Action, Queue, QueueId, QueueRuntime, SettleOutcome};

/// The longest sleep before a timer of the wall clock is checked again, in case that clock jumps.
const TIMER_SLEEP_MAX: Duration = Duration::from_secs(10);

#[derive(Debug)]
pub(super) struct ActiveQueue {
    /// Whether the topic is a mirror, or the queue a placeholder. It then delivers, expires and drops nothing.
    pub(super) is_standby: bool,
    pub(super) backlog: Backlog,
    pub(super) records: Records,
    /// The record at the cursor, once it has been read.
    pub(super) head: Option<Head>,
    pub(super) tally: Tally,
    /// Whether a client has asked for the counts in this round.
    pub(super) is_inspected: bool,
    /// The workers that wait for records, in order of arrival.
    pub(super) waiters: VecDeque<Waiter>,
    /// The workers that have arrived since the last round.
    pub(super) newcomers: Vec<Waiter>,
    /// Whether the last round had no record for a worker that could have taken one.
    pub(super) is_drained: bool,
    pub(super) consumers: Consumers,
    pub(super) dying: Dying,
    pub(super) reported: Reported,
    pub(super) entries_max: usize,
    /// When to run another round, because this one left work undone.
    pub(super) resume_at: Option<Instant>,
    /// Since when the lanes have lacked records that are in the log.
    pub(super) sorting_since: Option<Instant>,
}

/// What a queue keeps of the record at its cursor.
#[derive(Clone, Copy, Debug)]
pub(super) struct Head {
    pub(super) info: RecordInfo,
    pub(super) bytes: usize,
    pub(super) is_misplaced: bool,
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

impl ActiveQueue {
    pub(super) fn new(backlog: Backlog) -> Self {
        Self {
            records: Records::new(&backlog),
            consumers: Consumers::new(!backlog.table().has_had_consumer),
            reported: Reported::new(&backlog.table().history),
            backlog,
            head: None,
            tally: Tally::default(),
            is_standby: false,
            is_inspected: false,
            waiters: VecDeque::new(),
            newcomers: Vec::new(),
            is_drained: false,
            dying: Dying::default(),
            entries_max: 0,
            resume_at: None,
            sorting_since: None,
        }
    }

    pub(super) fn set_queue(&mut self, queue: Arc<Queue>) {
        let was_read_committed = self.backlog.queue().settings.read_committed;
        self.backlog.set_queue(queue);
        if self.backlog.queue().settings.read_committed != was_read_committed {
            self.forget_unread();
        }
    }

    /// Drops what is known about the records above the cursor, because it may no longer hold.
    pub(super) fn forget_unread(&mut self) {
        self.records = Records::new(&self.backlog);
        self.head = None;
        self.tally = Tally::default();
    }

    /// Whether a record above the cursor belongs to the queue, and not to what it has skipped.
    pub(super) fn includes(&self, record: &Stored) -> bool {
        self.backlog.table().history.start.precedes(record.info.offset, record.transaction)
    }

    /// Whether a record below the cursor is unfinished, but has no entry yet.
    pub(super) fn is_in_lane(&self, record: &Stored) -> bool {
        self.backlog.is_in_lane(&record.info) && self.includes(record)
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
        let done = |result: Result<(), Error>| Body::Ready(result.map(|()| results(Vec::new())));
        // Consumers repeat their attachment every few seconds. That must not wake an idle partition.
        let is_heartbeat = matches!(&operation, Operation::Inspect(inspect) if inspect.attach != 0);
        if matches!(operation, Operation::Purge(_) | Operation::PurgeBefore(_) | Operation::Seek(_))
            && let Err(refusal) = cx.cluster.machine().refuse_mirror(self.backlog.queue().topic)
        {
            return drop(reply.send(Err(tidelog_core::cluster::rejected(refusal))));
        }

        let body = match operation {
            Operation::Lease(lease) => {
                return self.request_lease(cx, lease, reply, responses).await;
            }
            Operation::Settle(settle) => {
                let mut outcomes = Vec::with_capacity(settle.settlements.len());
                for settlement in &settle.settlements {
                    outcomes.push(self.settle(cx, settlement).await);
                }
                Body::Ready(Ok(results(outcomes)))
            }
            Operation::Abandon(lease) => {
                self.abandon(cx, LeaseId::new(lease));
                done(Ok(()))
            }
            Operation::Inspect(inspect) => match self.inspect(&inspect) {
                Ok(()) => Body::Progress,
                Err(error) => Body::Ready(Err(error)),
            },
            Operation::Purge(end) => {
                let open = cx.end_boundary(self.backlog.queue()).open;
                Body::Ready(Ok(results(vec![self.purge(cx, Boundary::new(Offset(end), open))])))
            }
            Operation::PurgeBefore(end) => {
                Body::Ready(Ok(results(vec![self.purge(cx, boundary::from_wire(&end))])))
            }
            Operation::Seek(spec) => done(self.seek(cx, &spec).await),
            Operation::Revive(revive) => match self.revive(cx, &revive).await {
                Ok(offsets) => Body::Revived(offsets),
                Err(error) => Body::Ready(Err(error)),
            },
            Operation::Export(_) => {
                Body::Ready(self.checkpoint(cx).await.map(|checkpoint| DispatchResponse {
                    progress: checkpoint.encode_to_vec().into(),
                    ..results(Vec::new())
                }))
            }
            Operation::Restore(checkpoint) => done(self.restore(cx, &checkpoint).await),
            Operation::AppendUnique(_) => unreachable!("`execute` passes this to the gate"),
        };

        let queue = self.backlog.queue().id;
        responses.push(Response { queue, reply, body, needs_quorum: !is_heartbeat });
    }

    /// Sends a response whose round is committed.
    pub(super) fn respond(&mut self, cx: &Context, response: Response) {
        let result = match response.body {
            Body::Ready(result) => result,
            Body::Leased(lease, leased) => {
                let count = leased.records.len() as u64;
                return match response.reply.send(Ok(leased)) {
                    Ok(()) => {
                        self.reported.delivered += count;
                        cx.core.runtime::<QueueRuntime>().delivered.add(count)
                    }
                    Err(_) => self.abandon(cx, lease),
                };
            }
            Body::Progress => {
                let end = cx.end_boundary(self.backlog.queue());
                Ok(DispatchResponse {
                    progress: self.progress(cx).encode_to_vec().into(),
                    end: end.end.0,
                    boundary: Some(boundary::to_wire(&end)),
                    is_being_deleted: self.consumers.is_deleting(),
                    ..DispatchResponse::default()
                })
            }
            Body::Revived(offsets) => {
                let log_start = cx.partition.watermarks().progress.log_start;
                self.confirm_revivals(log_start);
                let is_kept = |offset: &Option<Offset>| *offset >= Some(log_start);
                let results = offsets.iter().map(|offset| is_kept(offset).into()).collect();
                Ok(DispatchResponse { results, ..DispatchResponse::default() })
            }
        };
        // The caller may have stopped waiting.
        drop(response.reply.send(result));
    }

    /// When the queue needs a round even if nothing else happens.
    pub(super) fn wake_at(&self, cx: &Context) -> Option<Instant> {
        let now = cx.core.now();
        let head = self.head.filter(|_| self.has_room_at_cursor());
        let head_expiry = head.and_then(|head| self.backlog.expiry_of(&head.info));
        let timers = [
            self.backlog.next_timer(),
            head_expiry.map(|expiry| Timestamp(expiry.0.saturating_add(1))),
        ];
        let timer = timers.into_iter().flatten().min().map(|time| {
            let left = Duration::from_millis(time.0.saturating_sub(now.0).max(1).unsigned_abs());
            Instant::now() + left.min(TIMER_SLEEP_MAX)
        });
        let waiter = self.waiters.iter().map(Waiter::wake_at).min();
        let consumers = self.consumers.wake_at();
        if self.is_standby {
            return waiter.into_iter().chain(consumers).min();
        }
        let (dying, sorting) = (self.dying.wake_at(), self.sorting_wait_end());
        [self.resume_at, timer, waiter, consumers, dying, sorting, self.records.idle_at()]
            .into_iter()
            .flatten()
            .min()
    }

    pub(super) fn has_room(&self) -> bool {
        self.backlog.table().entries.len() < self.entries_max
    }

    async fn settle(&mut self, cx: &Context, settlement: &PeerSettlement) -> u64 {
        let (offset, lease) = (Offset(settlement.offset), LeaseId::new(settlement.lease));
        let action = action_of(settlement);
        let mut outcome = self.backlog.settle(offset, lease, &action, cx.core.now());
        if outcome == SettleOutcome::Finished && self.may_be_in_lane(cx, offset).await {
            outcome = SettleOutcome::LeaseLost;
        }
        if action == Action::Ack && outcome == SettleOutcome::Applied {
            cx.core.runtime::<QueueRuntime>().acked.add(1);
            self.reported.acked += 1;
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
            self.consumers.declare();
        }
        self.is_inspected |= inspect.attach == 0 && inspect.detach == 0;
        self.backlog.count_drops(DropReason::Refused, inspect.refused.into());
        self.backlog.count_drops(DropReason::Duplicate, inspect.duplicates.into());
        self.consumers.detach(inspect.detach);
        // The response tells the consumer that the queue is being deleted.
        if inspect.attach != 0 && !self.consumers.is_deleting() {
            self.consumers.attach(inspect.attach, inspect.exclusive, self.backlog.queue())?;
            self.backlog.note_consumer();
        }
        Ok(())
    }
}
