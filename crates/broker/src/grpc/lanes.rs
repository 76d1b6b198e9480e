//! Orders produce responses within each partition, but not across partitions.
//!
//! Each partition of a stream has a lane: a queue of pending responses. Only the first response of
//! each lane is polled, so a blocked partition delays only its own lane, and each batch costs one
//! wake-up.

use std::collections::{HashMap, VecDeque};
use std::pin::Pin;
use std::task::{Context, Poll};

use futures_util::future::BoxFuture;
use futures_util::stream::{FuturesUnordered, Stream, StreamExt};

/// Identifies a lane within its stream.
type LaneId = u64;

/// The pending response to a batch.
pub(super) type Outcome<T> = BoxFuture<'static, T>;

/// The lanes of one produce stream. As a `Stream`, it yields finished responses, and `None`
/// whenever no batch is pending.
pub(super) struct Lanes<T: Send + 'static> {
    fronts: FuturesUnordered<BoxFuture<'static, (LaneId, T)>>,
    lanes: HashMap<LaneId, Lane<T>>,
    by_topic: HashMap<String, HashMap<u32, LaneId>>,
    next: LaneId,
    waiting: usize,
}

struct Lane<T> {
    topic: String,
    partition: u32,
    /// The pending responses after the first one, which is in `fronts`.
    queue: VecDeque<Outcome<T>>,
}

impl<T: Send + 'static> Default for Lanes<T> {
    fn default() -> Self {
        Self {
            fronts: FuturesUnordered::new(),
            lanes: HashMap::new(),
            by_topic: HashMap::new(),
            next: 0,
            waiting: 0,
        }
    }
}

impl<T: Send + 'static> Lanes<T> {
    /// The number of batches that have no response yet.
    pub(super) fn waiting(&self) -> usize {
        self.waiting
    }

    /// Queues a batch behind the others of its partition.
    pub(super) fn push(&mut self, topic: String, partition: u32, outcome: Outcome<T>) {
        self.waiting += 1;
        let known = self.by_topic.get(&topic).and_then(|lanes| lanes.get(&partition));
        if let Some(lane) = known.and_then(|id| self.lanes.get_mut(id)) {
            lane.queue.push_back(outcome);
            return;
        }
        let id = self.next;
        self.next += 1;
        self.by_topic.entry(topic.clone()).or_default().insert(partition, id);
        self.lanes.insert(id, Lane { topic, partition, queue: VecDeque::new() });
        self.start(id, outcome);
    }

    fn start(&mut self, id: LaneId, outcome: Outcome<T>) {
        self.fronts.push(Box::pin(async move { (id, outcome.await) }));
    }

    /// Starts polling the lane's next response, or removes the lane if it is empty.
    fn advance(&mut self, id: LaneId) {
        self.waiting -= 1;
        let lane = self.lanes.get_mut(&id).expect("a lane lives as long as it has a front");
        if let Some(next) = lane.queue.pop_front() {
            return self.start(id, next);
        }
        let lane = self.lanes.remove(&id).expect("looked up above");
        if let Some(lanes) = self.by_topic.get_mut(&lane.topic) {
            lanes.remove(&lane.partition);
            if lanes.is_empty() {
                self.by_topic.remove(&lane.topic);
            }
        }
    }
}

impl<T: Send + 'static> Stream for Lanes<T> {
    type Item = T;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<T>> {
        match self.fronts.poll_next_unpin(cx) {
            Poll::Ready(Some((id, response))) => {
                self.advance(id);
                Poll::Ready(Some(response))
            }
            Poll::Ready(None) => Poll::Ready(None),
            Poll::Pending => Poll::Pending,
        }
    }
}

impl<T: Send + 'static> Unpin for Lanes<T> {}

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
        assert!(lanes.lanes.is_empty() && lanes.by_topic.is_empty());
        batch(&mut lanes, "a", 0).send(5).unwrap();
        assert_eq!(ready_responses(&mut lanes), [5]);
    }
}
