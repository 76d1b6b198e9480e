//! One channel of a connection. `publish`, `consume` and `topology` hold its three groups of methods.
//! `routed` finds the queues of a message, and `transaction` delays publishes and acks until a commit.

mod consume;
mod publish;
mod routed;
mod topology;
mod transaction;

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::stream::{FuturesUnordered, StreamExt};
use tidelog_amqp_wire::{Method, Payload, ReplyCode};
use tidelog_listener::{Budget, Core};
use tidelog_queues::{
    Access, Action, ConsumerEvent, QualifiedName, QueueAccess, QueueHandle, Queues,
};
use tokio::sync::mpsc;
use tokio::time::Instant;

use self::consume::Consuming;
pub(crate) use self::consume::channel_of_consumer;
pub(crate) use self::publish::Published;
use self::publish::Publishing;
use self::routed::Address;
use self::transaction::Transaction;
use crate::fault::Fault;
use crate::handshake::Opened;
use crate::transaction_memory::{TransactionBudgets, TransactionMemory};
pub(crate) use crate::transport::ACK_TIMEOUT;
use crate::transport::Outbox;

/// The pseudo-queue of RabbitMQ's direct reply-to.
const REPLY_TO: &str = "amq.rabbitmq.reply-to";

/// What the channels of a connection share.
pub(crate) struct Context {
    pub(crate) core: Arc<Core>,
    pub(crate) queues: Queues,
    pub(crate) outbox: Arc<Outbox>,
    /// The pending publishes and commits, and the results that their channels have not seen yet.
    pub(crate) publishes: FuturesUnordered<BoxFuture<'static, Published>>,
    pub(crate) published: Vec<Published>,
    /// The memory that is charged to this connection.
    pub(crate) memory: Arc<tidelog_listener::ClientMemory>,
    /// The part of the broker's receive budget that this connection may hold.
    receive_share: Arc<Budget>,
    transaction_budgets: TransactionBudgets,
    /// Any name in the virtual host.
    scope: QualifiedName,
    events: mpsc::Sender<ConsumerEvent>,
    frame_bytes_max: usize,
    accepts_cancel: bool,
    resizes_consumers: bool,
    consumers_started: u64,
    /// When an unroutable message last made the broker refresh its bindings.
    refreshed_at: Option<Instant>,
}

pub(crate) struct Channel {
    number: u16,
    publishing: Publishing,
    consuming: Consuming,
    /// The open transaction, from `tx.select` on.
    transaction: Option<Transaction>,
    is_committing: bool,
    /// The queue that an empty name stands for.
    last_declared: String,
}

impl Context {
    pub(crate) fn new(
        core: &Arc<Core>,
        opened: &Opened,
        outbox: &Arc<Outbox>,
        transaction_memory: &TransactionMemory,
        events: mpsc::Sender<ConsumerEvent>,
    ) -> Self {
        Self {
            core: Arc::clone(core),
            queues: opened.session.queues_of_connection(),
            outbox: Arc::clone(outbox),
            publishes: FuturesUnordered::new(),
            published: Vec::new(),
            memory: Arc::clone(opened.session.client_memory()),
            receive_share: Budget::new(core.config().limits.receive_bytes.0 as usize / 2),
            transaction_budgets: transaction_memory.budgets_of(&opened.session.caller().principal),
            scope: QualifiedName::new(&opened.namespace, ""),
            events,
            frame_bytes_max: opened.frame_bytes_max,
            accepts_cancel: opened.accepts_cancel,
            resizes_consumers: opened.resizes_consumers,
            consumers_started: 0,
            refreshed_at: None,
        }
    }

    /// `listener.amqp.consumer_timeout`, or its default. Zero means no limit.
    fn consumer_timeout(&self) -> Duration {
        self.core.config().amqp.consumer_timeout.map_or(ACK_TIMEOUT, |timeout| timeout.0)
    }

    pub(crate) async fn finish_publishes(&mut self) {
        while let Some(published) = self.publishes.next().await {
            self.published.push(published);
        }
    }

    /// Removes the results of one channel.
    pub(crate) fn take_published(&mut self, channel: u16) -> Vec<Published> {
        let (own, others) = self.published.drain(..).partition(|result| result.channel == channel);
        self.published = others;
        own
    }

    fn name(&self, name: &str) -> QualifiedName {
        self.scope.sibling(name)
    }
}

impl Channel {
    pub(crate) fn new(number: u16) -> Self {
        Self {
            number,
            publishing: Publishing::default(),
            consuming: Consuming::default(),
            transaction: None,
            is_committing: false,
            last_declared: String::new(),
        }
    }

    pub(crate) async fn handle(&mut self, cx: &mut Context, payload: Payload) -> Result<(), Fault> {
        if self.is_committing {
            self.await_commit(cx).await?;
        }
        let (cause, handled) = match payload {
            Payload::Method(method) if !self.publishing.expects_content() => {
                let cause = method.ids();
                let response = self.call(cx, method).await;
                (cause, response.map(|it| it.iter().for_each(|it| cx.outbox.push(self.number, it))))
            }
            content => (publish::BASIC_PUBLISH, self.receive_content(cx, content).await),
        };
        handled.map_err(|fault| Fault { cause, ..fault })
    }

    /// Fails if the client has taken too long to send, commit or ack a message. `waited` is the time
    /// since the last check for which the broker was ready to read.
    pub(crate) fn check_timeouts(&mut self, waited: Duration) -> Result<(), Fault> {
        self.publishing.check_timeout(waited)?;
        self.transaction.iter().try_for_each(Transaction::check_timeout)?;
        self.consuming.check_timeout()
    }

    /// Cancels the consumers, drops the open transaction, and requeues the unacked messages.
    pub(crate) async fn close(self) {
        self.consuming.close().await;
    }

    /// Runs a method, and returns its response.
    async fn call(&mut self, cx: &mut Context, method: Method) -> Result<Option<Method>, Fault> {
        let requeue_or_reject = |requeue: bool, action: Action| match requeue {
            true => action,
            false => Action::Reject { error: "an AMQP consumer rejected the message".to_owned() },
        };
        match method {
            Method::BasicPublish { immediate: true, .. } => {
                Err(Fault::not_implemented("the immediate flag"))
            }
            Method::BasicPublish { exchange, routing_key, mandatory, .. } => {
                cx.queues.authorize_publish(&cx.name(&exchange), &routing_key)?;
                self.publishing.begin(Address { exchange, routing_key, is_mandatory: mandatory });
                Ok(None)
            }
            Method::BasicAck { delivery_tag, multiple } => {
                self.settle(delivery_tag, multiple, &Action::Ack)
            }
            // As in RabbitMQ 4.3, only `reject` counts against a delivery limit.
            Method::BasicNack { delivery_tag, multiple, requeue } => {
                let action = requeue_or_reject(requeue, Action::Release { delay_ms: 0 });
                self.settle(delivery_tag, multiple, &action)
            }
            Method::BasicReject { delivery_tag, requeue } => {
                let retry = Action::Retry {
                    delay_ms: Some(0),
                    error: "an AMQP consumer requeued the message".to_owned(),
                };
                self.settle(delivery_tag, false, &requeue_or_reject(requeue, retry))
            }
            Method::BasicRecover { requeue: true } => {
                self.recover();
                Ok(Some(Method::BasicRecoverOk {}))
            }
            Method::BasicRecoverAsync { requeue: true } => {
                self.recover();
                Ok(None)
            }
            Method::BasicRecover { .. } | Method::BasicRecoverAsync { .. } => {
                Err(Fault::not_implemented("basic.recover without requeue"))
            }
            Method::BasicQos { prefetch_size: 0, prefetch_count, global } => {
                self.consuming.set_prefetch(cx, prefetch_count, global);
                Ok(Some(Method::BasicQosOk {}))
            }
            Method::BasicQos { .. } => {
                Err(Fault::not_implemented("a prefetch size: use a prefetch count"))
            }
            Method::BasicConsume {
                queue,
                consumer_tag,
                no_ack,
                exclusive,
                no_wait,
                arguments,
                ..
            } => {
                crate::arguments::check_consumer(&arguments)?;
                let consumer_tag =
                    Box::pin(self.consume(cx, &queue, consumer_tag, no_ack, exclusive)).await?;
                Ok((!no_wait).then_some(Method::BasicConsumeOk { consumer_tag }))
            }
            Method::BasicCancel { consumer_tag, no_wait } => {
                self.consuming.cancel(&consumer_tag).await;
                Ok((!no_wait).then_some(Method::BasicCancelOk { consumer_tag }))
            }
            Method::BasicCancelOk { .. } | Method::ChannelFlowOk { .. } => Ok(None),
            Method::BasicGet { queue, no_ack, .. } => Box::pin(self.get(cx, &queue, no_ack)).await,
            Method::ConfirmSelect { .. } if self.transaction.is_some() => {
                Err(Fault::precondition("a transactional channel cannot use confirms"))
            }
            Method::ConfirmSelect { no_wait } => {
                self.publishing.select_confirms();
                Ok((!no_wait).then_some(Method::ConfirmSelectOk {}))
            }
            Method::ChannelFlow { active: true } => {
                Ok(Some(Method::ChannelFlowOk { active: true }))
            }
            Method::ChannelFlow { .. } => {
                Err(Fault::not_implemented("channel.flow: use basic.qos"))
            }
            Method::AccessRequest { .. } => Ok(Some(Method::AccessRequestOk { ticket: 1 })),
            Method::TxSelect {} => self.select_transactions(),
            Method::TxCommit {} => self.commit(cx),
            Method::TxRollback {} => self.roll_back(),
            Method::ChannelOpen { .. } => {
                Err(Fault::new(ReplyCode::ChannelError, "the channel is already open"))
            }
            method => Box::pin(self.change_topology(cx, method)).await,
        }
    }

    /// Waits until the client's earlier publishes and acks have taken effect.
    async fn catch_up(&mut self, cx: &mut Context) {
        let settled = self.consuming.flush();
        cx.finish_publishes().await;
        settled.await;
    }

    fn queue_name(&self, cx: &Context, name: &str) -> Result<QualifiedName, Fault> {
        match (name, &*self.last_declared) {
            ("", "") => {
                Err(Fault::new(ReplyCode::NotFound, "the channel has not declared a queue"))
            }
            ("", last) => Ok(cx.name(last)),
            _ => Ok(cx.name(name)),
        }
    }

    async fn open(
        &mut self,
        cx: &mut Context,
        name: &str,
        access: Access,
    ) -> Result<QueueHandle, Fault> {
        let name = self.queue_name(cx, name)?;
        Ok(cx.queues.open(&name, access).await?)
    }
}
