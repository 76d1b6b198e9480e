//! Orders produce responses within each partition, but not across partitions.
//!
//! For each partition, a produce stream has a queue of pending responses, called a *lane*. Only the
//! oldest response in each lane is polled. A blocked partition therefore delays only its own
//! responses, and each batch wakes the stream's task only once.

use std::collections::{HashMap, VecDeque};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use futures_util::future::BoxFuture;
use futures_util::stream::{FuturesUnordered, Stream, StreamExt};

/// The topic and partition that identify a lane, which is one partition's queue of pending
/// responses.
type LaneKey = (String, u32);

/// The pending response to a batch.
pub(crate) type Outcome<T> = BoxFuture<'static, T>;

/// The pending responses of one produce stream, in one queue ("lane") per partition. As a `Stream`,
/// it yields finished responses, and `None` whenever no batch is pending.
#[derive(Default)]
pub(crate) struct Lanes<T: Send + 'static> {
    /// The oldest pending response of each partition. Only these are polled.
    fronts: FuturesUnordered<BoxFuture<'static, (LaneKey, T)>>,
    /// Each partition's other pending responses, which wait behind the one in `fronts`.
    lanes: HashMap<LaneKey, VecDeque<Outcome<T>>>,
    waiting: usize,
}

impl<T: Send + 'static> Lanes<T> {
    /// The number of batches that have no response yet.
    pub(crate) fn waiting(&self) -> usize {
        self.waiting
    }

    /// Queues a batch behind the others of its partition.
    pub(crate) fn push(&mut self, topic: String, partition: u32, outcome: Outcome<T>) {
        self.waiting += 1;
        let key = (topic, partition);
        if let Some(lane) = self.lanes.get_mut(&key) {
            lane.push_back(outcome);
            return;
        }
        self.lanes.insert(key.clone(), VecDeque::new());
        self.start(key, outcome);
    }

    fn start(&mut self, key: LaneKey, outcome: Outcome<T>) {
        self.fronts.push(Box::pin(async move { (key, outcome.await) }));
    }

    /// Starts polling the partition's next pending response, or removes the partition's queue if it
    /// is empty.
    fn advance(&mut self, key: LaneKey) {
        self.waiting -= 1;
        let lane = self.lanes.get_mut(&key).expect("a lane lives as long as it has a front");
        if let Some(next) = lane.pop_front() {
            return self.start(key, next);
        }
        self.lanes.remove(&key);
    }
}

impl<T: Send + 'static> Stream for Lanes<T> {
    type Item = T;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<T>> {
        let finished = ready!(self.fronts.poll_next_unpin(cx));
        Poll::Ready(finished.map(|(key, response)| {
            self.advance(key);
            response
        }))
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;
    use tokio::sync::oneshot;

    use super::*;

    fn batch(lanes: &mut Lanes<u32>, topic: &str, partition: u32) -> oneshot::Sender<u32> {
        let (response, outcome) = oneshot::channel();
        let outcome = outcome.map(|response| response.unwrap_or(u32::MAX));
        lanes.push(topic.to_owned(), partition, outcome.boxed());
        response
    }

    fn ready_responses(lanes: &mut Lanes<u32>) -> Vec<u32> {
        let mut responses = Vec::new();
        while let Some(Some(response)) = lanes.next().now_or_never() {
            responses.push(response);
        }
        responses
    }

    #[test]
    fn a_blocked_partition_holds_up_only_itself() {
        let mut lanes = Lanes::default();
        let first = batch(&mut lanes, "a", 0);
        let second = batch(&mut lanes, "a", 0);
        let other_partition = batch(&mut lanes, "a", 1);
        let other_topic = batch(&mut lanes, "b", 0);
        second.send(2).unwrap();
        other_partition.send(3).unwrap();
        other_topic.send(4).unwrap();
        let mut responses = ready_responses(&mut lanes);
        responses.sort_unstable();
        assert_eq!((responses, lanes.waiting()), (vec![3, 4], 2));
        first.send(1).unwrap();
        assert_eq!(ready_responses(&mut lanes), [1, 2]);
        assert_eq!(lanes.waiting(), 0);
        assert!(lanes.lanes.is_empty());
        batch(&mut lanes, "a", 0).send(5).unwrap();
        assert_eq!(ready_responses(&mut lanes), [5]);
    }
}
