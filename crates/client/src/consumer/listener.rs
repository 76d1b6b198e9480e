//! Callbacks for changes to a consumer's assignment.

use std::future::{Future, ready};
use std::pin::Pin;

use tidelog_types::TopicPartition;

/// The future returned by a [`RebalanceListener`] callback.
pub type ListenerFuture<'a> = Pin<Box<dyn Future<Output = ()> + Send + 'a>>;

/// Receives callbacks when partitions are assigned, revoked or lost. The callbacks run one at a
/// time, and heartbeats continue while they run.
///
/// ```
/// use tidelog_client::{ListenerFuture, RebalanceListener, TopicPartition};
///
/// struct Print;
///
/// impl RebalanceListener for Print {
///     fn revoked<'a>(&'a self, partitions: &'a [TopicPartition]) -> ListenerFuture<'a> {
///         Box::pin(async move { println!("revoked {partitions:?}") })
///     }
/// }
/// ```
pub trait RebalanceListener: Send + Sync + 'static {
    /// Called when partitions are assigned, before any of their records is delivered.
    fn assigned<'a>(&'a self, _partitions: &'a [TopicPartition]) -> ListenerFuture<'a> {
        Box::pin(ready(()))
    }

    /// Called when partitions are revoked, after their delivery has stopped. You can still mark
    /// records that were already delivered as processed. When the callback returns, the consumer
    /// commits the marked records and releases the partitions. If the callback takes longer than
    /// the rebalance timeout, the coordinator removes the member from the group.
    fn revoked<'a>(&'a self, _partitions: &'a [TopicPartition]) -> ListenerFuture<'a> {
        Box::pin(ready(()))
    }

    /// Called when the consumer has lost partitions without a chance to commit: they were already
    /// reassigned, or their offsets were reset. Records delivered from them can no longer be
    /// committed. If the consumer is no longer a group member, it cancels any
    /// [`RebalanceListener::revoked`] callback that is still running.
    fn lost<'a>(&'a self, _partitions: &'a [TopicPartition]) -> ListenerFuture<'a> {
        Box::pin(ready(()))
    }
}
