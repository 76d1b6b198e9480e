//! Callbacks for changes to a consumer's assignment.

use std::future::{Future, ready};
use std::sync::Arc;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use tidelog_types::sync::MutexExt;
use tidelog_types::{TopicPartition, with_sources};

use super::core::Core;
use super::{ConsumeError, ConsumerHandle};
use crate::BoxError;
use crate::callback::supervise;
use crate::monitor::EventKind;

/// Receives callbacks when partitions are assigned, revoked or lost. The callbacks run one at a time,
/// and heartbeats continue while they run.
///
/// If a callback fails or panics, the consumer commits its marked records, leaves the group, and
/// reports [`ConsumeError::Callback`].
///
/// ```no_run
/// # async fn stored_offset(_: &TopicPartition) -> std::io::Result<Offset> { unimplemented!() }
/// use tidelog_client::{AssignmentListener, BoxError, ConsumerHandle, Offset, Position, TopicPartition};
///
/// struct Resume;
///
/// impl AssignmentListener for Resume {
///     async fn assigned(&self, consumer: &ConsumerHandle, partitions: &[TopicPartition]) -> Result<(), BoxError> {
///         for partition in partitions {
///             consumer.seek(partition, Position::Offset(stored_offset(partition).await?)).await?;
///         }
///         Ok(())
///     }
/// }
/// ```
pub trait AssignmentListener: Send + Sync + 'static {
    /// Called when partitions are assigned, before any of their records is delivered.
    fn assigned(
        &self,
        _consumer: &ConsumerHandle,
        _partitions: &[TopicPartition],
    ) -> impl Future<Output = Result<(), BoxError>> + Send {
        ready(Ok(()))
    }

    /// Called when partitions are revoked, after their delivery has stopped. You can still mark and
    /// commit their records. The consumer then waits for the records that are still in use, commits,
    /// and releases the partitions. A runner finishes its running calls before this one.
    ///
    /// If all that takes longer than the rebalance timeout, the coordinator removes the member.
    fn revoked(
        &self,
        _consumer: &ConsumerHandle,
        _partitions: &[TopicPartition],
    ) -> impl Future<Output = Result<(), BoxError>> + Send {
        ready(Ok(()))
    }

    /// Called when the consumer has lost partitions without a chance to commit: they were already
    /// reassigned, or their offsets were reset. If the consumer is no longer a group member, it first
    /// cancels any other callback that is still running.
    fn lost(
        &self,
        _consumer: &ConsumerHandle,
        _partitions: &[TopicPartition],
    ) -> impl Future<Output = Result<(), BoxError>> + Send {
        ready(Ok(()))
    }
}

/// Which callback to call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Change {
    Assigned,
    Revoked,
    Lost,
}

/// A listener without its type.
pub(super) type Listener = Box<
    dyn Fn(Change, ConsumerHandle, Vec<TopicPartition>) -> BoxFuture<'static, Result<(), BoxError>>
        + Send
        + Sync,
>;

pub(super) fn erase(listener: impl AssignmentListener) -> Listener {
    let listener = Arc::new(listener);
    Box::new(move |change, consumer, partitions| {
        let listener = Arc::clone(&listener);
        async move {
            match change {
                Change::Assigned => listener.assigned(&consumer, &partitions).await,
                Change::Revoked => listener.revoked(&consumer, &partitions).await,
                Change::Lost => listener.lost(&consumer, &partitions).await,
            }
        }
        .boxed()
    })
}

impl Core {
    /// Calls the application's listener, if it has one.
    pub(super) async fn call_listener(
        self: &Arc<Self>,
        change: Change,
        partitions: Vec<TopicPartition>,
    ) -> Result<(), ConsumeError> {
        let Some(listener) = &self.listener else { return Ok(()) };
        let callback = match change {
            Change::Assigned => "assigned",
            Change::Revoked => "revoked",
            Change::Lost => "lost",
        };
        let call = listener(change, ConsumerHandle { core: Arc::clone(self) }, partitions);
        let describe = || format!("the callback `{callback}`");
        *self.unfinished_callback.locked() = Some(callback);
        let result =
            supervise(&self.session.reporter, EventKind::SlowCallback, describe, call).await;
        *self.unfinished_callback.locked() = None;
        let result = result.and_then(|returned| returned.map_err(|error| with_sources(&*error)));
        result.map_err(|reason| ConsumeError::Callback { callback, reason })
    }
}
