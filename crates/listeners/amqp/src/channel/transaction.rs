//! Holds a channel's publishes and settlements until `tx.commit`.
//!
//! As in RabbitMQ, a message is routed when it is published, and a commit that fails may have
//! taken effect in part. The broker writes the messages first and the settlements after them, so
//! such a commit can repeat a message, but never acks an input whose output is lost.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::{FutureExt, join_all};
use tidelog_amqp_wire::Method;
use tidelog_listener::{Error, Reservation};
use tidelog_queues::{Action, Held, SettleOutcome};
use tidelog_types::ErrorCode;
use tokio::time::Instant;

use super::publish::{Outcome, Published, SHARE_EXCEEDED, grow_share};
use super::routed::Routed;
use super::{Channel, Context};
use crate::fault::Fault;

const TX_COMMIT: (u16, u16) = (90, 20);

const BROKER_EXCEEDED: &str = "the broker's uncommitted messages exceed limits.receive_bytes";
const USER_EXCEEDED: &str = "the user's uncommitted messages exceed half of limits.receive_bytes";

/// What a transactional channel has done since its last commit or rollback.
#[derive(Debug, Default)]
pub(super) struct Transaction {
    messages: Vec<Routed>,
    /// The messages' bytes in the budgets of their connection, their user and the broker.
    memory: Vec<Reservation>,
    /// When the first message arrived, and how long the client may take to commit it.
    timer: Option<(Instant, Duration)>,
    /// By delivery tag. The deliveries stay unacked meanwhile, so they keep their leases and credit.
    settlements: BTreeMap<u64, Action>,
    /// All deliveries below this tag are settled, so a `multiple` flag need not visit them again.
    settled_below: u64,
}

impl Transaction {
    /// Holds a message. `of_connection` has its bytes on the wire.
    pub(super) async fn add_message(
        &mut self,
        cx: &mut Context,
        message: Routed,
        mut of_connection: Reservation,
    ) -> Result<(), Fault> {
        message.check()?;
        let overhead_bytes = message.overhead_bytes();
        let bytes = message.content_bytes() + overhead_bytes;
        let mut of_broker = cx.transaction_budgets.of_broker.empty(cx.memory.account());
        let mut of_user = cx.transaction_budgets.of_user.empty();
        grow_share(cx, &mut of_connection, overhead_bytes, SHARE_EXCEEDED).await?;
        grow_share(cx, &mut of_broker, bytes, BROKER_EXCEEDED).await?;
        grow_share(cx, &mut of_user, bytes, USER_EXCEEDED).await?;
        self.messages.push(message);
        self.memory.extend([of_connection, of_broker, of_user]);
        let timeout = cx.consumer_timeout();
        self.timer.get_or_insert_with(|| (Instant::now(), timeout));
        Ok(())
    }

    /// An abandoned transaction would hold its memory for as long as its connection lasts.
    pub(super) fn check_timeout(&self) -> Result<(), Fault> {
        match self.timer {
            Some((since, timeout)) if !timeout.is_zero() && since.elapsed() > timeout => {
                Err(Fault::precondition(format!(
                    "the transaction timed out: it was not committed within {} ms. Raise \
                     listener.amqp.consumer_timeout",
                    timeout.as_millis()
                )))
            }
            _ => Ok(()),
        }
    }

    fn is_settled(&self, tag: u64) -> bool {
        self.settlements.contains_key(&tag)
    }
}

impl Channel {
    pub(super) fn select_transactions(&mut self) -> Result<Option<Method>, Fault> {
        if self.publishing.has_confirms() {
            return Err(Fault::precondition("a channel with confirms cannot use transactions"));
        }
        self.transaction.get_or_insert_default();
        Ok(Some(Method::TxSelectOk {}))
    }

    /// Settles one delivery, or with `multiple` all up to it. Tag 0 then stands for all.
    pub(super) fn settle(
        &mut self,
        tag: u64,
        multiple: bool,
        action: &Action,
    ) -> Result<Option<Method>, Fault> {
        let Some(transaction) = &mut self.transaction else {
            return self.consuming.settle(tag, multiple, action);
        };
        if transaction.is_settled(tag) {
            return Err(Fault::precondition(format!("unknown delivery tag {tag}")));
        }
        let (first, last) = self.consuming.tags(tag, multiple)?.into_inner();
        let tags = first.max(transaction.settled_below.min(last))..=last;
        for tag in self.consuming.unacked_in(tags) {
            transaction.settlements.entry(tag).or_insert_with(|| action.clone());
            if multiple {
                transaction.settled_below = tag + 1;
            }
        }
        Ok(None)
    }

    /// Requeues the deliveries that the client has not settled. A transaction does not delay this.
    pub(super) fn recover(&mut self) {
        let mut tags = Vec::from_iter(self.consuming.unacked_in(0..=u64::MAX));
        if let Some(transaction) = &self.transaction {
            tags.retain(|tag| !transaction.is_settled(*tag));
        }
        for held in tags.into_iter().filter_map(|tag| self.consuming.take_unacked(tag)) {
            held.settle(Action::Release { delay_ms: 0 });
        }
    }

    /// Starts to commit. The connection serves its other channels until the result arrives.
    pub(super) fn commit(&mut self, cx: &mut Context) -> Result<Option<Method>, Fault> {
        let Transaction { messages, memory, settlements, .. } = self.end_transaction()?;
        // A permission may have been revoked since the publish or the ack. Then write nothing at all.
        messages.iter().try_for_each(Routed::check)?;
        self.consuming.authorize(settlements.keys().copied())?;
        for message in &messages {
            message.return_if_unroutable(cx, self.number);
        }
        let take = |(tag, action)| Some((tag, self.consuming.take_unacked(tag)?, action));
        let settlements = settlements.into_iter().filter_map(take).collect();
        let channel = self.number;
        let committed = finish_commit(messages, settlements).map(move |result| {
            drop(memory);
            let result = result.map_err(|fault| {
                let text = format!("the transaction may be committed in part: {}", fault.text);
                Fault { text, cause: TX_COMMIT, ..fault }
            });
            Published { channel, outcome: Outcome::Commit(result) }
        });
        cx.publishes.push(committed.boxed());
        self.is_committing = true;
        Ok(None)
    }

    /// Waits for a commit, so that its response precedes that of the client's next method.
    pub(super) async fn await_commit(&mut self, cx: &mut Context) -> Result<(), Fault> {
        cx.finish_publishes().await;
        let results = cx.take_published(self.number);
        self.confirm(cx, results)
    }

    /// As in RabbitMQ, the deliveries that the transaction has settled are unacked again, and are
    /// not requeued.
    pub(super) fn roll_back(&mut self) -> Result<Option<Method>, Fault> {
        self.end_transaction().map(|_| Some(Method::TxRollbackOk {}))
    }

    fn end_transaction(&mut self) -> Result<Transaction, Fault> {
        let missing = || Fault::precondition("the channel is not transactional: call tx.select");
        self.transaction.as_mut().map(std::mem::take).ok_or_else(missing)
    }
}

/// If a message cannot be written, this drops the deliveries, which requeues them.
async fn finish_commit(
    messages: Vec<Routed>,
    settlements: Vec<(u64, Held, Action)>,
) -> Result<(), Fault> {
    let mut sends = Vec::new();
    for message in messages {
        sends.extend(message.send().await?);
    }
    join_all(sends).await.into_iter().collect::<Result<(), Error>>()?;
    let settle = |(tag, held, action): (u64, Held, Action)| {
        (tag, action == Action::Ack, held.settle_with_outcome(action))
    };
    // Start all settlements before waiting for one, so that they share their Raft entries.
    for (tag, is_ack, outcome) in Vec::from_iter(settlements.into_iter().map(settle)) {
        match outcome.await {
            // Only an ack can tell a lost lease from an earlier attempt that has succeeded.
            Ok(SettleOutcome::LeaseLost) if is_ack => {
                let text = format!("delivery {tag} has lost its lease, and is delivered again");
                return Err(Fault::precondition(text));
            }
            // The delivery's queue may have been deleted.
            Err(error) if error.error_code() != Ok(ErrorCode::ResourceNotFound) => {
                return Err(error.into());
            }
            _ => {}
        }
    }
    Ok(())
}
