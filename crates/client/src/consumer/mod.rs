//! The consumer, a group member that shares the partitions of its topics with the other members.
//!
//! The membership task sends heartbeats and applies assignment changes. Each owned partition has a
//! fetcher task and a cursor. The cursor buffers the fetched records, and tracks which of them the
//! application has marked as processed.
//!
//! ```text
//! leader ══> fetcher ─> cursor ─> recv
//!                         ^  │
//!                         │  └─ marks ─> commit ═══╗
//!                  membership ═══ heartbeat ═══════╬═> coordinator
//! ```

mod builder;
mod checks;
mod commit;
mod config;
mod core;
mod cursor;
mod error;
mod event;
mod finished;
mod handle;
mod heartbeat;
mod inputs;
mod lifecycle;
mod listener;
mod marks;
mod membership;
mod reconcile;
mod record;
mod session;
mod start;
mod streams;

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use futures_util::Stream;
use tidelog_types::TopicPartition;
use tidelog_types::sync::MutexExt;
use tokio::sync::{mpsc, oneshot};
use tokio::time::timeout;

pub use builder::ConsumerBuilder;
pub(crate) use cursor::{Cursor, Pause};
pub use error::{CommitError, ConsumeError};
pub(crate) use finished::UNFINISHED_MAX;
pub use handle::{ConsumerHandle, PartitionLag};
pub(crate) use inputs::Inputs;
pub use listener::AssignmentListener;
pub use record::ConsumerRecord;
pub use start::StartPolicy;
pub use streams::{PartitionStream, PartitionStreams};

use self::core::Core;
use crate::callback::TimeSlice;
use crate::cluster::ANY_BROKER;
use crate::monitor::Monitor;
use crate::{CommittedOffset, Error, OffsetCommit, Position, ReadPosition};
use event::{Event, Taken};

/// A member of a consumer group. It delivers the records of its assigned partitions, each partition
/// in offset order.
///
/// Delivery is at least once. Call [`Consumer::mark`] after you have processed a record. The
/// consumer commits each partition only up to its first unmarked record. After a crash, records
/// from that point on are delivered again, and none is skipped. A rebalance waits for the records that
/// are in use, so it repeats none.
///
/// Heartbeats run in the background, so slow processing does not end the membership unless you set
/// a [`ConsumerBuilder::processing_deadline`]. The consumer also implements [`Stream`].
///
/// ```no_run
/// # async fn example(client: tidelog_client::Client) -> Result<(), Box<dyn std::error::Error>> {
/// use tidelog_client::StartPolicy;
///
/// let consumer = client.consumer("billing").topics(["orders"]).start(StartPolicy::Earliest);
/// let mut consumer = consumer.build().await?;
/// while let Some(record) = consumer.recv().await? {
///     println!("{}: {:?}", record.offset, record.value);
///     consumer.mark(&record);
///     # break;
/// }
/// consumer.close().await?;
/// # Ok(())
/// # }
/// ```
///
/// If it is dropped without [`Consumer::close`], it commits and leaves the group in the background,
/// on a best-effort basis.
#[derive(derive_more::Debug)]
#[debug(
    "Consumer {{ group: {:?}, assignment: {:?}, .. }}", handle.core.calls.group(), self.assignment()
)]
pub struct Consumer {
    handle: ConsumerHandle,
    events: mpsc::UnboundedReceiver<Event>,
    /// The partition whose buffered records the application is currently receiving.
    current: Option<Arc<Cursor>>,
    slice: TimeSlice,
    /// Dropping this makes the background task leave the group.
    close: oneshot::Sender<()>,
    ended: bool,
}

impl Consumer {
    fn new(
        core: Arc<Core>,
        events: mpsc::UnboundedReceiver<Event>,
        close: oneshot::Sender<()>,
    ) -> Self {
        let (handle, slice) = (ConsumerHandle { core }, TimeSlice::default());
        Self { handle, events, current: None, slice, close, ended: false }
    }

    /// Returns the next record, or `None` after a fatal error.
    ///
    /// This method is cancel safe: no record is lost.
    ///
    /// # Errors
    /// See [`ConsumeError`] for how to react. An error in one partition does not stop the others.
    pub async fn recv(&mut self) -> Result<Option<ConsumerRecord>, ConsumeError> {
        poll_fn(|cx| self.poll_recv(cx)).await
    }

    /// Returns up to `max` records from one partition, waiting up to `wait` if none is buffered.
    /// Returns an empty list on timeout, and `None` after a fatal error.
    ///
    /// ```no_run
    /// # async fn example(mut consumer: tidelog_client::Consumer) -> Result<(), Box<dyn std::error::Error>> {
    /// while let Some(records) = consumer.recv_batch(500, std::time::Duration::from_secs(1)).await? {
    ///     println!("storing {} rows", records.len());
    ///     records.iter().for_each(|record| record.mark());
    /// }
    /// # Ok(()) }
    /// ```
    ///
    /// This method is cancel safe: no record is lost.
    ///
    /// # Errors
    /// The same as [`Consumer::recv`]. Records that precede an error are returned first.
    pub async fn recv_batch(
        &mut self,
        max: usize,
        wait: Duration,
    ) -> Result<Option<Vec<ConsumerRecord>>, ConsumeError> {
        if max == 0 {
            return Ok(Some(Vec::new()));
        }
        poll_fn(|cx| self.slice.poll(cx)).await;
        // A timeout cannot lose records: `poll_batch` takes records out of the buffer only in the
        // call that returns them.
        let batch = poll_fn(|cx| self.poll_batch(cx, max));
        timeout(wait, batch).await.unwrap_or_else(|_| Ok(Some(Vec::new())))
    }

    /// Like [`Consumer::recv_batch`], but returns `None` at once if nothing is buffered.
    pub(crate) async fn try_recv_batch(
        &mut self,
        max: usize,
    ) -> Option<Result<Option<Vec<ConsumerRecord>>, ConsumeError>> {
        match poll_fn(|cx| Poll::Ready(self.poll_batch(cx, max))).await {
            Poll::Ready(received) => Some(received),
            Poll::Pending => None,
        }
    }

    /// Splits the consumer into one stream per assigned partition, including partitions assigned
    /// later. [`Consumer::recv`] then returns `None`, and the other methods work as before. A
    /// second call moves the partitions to the new streams.
    ///
    /// ```no_run
    /// # async fn example(mut consumer: tidelog_client::Consumer)
    /// # -> Result<(), Box<dyn std::error::Error>> {
    /// use futures_util::StreamExt;
    ///
    /// let mut partitions = consumer.partition_streams();
    /// while let Some(partition) = partitions.next().await {
    ///     let mut partition = partition?;
    ///     tokio::spawn(async move {
    ///         while let Some(Ok(record)) = partition.next().await {
    ///             record.mark();
    ///         }
    ///     });
    /// }
    /// # Ok(())
    /// # }
    /// ```
    pub fn partition_streams(&mut self) -> PartitionStreams {
        (self.current, self.ended) = (None, true);
        let core = Arc::clone(&self.handle.core);
        PartitionStreams { events: core.split(), core }
    }

    /// Marks a record as processed, so that the next auto commit or [`Consumer::commit`] includes
    /// it. Records can be marked in any order. This has no effect if the consumer has since lost
    /// the partition.
    pub fn mark(&self, record: &ConsumerRecord) {
        record.mark();
    }

    /// See [`ConsumerHandle::commit`].
    ///
    /// # Errors
    /// Returns the first error, see [`CommitError`].
    pub async fn commit(&self) -> Result<(), CommitError> {
        self.handle.commit().await
    }

    /// See [`ConsumerHandle::commit_offsets`].
    ///
    /// # Errors
    /// If the consumer does not own a partition, or the commit fails.
    pub async fn commit_offsets<O: Into<OffsetCommit>>(
        &self,
        offsets: impl IntoIterator<Item = (TopicPartition, O)>,
    ) -> Result<(), CommitError> {
        self.handle.commit_offsets(offsets).await
    }

    /// See [`ConsumerHandle::committed`].
    ///
    /// # Errors
    /// If the group's coordinator does not respond in time.
    pub async fn committed(
        &self,
        partitions: impl IntoIterator<Item = TopicPartition>,
    ) -> Result<BTreeMap<TopicPartition, Option<CommittedOffset>>, Error> {
        self.handle.committed(partitions).await
    }

    /// See [`ConsumerHandle::seek`].
    ///
    /// # Errors
    /// If the consumer does not own the partition, or the position cannot be looked up.
    pub async fn seek(&self, partition: &TopicPartition, to: Position) -> Result<(), Error> {
        self.handle.seek(partition, to).await
    }

    /// See [`ConsumerHandle::pause`].
    pub fn pause(&self, partitions: impl IntoIterator<Item = TopicPartition>) {
        self.handle.pause(partitions);
    }

    /// Resumes delivery from `partitions`.
    pub fn resume(&self, partitions: impl IntoIterator<Item = TopicPartition>) {
        self.handle.resume(partitions);
    }

    /// Returns the paused partitions.
    #[must_use]
    pub fn paused(&self) -> Vec<TopicPartition> {
        self.handle.paused()
    }

    /// See [`ConsumerHandle::assignment`].
    #[must_use]
    pub fn assignment(&self) -> Vec<TopicPartition> {
        self.handle.assignment()
    }

    /// Returns the lag in each owned partition.
    #[must_use]
    pub fn lag(&self) -> Vec<PartitionLag> {
        self.handle.lag()
    }

    /// Returns the position in each owned partition.
    #[must_use]
    pub fn positions(&self) -> Vec<ReadPosition> {
        self.handle.positions()
    }

    /// Returns a handle, with which other tasks can use the consumer while this one receives.
    #[must_use]
    pub fn handle(&self) -> ConsumerHandle {
        self.handle.clone()
    }

    /// Returns the consumer's health, lag, counters and events.
    #[must_use]
    pub fn monitor(&self) -> Monitor {
        self.handle.monitor()
    }

    /// Stops delivery, calls the rebalance listener, waits for the records that are in use (see
    /// [`ConsumerBuilder::drain_timeout`]), commits the marked ones and leaves the group.
    /// A static member commits but stays in the group, see [`ConsumerBuilder::instance_id`].
    ///
    /// This method is cancel safe: closing continues in the background.
    ///
    /// # Errors
    /// If the final commit or a callback fails, or the consumer cannot leave the group.
    pub async fn close(self) -> Result<(), CommitError> {
        let Self { handle: ConsumerHandle { core }, close, .. } = self;
        drop(close);
        // The application's callbacks get the rebalance timeout, and the rest is for the requests.
        let after = core.config.rebalance_timeout + core.cluster.request_timeout() * 2;
        let mut outcome = core.outcome.subscribe();
        let ended = timeout(after, outcome.wait_for(Option::is_some)).await;
        let timed_out = || match *core.unfinished_callback.locked() {
            Some(callback) => {
                let reason = format!("it has not returned within {} ms", after.as_millis());
                CommitError::Failed(Box::new(ConsumeError::Callback { callback, reason }))
            }
            None => CommitError::Leave(Box::new(Error::TimedOut {
                address: ANY_BROKER.to_owned(),
                after,
            })),
        };
        ended.ok().and_then(|outcome| outcome.ok()?.clone()).unwrap_or_else(|| Err(timed_out()))
    }

    fn poll_recv(
        &mut self,
        cx: &mut Context<'_>,
    ) -> Poll<Result<Option<ConsumerRecord>, ConsumeError>> {
        self.handle.core.record_poll();
        let now = ready!(self.slice.poll(cx));
        while let Some(cursor) = ready!(self.poll_ready(cx))? {
            let (taken, over) = cursor.take(now);
            if !over {
                self.current = Some(cursor);
            }
            match taken {
                Taken::Record(record) => return Poll::Ready(Ok(Some(record))),
                Taken::Failure(error) => return Poll::Ready(Err(error)),
                Taken::Nothing | Taken::Ended => {}
            }
        }
        Poll::Ready(Ok(None))
    }

    fn poll_batch(
        &mut self,
        cx: &mut Context<'_>,
        max: usize,
    ) -> Poll<Result<Option<Vec<ConsumerRecord>>, ConsumeError>> {
        self.handle.core.record_poll();
        while let Some(cursor) = ready!(self.poll_ready(cx))? {
            let records = cursor.take_many(max)?;
            if !records.is_empty() {
                return Poll::Ready(Ok(Some(records)));
            }
        }
        Poll::Ready(Ok(None))
    }

    /// Polls for the next partition to deliver from. Returns `None` once the consumer has ended.
    fn poll_ready(
        &mut self,
        cx: &mut Context<'_>,
    ) -> Poll<Result<Option<Arc<Cursor>>, ConsumeError>> {
        if self.current.is_none() && !self.ended {
            match ready!(self.slice.pass(self.events.poll_recv(cx))) {
                Some(Event::Ready(cursor)) => self.current = Some(cursor),
                Some(Event::Failed(error)) => return Poll::Ready(Err(error)),
                Some(Event::Ended) | None => self.ended = true,
            }
        }
        Poll::Ready(Ok(self.current.take()))
    }
}

impl Stream for Consumer {
    type Item = Result<ConsumerRecord, ConsumeError>;

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.get_mut().poll_recv(cx).map(Result::transpose)
    }
}
