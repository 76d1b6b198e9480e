//! Collects queued requests or responses into the messages of a gRPC stream.

use futures_util::stream::{self, Stream};
use openraft::async_runtime::MpscReceiver;

use super::{MESSAGE_BYTES_TARGET, REQUESTS_PER_MESSAGE};
use crate::runtime::mpsc::Receiver;

/// Only an item below this size waits for others. A larger one is worth its own system call.
const SMALL_BYTES: usize = 64 * 1024;

/// Returns the items of `queue` in batches, without waiting on a timer. `bytes` gives an item's
/// payload. HTTP/2 polls the stream itself, so batches also grow while the connection is busy.
pub(super) fn batches<T: Send + 'static>(
    queue: Receiver<T>,
    bytes: fn(&T) -> usize,
) -> impl Stream<Item = Vec<T>> + Send + 'static {
    stream::unfold((queue, None), move |(mut queue, left_over)| async move {
        let first = match left_over {
            Some(first) => first,
            None => queue.recv().await?,
        };
        // Tokio runs a task right after the task that woke it. Let the other Raft groups that are
        // ready add their items first, or each would cost a system call on both brokers.
        let mut total = bytes(&first);
        if total < SMALL_BYTES {
            tokio::task::yield_now().await;
        }
        let mut batch = vec![first];
        while batch.len() < REQUESTS_PER_MESSAGE
            && let Ok(next) = queue.try_recv()
        {
            if total > 0 && total + bytes(&next) > MESSAGE_BYTES_TARGET {
                return Some((batch, (queue, Some(next))));
            }
            total += bytes(&next);
            batch.push(next);
        }
        Some((batch, (queue, None)))
    })
}

#[cfg(test)]
mod tests {
    use futures_util::StreamExt;

    use super::*;
    use crate::runtime::mpsc::{UNBOUNDED, channel};

    async fn batched(sizes: &[usize]) -> Vec<Vec<usize>> {
        let (sender, queue) = channel(UNBOUNDED);
        sizes.iter().for_each(|size| sender.try_send(*size).unwrap());
        drop(sender);
        batches(queue, |size| *size).collect().await
    }

    #[tokio::test]
    async fn a_batch_ends_at_its_size_or_count_and_loses_nothing() {
        let half = MESSAGE_BYTES_TARGET / 2;
        let expected = [vec![half, half], vec![1], vec![3 * half], vec![2]];
        assert_eq!(batched(&expected.concat()).await, expected);
        let expected = [vec![0; REQUESTS_PER_MESSAGE], vec![0]];
        assert_eq!(batched(&expected.concat()).await, expected);
    }
}
