//! The `Work` stream of `QueueService`.

use std::collections::BTreeMap;

use futures_util::stream::{BoxStream, StreamExt, once, try_unfold};
use tidelog_core::request::at_most;
use tidelog_core::{Error, invalid};
use tidelog_proto::v1::{Receipt, WorkRequest, WorkResponse};
use tokio::sync::mpsc;

use super::native::{open, settlements_of};
use super::{Access, Consumer, ConsumerEvent, ConsumerOptions, QueueHandle, Queues, Response};
use crate::{Action, Credit, Held, Holder};

/// The most unsettled records of one stream.
const CREDIT_MAX: usize = 10_000;

struct Work {
    queue: QueueHandle,
    requests: BoxStream<'static, WorkRequest>,
    events: mpsc::Receiver<ConsumerEvent>,
    credit: Credit,
    holder: Holder,
    held: BTreeMap<(u32, i64, u64), Held>,
    consumer: Consumer,
}

impl Queues {
    /// Opens a stream of records for a worker. `first` is its first request.
    #[inline(never)]
    pub fn work(
        &self,
        first: WorkRequest,
        requests: BoxStream<'static, WorkRequest>,
    ) -> Response<'_, BoxStream<'static, Result<WorkResponse, Error>>> {
        Box::pin(async move {
            let queue = open(&self.session, first.queue.clone(), Access::Work).await?;
            let limit = first.credit.ok_or_else(|| invalid("the first request must set credit"))?;
            let (credit, holder, (sender, events)) =
                (Credit::new(checked_credit(limit)?), queue.holder(), mpsc::channel(1));
            let options =
                ConsumerOptions { credits: vec![credit.clone()], ..ConsumerOptions::default() };
            let consumer = queue.consume(holder.clone(), options, sender).await?;
            let work =
                Work { queue, requests, events, credit, holder, held: BTreeMap::new(), consumer };
            Ok(once(async { Ok(WorkResponse::default()) })
                .chain(try_unfold(work, Work::next))
                .boxed())
        })
    }
}

impl Work {
    async fn next(mut self) -> Result<Option<(WorkResponse, Self)>, Error> {
        loop {
            tokio::select! {
                biased;
                request = self.requests.next() => match request {
                    Some(request) => self.handle(request)?,
                    None => break,
                },
                event = self.events.recv() => {
                    let stopping = || self.queue.target.core.unavailable("stopping");
                    let records = event.ok_or_else(stopping)?.records?;
                    let deliveries = records.into_iter().map(|(delivery, mut held)| {
                        held.mark_delivered();
                        self.held.insert(key(held.receipt()), held);
                        delivery
                    });
                    return Ok(Some((WorkResponse { deliveries: deliveries.collect() }, self)));
                }
            }
        }
        self.consumer.cancel().await;
        drop((self.held, self.events));
        self.holder.flush().await;
        Ok(None)
    }

    fn handle(&mut self, request: WorkRequest) -> Result<(), Error> {
        if let Some(limit) = request.credit {
            self.credit.set_limit(checked_credit(limit)?);
        }
        for (receipt, action) in settlements_of(&self.queue, request.settlements)? {
            if !matches!(action, Action::Renew { .. }) {
                let unknown =
                    || invalid(format!("this stream has no unsettled record with {receipt:?}"));
                self.held.remove(&key(receipt)).ok_or_else(unknown)?.settle(action);
            }
        }
        Ok(())
    }
}

fn checked_credit(limit: u32) -> Result<usize, Error> {
    at_most(limit as usize, CREDIT_MAX, "records of credit").map(|()| limit as usize)
}

const fn key(receipt: Receipt) -> (u32, i64, u64) {
    (receipt.partition, receipt.offset, receipt.lease_id)
}
