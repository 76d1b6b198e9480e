//! Keeps a view up to date from topics, and applies each record once.

use std::sync::Arc;
use std::time::Duration;

use tidelog_types::{Offset, TopicPartition};

use crate::{
    Client, HandlerError, HandlerErrorKind, IntoTopicName, ReadRecord, RunnerBuilder, StartPolicy,
};

/// How often a projection commits. A read with a token waits for that.
const COMMIT_INTERVAL: Duration = Duration::from_millis(10);

/// A store for a view, which saves its position together with its changes. See [`Client::project`].
pub trait Projection: Send + Sync + 'static {
    /// Returns the [`Batch::next`] that was last saved for a partition.
    fn position(
        &self,
        partition: &TopicPartition,
    ) -> impl Future<Output = Result<Option<Offset>, HandlerError>> + Send;

    /// Applies a batch and saves its `next` offset, atomically. It must fail instead if the saved
    /// position is no longer `previous`, because another process has then taken over the partition.
    fn apply(&self, batch: Batch) -> impl Future<Output = Result<(), HandlerError>> + Send;
}

/// Consecutive records of one partition that a view does not have yet.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Batch {
    /// The partition.
    pub partition: TopicPartition,
    /// The records, at least one.
    pub records: Vec<ReadRecord>,
    /// The position that the view had saved.
    pub previous: Option<Offset>,
    /// The position after these records.
    pub next: Offset,
}

impl Client {
    /// Returns a builder for a runner that feeds `topics` to a view, from their start.
    ///
    /// The runner commits after the view has saved. So [`Client::wait_for_group`] and
    /// [`Keys::after_group`](crate::keys::Keys::after_group) let a writer read its own writes from the
    /// view. To rebuild a view, start a new group with an empty store.
    ///
    /// A view must not skip records, so the runner retries every error until it succeeds. Only
    /// [`HandlerError::poison`] and a panic send a record to the dead-letter topic.
    pub fn project<T: IntoTopicName>(
        &self,
        group: impl Into<String>,
        topics: impl IntoIterator<Item = T>,
        view: impl Projection,
    ) -> RunnerBuilder {
        let view = Arc::new(view);
        let handler = move |records| {
            let view = Arc::clone(&view);
            async move { apply(&*view, records).await.map_err(never_skip) }
        };
        let runner = self.run_batches(group, topics, handler).start(StartPolicy::Earliest);
        runner.consumer(|consumer| consumer.auto_commit(COMMIT_INTERVAL))
    }
}

async fn apply(view: &impl Projection, mut records: Vec<ReadRecord>) -> Result<(), HandlerError> {
    let Some(last) = records.last() else { return Ok(()) };
    let (partition, next) = (
        TopicPartition { topic: last.topic.clone(), partition: last.partition },
        last.offset.next(),
    );
    let previous = view.position(&partition).await?;
    // After a crash or a rebalance, the group's offset can be behind the view's.
    records.retain(|record| Some(record.offset) >= previous);
    if records.is_empty() {
        Ok(())
    } else {
        view.apply(Batch { partition, records, previous, next }).await
    }
}

fn never_skip(error: HandlerError) -> HandlerError {
    match error.kind() {
        HandlerErrorKind::Transient => HandlerError::unavailable(error.to_string()),
        _ => error,
    }
}
