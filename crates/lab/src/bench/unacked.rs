//! Tracks the records that are waiting for an ack.
//!
//! A partition acks its records in order, a batch at a time, so only the oldest record of each
//! partition is awaited. Polling a future per record would use more CPU than the producer itself.

use std::collections::{BTreeMap, VecDeque};
use std::iter;

use futures_util::StreamExt;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use tidelog_client::{Delivery, PartitionId, ProduceError, RecordMetadata};

/// The caller's data for a record, and the result of producing it.
pub(super) type Outcome<T> = (T, Result<RecordMetadata, ProduceError>);

/// The records in flight, each with caller data of type `T`.
pub(super) struct Unacked<T> {
    oldest: FuturesUnordered<BoxFuture<'static, (PartitionId, Outcome<T>)>>,
    /// Each partition's unacked records in send order. A partition's oldest unacked record is kept
    /// in the `oldest` field instead.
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

    /// Waits for a record to complete, and returns all completed records of its partition. Returns
    /// `None` if no record is in flight. Cancel safe.
    pub(super) async fn next(&mut self) -> Option<impl Iterator<Item = Outcome<T>> + use<T>> {
        let (partition, first) = self.oldest.next().await?;
        let behind = self
            .behind
            .get_mut(&partition)
            .expect("a partition with a record in flight has a queue");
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
