//! Records that wait for their acks.
//!
//! Those of a partition are acked in their order, whole batches at once. So only the oldest of each partition is
//! awaited: a future for each record would take more of the machine than the producer does.

use std::collections::{BTreeMap, VecDeque};
use std::iter;

use futures_util::StreamExt;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use tidelog_client::{Delivery, PartitionId, ProduceError, RecordMetadata};

/// What was kept of a record, and what became of it.
pub(super) type Outcome<T> = (T, Result<RecordMetadata, ProduceError>);

/// Records on their way, each with a `T`.
pub(super) struct Unacked<T> {
    oldest: FuturesUnordered<BoxFuture<'static, (PartitionId, Outcome<T>)>>,
    /// Those behind the oldest, of each partition that has one.
    behind: BTreeMap<PartitionId, VecDeque<(T, Delivery)>>,
}

impl<T> Default for Unacked<T> {
    fn default() -> Self {
        Self { oldest: FuturesUnordered::new(), behind: BTreeMap::new() }
    }
}

impl<T: Send + 'static> Unacked<T> {
    pub(super) fn push(&mut self, kept: T, delivery: Delivery) {
        match self.behind.get_mut(&delivery.partition()) {
            Some(behind) => behind.push_back((kept, delivery)),
            None => {
                self.behind.insert(delivery.partition(), VecDeque::new());
                self.wait_for(kept, delivery);
            }
        }
    }

    /// Waits for an outcome, and gives all that its partition has by then; `None` when no record is on its way. Cancel
    /// safe.
    pub(super) async fn next(&mut self) -> Option<impl Iterator<Item = Outcome<T>> + use<T>> {
        let (partition, first) = self.oldest.next().await?;
        let behind = self.behind.get_mut(&partition).expect("it has had an oldest record");
        let mut more = Vec::new();
        loop {
            let Some((kept, delivery)) = behind.pop_front() else {
                self.behind.remove(&partition);
                break;
            };
            let Some(outcome) = delivery.outcome() else {
                self.wait_for(kept, delivery);
                break;
            };
            more.push((kept, outcome));
        }
        Some(iter::once(first).chain(more))
    }

    fn wait_for(&self, kept: T, delivery: Delivery) {
        self.oldest.push(Box::pin(async move { (delivery.partition(), (kept, delivery.await)) }));
    }
}
