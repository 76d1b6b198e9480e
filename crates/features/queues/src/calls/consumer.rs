//! A consumer that stays attached to a queue, and gets records as its credit allows.

use std::time::Duration;

use futures_util::future::{BoxFuture, try_join_all};
use prost::Message;
use tidelog_core::{Error, GaugeGuard, Limit, Reservation, limits};
use tidelog_proto::v1::{InspectOperation, QueueDelivery};
use tidelog_types::queue::RECORDS_PER_CALL_MAX;
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinHandle;
use tokio::time::sleep;

use super::handle::worker_of;
use super::{Access, QueueHandle, Response};
use crate::relay::Target;
use crate::relay::holder::Carrier;
use crate::{Credit, Held, Holder, ReceiveOptions};

/// How long one request for records waits at the leader.
const WAIT: Duration = Duration::from_secs(30);

/// How a consumer wants its records.
#[derive(Clone, Debug, Default)]
pub struct ConsumerOptions {
    /// Identifies the consumer in its events.
    pub tag: u64,
    /// Every one of these limits must allow a record.
    pub credits: Vec<Credit>,
    /// Whether the consumer must be the queue's only one.
    pub is_exclusive: bool,
}

/// Records for a consumer, or the error that has ended it.
#[derive(Debug)]
pub struct ConsumerEvent {
    /// From [`ConsumerOptions::tag`].
    pub tag: u64,
    /// The records. Those that are dropped go back to the queue.
    pub records: Result<Vec<(QueueDelivery, Held)>, Error>,
    _memory: Reservation,
}

/// A running consumer. Dropping it detaches it in the background.
#[derive(Debug)]
pub struct Consumer {
    cancel: oneshot::Sender<()>,
    task: JoinHandle<()>,
}

impl Consumer {
    /// Stops the consumer, and waits until the queue knows.
    pub async fn cancel(self) {
        drop(self.cancel);
        drop(self.task.await);
    }
}

impl QueueHandle {
    /// Creates a holder for the records that a connected client gets from this queue.
    #[must_use]
    pub fn holder(&self) -> Holder {
        Holder::spawn(self.target.clone())
    }

    /// Leases one record into `holder`, if one is ready.
    #[inline(never)]
    pub fn get<'a>(&'a self, holder: &'a Holder) -> Response<'a, Option<(QueueDelivery, Held)>> {
        Box::pin(async move {
            let delivery = self.receive(held_options(0)).await?.pop();
            Ok(delivery.map(|delivery| {
                let held = holder.hold(delivery.receipt.unwrap_or_default(), Vec::new());
                (delivery, held)
            }))
        })
    }

    /// Attaches a consumer, which leases records into `holder` and sends them to `events`.
    #[inline(never)]
    pub fn consume(
        &self,
        holder: Holder,
        options: ConsumerOptions,
        events: mpsc::Sender<ConsumerEvent>,
    ) -> BoxFuture<'_, Result<Consumer, Error>> {
        Box::pin(async move {
            self.authorize(Access::Work)?;
            let core = &self.target.core;
            let (account, limit) = (self.queues.session.account(), Limit::QueueConsumers);
            let _counted = account.wait_for_room(&[limit], || core.count(account, limit)).await?;
            // Ids sort by age, so that a new leader restores the order of the consumers.
            let id = (core.now().0.cast_unsigned() << 20 | (core.env.node.entropy)() >> 44).max(1);
            let running = Running { handle: self.clone(), id, holder, options, events, _counted };
            running.announce(running.attachment()).await?;
            let (cancel, cancelled) = oneshot::channel();
            Ok(Consumer { cancel, task: tokio::spawn(running.run(cancelled)) })
        })
    }
}

fn held_options(consumer: u64) -> ReceiveOptions {
    ReceiveOptions {
        lease_ms: Some(limits::HELD_LEASE.as_millis() as u64),
        consumer,
        ..Default::default()
    }
}

struct Running {
    handle: QueueHandle,
    id: u64,
    holder: Holder,
    options: ConsumerOptions,
    events: mpsc::Sender<ConsumerEvent>,
    _counted: GaugeGuard,
}

impl Running {
    async fn run(self, cancelled: oneshot::Receiver<()>) {
        let session = &self.handle.queues.session;
        let serve = async {
            let error = tokio::select! {
                biased;
                error = session.first_error(|| self.handle.authorize(Access::Work)) => error,
                error = self.stay_attached() => error,
                error = self.deliver() => error,
            };
            self.send(Err(error)).await;
        };
        tokio::select! {
            biased;
            _ = cancelled => {}
            () = session.stopped() => {}
            () = serve => {}
        }
        session.forget_consumer(worker_of(self.handle.queue()));
        // If this fails, the leader forgets the consumer after a timeout.
        drop(self.announce(InspectOperation { detach: self.id, ..Default::default() }).await);
    }

    async fn deliver(&self) -> Error {
        let mut carrier = None;
        loop {
            let mut options = ReceiveOptions {
                records_max: RECORDS_PER_CALL_MAX,
                wait: WAIT,
                ..held_options(self.id)
            };
            for credit in &self.options.credits {
                options.records_max = options.records_max.min(credit.available().await);
            }
            // As for a fetch, records beyond the budget would take the clients' shared memory.
            let core = &self.handle.target.core;
            let memory = self.handle.queues.session.client_memory();
            while core.fetched.budget().is_exhausted() && memory.must_wait() {
                core.limits.report(Limit::ClientBytes, None);
                sleep(limits::RETRY_AFTER).await;
            }
            let received = match self.lease_with_acks(&mut carrier, options).await {
                Some(deliveries) => Ok(deliveries),
                None => self.handle.receive_unlimited(options).await,
            };
            match received {
                Ok(deliveries) if deliveries.is_empty() => {}
                Ok(deliveries) => {
                    if carrier.is_none() && self.handle.can_lease_with_settlements() {
                        carrier = Some(self.holder.carrier());
                    }
                    self.send(Ok(self.hold(deliveries))).await;
                }
                Err(error) if error.retriable => sleep(limits::RETRY_AFTER).await,
                Err(error) => return error,
            }
        }
    }

    /// Leases ready records together with the waiting acks. If that yields none, the carrier ends, and
    /// the caller waits for records.
    async fn lease_with_acks(
        &self,
        slot: &mut Option<Carrier>,
        options: ReceiveOptions,
    ) -> Option<Vec<QueueDelivery>> {
        let mut carrier = slot.take().filter(|_| self.handle.can_lease_with_settlements())?;
        let acks = Some(carrier.take_acks()).filter(|acks| !acks.is_empty())?;
        let (_, deliveries) = self.handle.settle_and_lease(&acks, options).await.ok()?;
        carrier.confirm();
        *slot = (!deliveries.is_empty()).then_some(carrier);
        slot.is_some().then_some(deliveries)
    }

    /// The credit may have shrunk during the wait. Records beyond it go back to the queue.
    fn hold(&self, deliveries: Vec<QueueDelivery>) -> Vec<(QueueDelivery, Held)> {
        let (mut held, mut has_credit) = (Vec::new(), true);
        for delivery in deliveries {
            let credit: Option<Vec<_>> =
                self.options.credits.iter().map(Credit::try_take).collect();
            has_credit &= credit.is_some();
            let record =
                self.holder.hold(delivery.receipt.unwrap_or_default(), credit.unwrap_or_default());
            held.extend(has_credit.then_some((delivery, record)));
        }
        held
    }

    async fn send(&self, records: Result<Vec<(QueueDelivery, Held)>, Error>) {
        let mut _memory =
            self.handle.target.core.fetched.empty(self.handle.queues.session.account());
        _memory.resize(records.iter().flatten().map(|(delivery, _)| delivery.encoded_len()).sum());
        // If the connection has ended, this consumer is about to be cancelled.
        drop(self.events.send(ConsumerEvent { tag: self.options.tag, records, _memory }).await);
    }

    async fn stay_attached(&self) -> Error {
        loop {
            self.handle.queues.session.touch_consumer(worker_of(self.handle.queue()));
            sleep(limits::HELD_RENEWAL).await;
            if let Err(error) = self.announce(self.attachment()).await
                && !error.retriable
            {
                return error;
            }
        }
    }

    fn attachment(&self) -> InspectOperation {
        InspectOperation {
            attach: self.id,
            exclusive: self.options.is_exclusive,
            ..Default::default()
        }
    }

    /// Partition 0 counts the consumers. The others need them only to pick a single one.
    async fn announce(&self, operation: InspectOperation) -> Result<(), Error> {
        let picks_one =
            self.options.is_exclusive || self.handle.queue().settings.single_active_consumer;
        let targets =
            if picks_one { self.handle.targets() } else { vec![self.handle.target.clone()] };
        let announce = |target: Target| async move { target.inspect(operation).await };
        try_join_all(targets.into_iter().map(announce)).await.map(drop)
    }
}
