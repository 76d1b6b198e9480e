//! Holds records for a connected client: renews their leases, and batches their settlements.
//!
//! The leases are short. If this broker fails, they end soon and the records are delivered again.
//!
//! An ack frees credit, so a lease usually follows it. While a consumer is about to ask for records,
//! the holder leaves the acks for that request to carry, and both share one quorum write.

use std::collections::BTreeMap;
use std::panic::{RefUnwindSafe, UnwindSafe};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tidelog_core::{Error, limits};
use tidelog_proto::v1::Receipt;
use tidelog_types::queue::{LEASE_MAX, RECORDS_PER_CALL_MAX};
use tidelog_types::sync::MutexExt;
use tokio::sync::{Notify, oneshot};
use tokio::time::{Instant, timeout_at};
use tracing::debug;

use super::Target;
use super::credit::CreditGuard;
use super::settle::settle;
use crate::{Action, SettleOutcome, interrupted};

/// The timeout of one round, so that an unavailable partition cannot delay the renewals in others
/// until their leases end.
const ROUND_TIMEOUT: Duration = Duration::from_secs(4);

/// The longest that an ack waits for a [`Carrier`] to take it. After that, it shares the retries of
/// the carrier's call, for up to [`limits::QUEUE_TIMEOUT`].
const CARRY_WAIT_MAX: Duration = Duration::from_millis(20);

/// The records of one queue that a client has not settled. Clones share them.
#[derive(Clone, Debug)]
pub struct Holder(Arc<Handle>);

/// A record that a client has. If it is dropped without [`Held::settle`], it goes back to its queue.
#[derive(Debug)]
pub struct Held {
    holder: Holder,
    receipt: Receipt,
    credit: Vec<CreditGuard>,
    on_drop: Action,
    reply: Option<Reply>,
}

// `reply` is only ever consumed whole, so a panic cannot leave it in a partial state.
impl UnwindSafe for Held {}
impl RefUnwindSafe for Held {}

type Reply = oneshot::Sender<Result<SettleOutcome, Error>>;

/// Tells the task when the last `Holder` and `Held` are gone.
#[derive(Debug)]
struct Handle(Arc<Shared>);

#[derive(Debug, Default)]
struct Shared {
    state: Mutex<State>,
    changed: Notify,
}

#[derive(Debug, Default)]
struct State {
    /// When each held record arrived.
    held: BTreeMap<(u32, i64, u64), Instant>,
    pending: Vec<Pending>,
    flushes: Vec<oneshot::Sender<()>>,
    is_settling: bool,
    /// The number of [`Carrier`]s, and of the acks that they have taken.
    carriers: usize,
    carried: usize,
    /// Whether `pending` has a settlement that must not wait for a carrier.
    is_urgent: bool,
    is_closed: bool,
    /// Whether leases are renewed beyond [`LEASE_MAX`].
    is_unlimited: bool,
}

#[derive(Debug)]
struct Pending {
    settlement: (Receipt, Action),
    since: Instant,
    reply: Option<Reply>,
    /// A record that goes back keeps its credit until it has, so that it is delivered again before
    /// the records behind it.
    _credit: Vec<CreditGuard>,
}

/// A consumer that will ask for records as soon as it has credit, and can carry acks along. If it is
/// dropped with acks that are not confirmed, the holder sends them.
#[derive(Debug)]
pub(crate) struct Carrier {
    holder: Holder,
    acks: Vec<Pending>,
}

struct Round {
    pending: Vec<Pending>,
    /// The callers that wait for `pending`.
    flushes: Vec<oneshot::Sender<()>>,
    /// Those of `pending`, followed by the renewals.
    settlements: Vec<(Receipt, Action)>,
}

impl Holder {
    pub(crate) fn spawn(queue: Target) -> Self {
        let shared = Arc::new(Shared::default());
        tokio::spawn(run(queue, Arc::clone(&shared)));
        Self(Arc::new(Handle(shared)))
    }

    /// Renews leases for longer than 12 hours. The caller must enforce a timeout of its own.
    #[must_use]
    pub fn without_time_limit(self) -> Self {
        self.0.0.state.locked().is_unlimited = true;
        self
    }

    pub(crate) fn hold(&self, receipt: Receipt, credit: Vec<CreditGuard>) -> Held {
        self.0.0.state.locked().held.insert(key(&receipt), Instant::now());
        Held { holder: self.clone(), receipt, credit, on_drop: Action::Return, reply: None }
    }

    pub(crate) fn carrier(&self) -> Carrier {
        self.0.0.state.locked().carriers += 1;
        Carrier { holder: self.clone(), acks: Vec::new() }
    }

    /// Waits until all settlements so far are committed, or have failed permanently.
    pub fn flush(&self) -> impl Future<Output = ()> + Send + use<> {
        let ((done, flushed), mut state) = (oneshot::channel(), self.0.0.state.locked());
        let is_busy = state.is_settling || state.carried > 0 || !state.pending.is_empty();
        if is_busy && !state.is_closed {
            state.flushes.push(done);
            self.0.0.changed.notify_one();
        }
        // The task signals by dropping the sender.
        async { drop(flushed.await) }
    }
}

impl Carrier {
    /// Takes the waiting acks. Call [`Carrier::confirm`] once they are committed.
    pub(crate) fn take_acks(&mut self) -> Vec<(Receipt, Action)> {
        let mut state = self.holder.0.0.state.locked();
        let count = if state.is_urgent { 0 } else { state.pending.len().min(RECORDS_PER_CALL_MAX) };
        self.acks.extend(state.pending.drain(..count));
        state.carried += count;
        self.acks.iter().map(|ack| ack.settlement.clone()).collect()
    }

    pub(crate) fn confirm(&mut self) {
        let shared = &self.holder.0.0;
        let mut state = shared.state.locked();
        state.carried -= std::mem::take(&mut self.acks).len();
        if !state.flushes.is_empty() {
            shared.changed.notify_one();
        }
    }
}

impl Drop for Carrier {
    fn drop(&mut self) {
        let shared = &self.holder.0.0;
        let mut state = shared.state.locked();
        state.carriers -= 1;
        state.carried -= self.acks.len();
        state.pending.splice(..0, self.acks.drain(..));
        if !state.pending.is_empty() {
            shared.changed.notify_one();
        }
    }
}

impl Held {
    /// Identifies the record and its lease.
    #[must_use]
    pub const fn receipt(&self) -> Receipt {
        self.receipt
    }

    /// Notes that the client gets the record. From now on, dropping it counts as a failure.
    pub fn mark_delivered(&mut self) {
        self.on_drop = Action::Retry { delay_ms: Some(0), error: "the worker disconnected".into() };
    }

    /// Settles the record in the background.
    pub fn settle(mut self, action: Action) {
        if action == Action::Ack {
            self.credit.clear();
        }
        self.on_drop = action;
    }

    /// Like [`Held::settle`]. The future resolves once the settlement is committed or has failed.
    pub fn settle_with_outcome(
        mut self,
        action: Action,
    ) -> impl Future<Output = Result<SettleOutcome, Error>> + Send + use<> {
        let (reply, outcome) = oneshot::channel();
        self.reply = Some(reply);
        self.settle(action);
        async { outcome.await.unwrap_or_else(|_| Err(interrupted())) }
    }
}

impl Drop for Held {
    fn drop(&mut self) {
        let (shared, action) =
            (&self.holder.0.0, std::mem::replace(&mut self.on_drop, Action::Return));
        let _credit = std::mem::take(&mut self.credit);
        let mut state = shared.state.locked();
        state.held.remove(&key(&self.receipt));
        state.is_urgent |= action != Action::Ack || self.reply.is_some();
        let (settlement, reply) = ((self.receipt, action), self.reply.take());
        state.pending.push(Pending { settlement, since: Instant::now(), reply, _credit });
        shared.changed.notify_one();
    }
}

impl Drop for Handle {
    fn drop(&mut self) {
        self.0.state.locked().is_closed = true;
        self.0.changed.notify_one();
    }
}

const fn key(receipt: &Receipt) -> (u32, i64, u64) {
    (receipt.partition, receipt.offset, receipt.lease_id)
}

async fn run(queue: Target, shared: Arc<Shared>) {
    let mut renew_at = Instant::now() + limits::HELD_RENEWAL;
    let mut carry_until = None;
    loop {
        let wake_at = carry_until.unwrap_or(renew_at).min(renew_at);
        drop(timeout_at(wake_at, shared.changed.notified()).await);
        let renews = Instant::now() >= renew_at;
        carry_until = shared.state.locked().carry_until().filter(|_| !renews);
        if carry_until.is_some() {
            continue;
        } else if renews {
            renew_at = Instant::now() + limits::HELD_RENEWAL;
        }
        let Round { pending, flushes, settlements } = shared.state.locked().begin_round(renews);
        let results = settle(&queue, &settlements, Instant::now() + ROUND_TIMEOUT).await;
        let mut state = shared.state.locked();
        let mut retried = Vec::new();
        for (pending, result) in pending.into_iter().zip(&results) {
            match result {
                Err(error)
                    if error.retriable
                        && pending.since.elapsed() < limits::QUEUE_TIMEOUT
                        && !queue.core.is_stopping() =>
                {
                    retried.push(pending);
                    continue;
                }
                Err(err) => debug!(queue = %queue.queue.name, %err, "cannot settle a record"),
                Ok(_) => {}
            }
            if let Some(reply) = pending.reply {
                drop(reply.send(result.clone()));
            }
        }
        for ((receipt, _), result) in settlements.iter().zip(&results) {
            if result.as_ref().is_ok_and(|outcome| *outcome != SettleOutcome::Applied) {
                state.held.remove(&key(receipt));
            }
        }
        state.is_settling = false;
        if !retried.is_empty() {
            state.is_urgent = true;
            state.pending.splice(..0, retried);
            state.flushes.extend(flushes);
            shared.changed.notify_one();
        } else if state.is_closed && state.pending.is_empty() {
            return state.flushes.clear();
        }
    }
}

impl State {
    /// Until when the pending settlements are left for a carrier, unless they are due now.
    fn carry_until(&self) -> Option<Instant> {
        let until = self.pending.first()?.since + CARRY_WAIT_MAX;
        let may_wait = self.carriers > 0 && !self.is_urgent && self.flushes.is_empty();
        (may_wait && Instant::now() < until).then_some(until)
    }

    fn begin_round(&mut self, renews: bool) -> Round {
        let pending = std::mem::take(&mut self.pending);
        (self.is_settling, self.is_urgent) = (!pending.is_empty(), false);
        let mut settlements: Vec<_> = pending.iter().map(|it| it.settlement.clone()).collect();
        if renews {
            self.held.retain(|_, since| self.is_unlimited || since.elapsed() < LEASE_MAX);
            let lease_ms = limits::HELD_LEASE.as_millis() as u64;
            settlements.extend(self.held.keys().map(|&(partition, offset, lease_id)| {
                (Receipt { partition, offset, lease_id }, Action::Renew { lease_ms })
            }));
        }
        let flushes = if self.carried == 0 { std::mem::take(&mut self.flushes) } else { vec![] };
        Round { pending, flushes, settlements }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[test]
    fn the_holder_sends_the_acks_of_a_consumer_that_is_cancelled_while_it_carries_them() {
        let shared = Arc::new(Shared::default());
        let holder = Holder(Arc::new(Handle(Arc::clone(&shared))));
        let receipt = Receipt { partition: 0, offset: 7, lease_id: 1 };
        let mut carrier = holder.carrier();
        holder.hold(receipt, Vec::new()).settle(Action::Ack);
        assert_eq!(carrier.take_acks(), [(receipt, Action::Ack)]);

        let mut flushed = Box::pin(holder.flush());
        drop(shared.state.locked().begin_round(false));
        assert!((&mut flushed).now_or_never().is_none(), "the ack is not committed yet");

        drop(carrier);
        assert_eq!(shared.state.locked().carry_until(), None);
        let round = shared.state.locked().begin_round(false);
        assert_eq!(round.settlements, [(receipt, Action::Ack)]);
        drop(round);
        assert!(flushed.now_or_never().is_some());
    }
}
