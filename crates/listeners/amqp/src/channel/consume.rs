//! Delivers messages to a channel's consumers, and tracks them until they are acked.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::time::Duration;

use futures_util::future::join_all;
use tidelog_amqp_wire::{Method, ReplyCode};
use tidelog_proto::v1::QueueDelivery;
use tidelog_queues::{
    Access, Action, Consumer, ConsumerEvent, ConsumerOptions, Credit, Held, Holder, NewQueue,
    QueueHandle, QueueId, QueueSettings,
};
use tokio::time::Instant;

use super::{Channel, Context, REPLY_TO};
use crate::arguments::consumer_timeout;
use crate::fault::Fault;
use crate::message::Outgoing;

/// The most messages that wait for the socket, for a consumer that does not ack.
const AUTO_ACK_WINDOW: usize = 1_000;

/// Above this many holders, a channel drops those of the queues that it no longer uses.
const HOLDERS_KEPT: usize = 16;

/// A consumer's id has its channel number above this bit.
const CHANNEL_SHIFT: u32 = 48;

pub(crate) const fn channel_of_consumer(id: u64) -> u16 {
    (id >> CHANNEL_SHIFT) as u16
}

/// The consuming side of a channel.
#[derive(Debug)]
pub(super) struct Consuming {
    consumers: BTreeMap<u64, Subscription>,
    holders: BTreeMap<QueueId, (Holder, QueueHandle)>,
    /// By delivery tag, with the queue and the deadline of the ack.
    unacked: BTreeMap<u64, (Held, QueueId, Option<Deadline>)>,
    deadlines: BTreeSet<Deadline>,
    last_tag: u64,
    /// The limit of each new consumer, and that of the whole channel.
    prefetch: usize,
    shared_credit: Credit,
}

/// When a delivery must be acked. Each queue can have its own timeout.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Deadline {
    at: Instant,
    tag: u64,
    timeout: Duration,
}

#[derive(Debug)]
struct Subscription {
    tag: String,
    queue: QueueHandle,
    /// `None` if the consumer does not ack.
    credit: Option<Credit>,
    is_for_replies: bool,
    consumer: Consumer,
}

impl Default for Consuming {
    fn default() -> Self {
        let (consumers, holders, unacked, deadlines) = Default::default();
        Self {
            consumers,
            holders,
            unacked,
            deadlines,
            last_tag: 0,
            prefetch: usize::MAX,
            shared_credit: Credit::new(usize::MAX),
        }
    }
}

impl Consuming {
    /// Sets the limit of the whole channel, or that of each consumer that starts from now on.
    pub(super) fn set_prefetch(&mut self, cx: &Context, count: u16, is_global: bool) {
        let limit = if count == 0 { usize::MAX } else { count.into() };
        if is_global {
            return self.shared_credit.set_limit(limit);
        }
        self.prefetch = limit;
        if cx.resizes_consumers {
            let credits = self.consumers.values().filter_map(|consumer| consumer.credit.as_ref());
            credits.for_each(|credit| credit.set_limit(limit));
        }
    }

    /// Settles one delivery, or with `multiple` all up to it. Tag 0 then stands for all.
    pub(super) fn settle(
        &mut self,
        tag: u64,
        multiple: bool,
        action: &Action,
    ) -> Result<Option<Method>, Fault> {
        let tags = self.tags(tag, multiple)?;
        self.authorize(self.unacked_in(tags.clone()))?;
        while let Some(tag) = self.unacked.range(tags.clone()).next().map(|(tag, _)| *tag) {
            self.take_unacked(tag).into_iter().for_each(|held| held.settle(action.clone()));
        }
        Ok(None)
    }

    /// Checks that the client may still settle these deliveries.
    pub(super) fn authorize(&self, tags: impl Iterator<Item = u64>) -> Result<(), Fault> {
        let mut checked = None;
        for (_, queue, _) in tags.filter_map(|tag| self.unacked.get(&tag)) {
            if checked.replace(*queue) != Some(*queue) {
                self.holders[queue].1.authorize(Access::Work)?;
            }
        }
        Ok(())
    }

    /// The tags that an ack or a nack covers.
    pub(super) fn tags(&self, tag: u64, multiple: bool) -> Result<RangeInclusive<u64>, Fault> {
        match (multiple, tag) {
            (true, 0) => Ok(0..=u64::MAX),
            _ if !self.unacked.contains_key(&tag) => {
                Err(Fault::precondition(format!("unknown delivery tag {tag}")))
            }
            (true, _) => Ok(0..=tag),
            (false, _) => Ok(tag..=tag),
        }
    }

    pub(super) fn unacked_in(&self, tags: RangeInclusive<u64>) -> impl Iterator<Item = u64> {
        self.unacked.range(tags).map(|(tag, _)| *tag)
    }

    pub(super) fn take_unacked(&mut self, tag: u64) -> Option<Held> {
        let (held, _, deadline) = self.unacked.remove(&tag)?;
        if let Some(deadline) = deadline {
            self.deadlines.remove(&deadline);
        }
        Some(held)
    }

    fn await_ack(&mut self, cx: &Context, tag: u64, held: Held, queue: &QueueHandle) {
        let timeout = consumer_timeout(queue.queue()).unwrap_or_else(|| cx.consumer_timeout());
        let at = Instant::now().checked_add(timeout).filter(|_| !timeout.is_zero());
        let deadline = at.map(|at| Deadline { at, tag, timeout });
        self.deadlines.extend(deadline);
        self.unacked.insert(tag, (held, queue.queue().id, deadline));
    }

    pub(super) async fn cancel(&mut self, tag: &str) {
        let id = self.consumers.iter().find(|(_, it)| it.tag == tag).map(|(id, _)| *id);
        if let Some(subscription) = id.and_then(|id| self.consumers.remove(&id)) {
            subscription.consumer.cancel().await;
        }
    }

    /// The queue that gets the channel's direct replies.
    pub(super) fn reply_queue(&self) -> Option<&str> {
        self.consumers.values().find(|it| it.is_for_replies).map(|it| &*it.queue.queue().name.name)
    }

    pub(super) fn flush(&self) -> impl Future<Output = Vec<()>> + Send + use<> {
        join_all(self.holders.values().map(|(holder, _)| holder.flush()))
    }

    pub(super) fn check_timeout(&self) -> Result<(), Fault> {
        match self.deadlines.first() {
            Some(Deadline { at, tag, timeout }) if *at < Instant::now() => {
                Err(Fault::precondition(format!(
                    "delivery {tag} timed out: it was not acknowledged within {} ms. Raise x-consumer-timeout or listener.amqp.consumer_timeout",
                    timeout.as_millis()
                )))
            }
            _ => Ok(()),
        }
    }

    pub(super) async fn close(mut self) {
        // Stop the consumers first, or they would get the requeued messages.
        join_all(std::mem::take(&mut self.consumers).into_values().map(|it| it.consumer.cancel()))
            .await;
        self.unacked.clear();
        self.flush().await;
    }

    async fn holder(&mut self, queue: &QueueHandle) -> Holder {
        if self.holders.len() > HOLDERS_KEPT + self.consumers.len() {
            self.flush().await;
            let consumed = self.consumers.values().map(|it| it.queue.queue().id);
            let used: Vec<_> =
                consumed.chain(self.unacked.values().map(|(_, queue, _)| *queue)).collect();
            self.holders.retain(|id, _| used.contains(id));
        }
        let new = || (queue.holder().without_time_limit(), queue.clone());
        self.holders.entry(queue.queue().id).or_insert_with(new).0.clone()
    }
}

impl Channel {
    /// Starts a consumer, and returns its tag.
    pub(super) async fn consume(
        &mut self,
        cx: &mut Context,
        queue: &str,
        tag: String,
        no_ack: bool,
        is_exclusive: bool,
    ) -> Result<String, Fault> {
        let tag = if tag.is_empty() { format!("amq.ctag-{}", cx.queues.random_id()) } else { tag };
        if self.consuming.consumers.values().any(|it| it.tag == tag) {
            return Err(Fault::new(
                ReplyCode::NotAllowed,
                format!("consumer tag {tag:?} is in use"),
            ));
        }
        let is_for_replies = queue == REPLY_TO;
        let queue = match is_for_replies {
            true => self.declare_reply_queue(cx, no_ack).await?,
            false => self.open(cx, queue, Access::Work).await?,
        };
        cx.consumers_started += 1;
        let id = u64::from(self.number) << CHANNEL_SHIFT | cx.consumers_started;
        let credit = (!no_ack).then(|| Credit::new(self.consuming.prefetch));
        let mut options = ConsumerOptions::default();
        (options.tag, options.is_exclusive) = (id, is_exclusive);
        options.credits = match &credit {
            Some(credit) => vec![credit.clone(), self.consuming.shared_credit.clone()],
            None => vec![Credit::new(AUTO_ACK_WINDOW)],
        };
        let holder = self.consuming.holder(&queue).await;
        let consumer =
            queue.consume(holder, options, cx.events.clone()).await.map_err(|error| {
                match Fault::from(error) {
                    fault if fault.code == ReplyCode::ResourceLocked => {
                        Fault { code: ReplyCode::AccessRefused, ..fault }
                    }
                    fault => fault,
                }
            })?;
        let subscription =
            Subscription { tag: tag.clone(), queue, credit, is_for_replies, consumer };
        self.consuming.consumers.insert(id, subscription);
        Ok(tag)
    }

    /// Writes a consumer's messages. Those of a cancelled consumer go back to their queue.
    pub(crate) fn deliver(&mut self, cx: &Context, event: ConsumerEvent) -> Result<(), Fault> {
        let Some(subscription) = self.consuming.consumers.get(&event.tag) else { return Ok(()) };
        let (consumer_tag, no_ack) = (subscription.tag.clone(), subscription.credit.is_none());
        let queue = subscription.queue.clone();
        match event.records.map_err(Fault::from) {
            Ok(records) => {
                for (delivery, held) in records {
                    self.write(cx, &queue, (delivery, held), no_ack, |delivery_tag, message| {
                        Method::BasicDeliver {
                            consumer_tag: consumer_tag.clone(),
                            delivery_tag,
                            redelivered: message.is_redelivered,
                            exchange: message.exchange.clone(),
                            routing_key: message.routing_key.clone(),
                        }
                    });
                }
            }
            Err(fault) if fault.code == ReplyCode::NotFound && cx.accepts_cancel => {
                self.consuming.consumers.remove(&event.tag);
                cx.outbox.push(self.number, &Method::BasicCancel { consumer_tag, no_wait: true });
            }
            Err(fault) => return Err(fault),
        }
        Ok(())
    }

    pub(super) async fn get(
        &mut self,
        cx: &mut Context,
        queue: &str,
        no_ack: bool,
    ) -> Result<Option<Method>, Fault> {
        let queue = self.open(cx, queue, Access::Work).await?;
        self.catch_up(cx).await;
        let holder = self.consuming.holder(&queue).await;
        let Some(record) = queue.get(&holder).await? else {
            return Ok(Some(Method::BasicGetEmpty { reserved: String::new() }));
        };
        let (messages, _) = super::topology::counts(&queue).await?;
        self.write(cx, &queue, record, no_ack, |delivery_tag, message| Method::BasicGetOk {
            delivery_tag,
            redelivered: message.is_redelivered,
            exchange: message.exchange.clone(),
            routing_key: message.routing_key.clone(),
            messages,
        });
        Ok(None)
    }

    fn write(
        &mut self,
        cx: &Context,
        queue: &QueueHandle,
        (delivery, mut held): (QueueDelivery, Held),
        no_ack: bool,
        method: impl FnOnce(u64, &Outgoing) -> Method,
    ) {
        self.consuming.last_tag += 1;
        let (tag, message) =
            (self.consuming.last_tag, Outgoing::of(delivery, queue, cx.frame_bytes_max));
        cx.outbox.push_message(
            self.number,
            &method(tag, &message),
            &message.properties,
            &message.body,
        );
        held.mark_delivered();
        if no_ack {
            cx.outbox.ack_when_written(held);
        } else {
            self.consuming.await_ack(cx, tag, held, queue);
        }
    }

    /// Direct replies go through an ordinary exclusive queue, which any broker can reach.
    async fn declare_reply_queue(
        &mut self,
        cx: &mut Context,
        no_ack: bool,
    ) -> Result<QueueHandle, Fault> {
        if !no_ack || self.consuming.reply_queue().is_some() {
            return Err(Fault::precondition(
                "a channel may have one reply consumer, which must not ack",
            ));
        }
        let settings = QueueSettings { auto_delete: true, ..QueueSettings::default() };
        let mut new =
            NewQueue::new(cx.name(&format!("{REPLY_TO}.{}", cx.queues.random_id())), settings);
        new.is_exclusive = true;
        Ok(cx.queues.declare(&new).await?)
    }
}
