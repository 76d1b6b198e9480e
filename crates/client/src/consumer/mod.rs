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
mod commit;
mod core;
mod cursor;
mod error;
mod event;
mod heartbeat;
mod inputs;
mod listener;
mod marks;
mod membership;
mod reconcile;
mod record;
mod start;
mod streams;

use std::collections::BTreeMap;
use std::fmt;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use futures_util::Stream;
use tidelog_types::TopicPartition;
use tokio::sync::{mpsc, oneshot};
use tokio::time::timeout;

pub use builder::ConsumerBuilder;
pub use error::{CommitError, ConsumeError};
pub(crate) use inputs::{ConsumerHandle, Inputs};
pub use listener::{ListenerFuture, RebalanceListener};
pub use record::ConsumerRecord;
pub use start::StartPolicy;
pub use streams::{PartitionStream, PartitionStreams};

use self::core::Core;
use crate::admin::OffsetAt;
use crate::{CommittedOffset, Error, OffsetCommit, Position, ReadPosition};
use commit::Commit;
use cursor::Cursor;
use event::{Event, Taken};
use membership::Closed;

/// A consumer's lag in one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct PartitionLag {
    /// The partition.
    pub partition: TopicPartition,
    /// The number of records not yet delivered, or `None` until the leader has responded.
    pub records: Option<u64>,
}

/// A member of a consumer group. It delivers the records of its assigned partitions, each partition
/// in offset order.
///
/// Delivery is at least once. Call [`Consumer::mark`] after you have processed a record. The
/// consumer commits each partition only up to its first unmarked record. After a crash or a
/// rebalance, records from that point on are delivered again, and none is skipped.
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
pub struct Consumer {
    core: Arc<Core>,
    events: mpsc::UnboundedReceiver<Event>,
    /// The partition whose buffered records the application is currently receiving.
    current: Option<Arc<Cursor>>,
    close: oneshot::Sender<Closed>,
    ended: bool,
}

impl Consumer {
    /// Returns the next record, or `None` after a fatal error.
    ///
    /// This method is cancel safe: no record is lost.
    ///
    /// # Errors
    /// See [`ConsumeError`] for how to react. An error in one partition does not stop the others.
    pub async fn recv(&mut self) -> Result<Option<ConsumerRecord>, ConsumeError> {
        std::future::poll_fn(|cx| self.poll_recv(cx)).await
    }

    /// Returns up to `max` records from one partition, waiting up to `wait` if none is buffered.
    /// Returns an empty list on timeout, and `None` after a fatal error.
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
        // A timeout cannot lose records: `poll_batch` takes records out of the buffer only in the
        // call that returns them.
        let batch = std::future::poll_fn(|cx| self.poll_batch(cx, max));
        timeout(wait, batch).await.unwrap_or_else(|_| Ok(Some(Vec::new())))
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
        PartitionStreams { core: Arc::clone(&self.core), events: self.core.split() }
    }

    /// Marks a record as processed, so that the next auto commit or [`Consumer::commit`] includes
    /// it. Records can be marked in any order. This has no effect if the consumer has since lost
    /// the partition.
    pub fn mark(&self, record: &ConsumerRecord) {
        record.mark();
    }

    /// Commits the records that are marked as processed, in all partitions.
    ///
    /// Dropping the future is harmless, but the commit may still take effect.
    ///
    /// # Errors
    /// Returns the first error, see [`CommitError`].
    pub async fn commit(&self) -> Result<(), CommitError> {
        let within = self.core.cluster.request_timeout();
        self.core.commit_marked(&self.core.owned(), within).await
    }

    /// Commits the given offsets, regardless of which records are marked. An offset below the
    /// committed one has no effect: only [`crate::Admin::seek_group`] moves a group backwards.
    ///
    /// Dropping the future is harmless, but the commit may still take effect.
    ///
    /// # Errors
    /// [`CommitError::NotHeld`] if the consumer does not own a partition, or else the first error.
    /// The other offsets are still committed.
    pub async fn commit_offsets<O: Into<OffsetCommit>>(
        &self,
        offsets: impl IntoIterator<Item = (TopicPartition, O)>,
    ) -> Result<(), CommitError> {
        let (mut commits, mut missing) = (Vec::new(), None);
        for (partition, offset) in offsets {
            match self.core.cursor(&partition) {
                Some(cursor) => {
                    let mut offset = offset.into();
                    offset.leader_epoch =
                        offset.leader_epoch.or_else(|| cursor.epoch_before(offset.offset));
                    commits.push(Commit::new(cursor, offset));
                }
                None => drop(missing.get_or_insert(partition)),
            }
        }
        let outcome = self.core.commit(commits, self.core.cluster.request_timeout()).await;
        match missing {
            Some(partition) => Err(CommitError::NotHeld { partition, maybe_written: false }),
            None => outcome,
        }
    }

    /// Returns the group's committed offsets, also for partitions that other members own. The
    /// result includes every commit that was acknowledged before this call.
    ///
    /// This method is cancel safe.
    ///
    /// # Errors
    /// If the group's coordinator does not respond in time.
    pub async fn committed(
        &self,
        partitions: impl IntoIterator<Item = TopicPartition>,
    ) -> Result<BTreeMap<TopicPartition, Option<CommittedOffset>>, Error> {
        let partitions = partitions.into_iter().collect::<Vec<_>>();
        if partitions.is_empty() {
            return Ok(BTreeMap::new());
        }
        let within = self.core.cluster.request_timeout();
        Ok(self.core.calls.fetch(&partitions, within).await?.into_iter().collect())
    }

    /// Moves this consumer's position in a partition. Records that you already marked as processed
    /// are still committed, but records delivered before the seek can no longer be marked. The seek
    /// itself does not change the committed offset. That offset advances only when you mark later
    /// records.
    ///
    /// This method is cancel safe: the position changes only if it completes.
    ///
    /// # Errors
    /// [`Error::NotAssigned`] if the consumer does not own the partition, or another error if the
    /// position cannot be looked up. [`Consumer::recv`] reports an offset that is out of range.
    pub async fn seek(&self, partition: &TopicPartition, to: Position) -> Result<(), Error> {
        let not_assigned = || Error::NotAssigned { partition: partition.clone() };
        let cursor = self.core.cursor(partition).ok_or_else(not_assigned)?;
        let at = match to {
            Position::Offset(offset) => OffsetAt::Offset(offset),
            Position::Earliest => OffsetAt::Earliest,
            Position::Latest => OffsetAt::Latest,
            Position::Timestamp(time) => OffsetAt::Timestamp(time),
        };
        let offset = match at {
            OffsetAt::Offset(offset) => offset,
            at => {
                let listed = self.core.admin().list_offsets([(partition.clone(), at)]).await;
                let (_, listed) = listed.into_iter().next().ok_or_else(not_assigned)?;
                listed?.offset
            }
        };
        let cursor = self.core.restart(&cursor)?;
        self.core.start_at(cursor, offset);
        Ok(())
    }

    /// Pauses delivery from `partitions`. Fetched records stay buffered. Partitions that the
    /// consumer does not own are ignored, and a partition that is lost and assigned again is no
    /// longer paused.
    pub fn pause(&self, partitions: impl IntoIterator<Item = TopicPartition>) {
        self.set_paused(partitions, true);
    }

    /// Resumes delivery from `partitions`.
    pub fn resume(&self, partitions: impl IntoIterator<Item = TopicPartition>) {
        self.set_paused(partitions, false);
    }

    fn set_paused(&self, partitions: impl IntoIterator<Item = TopicPartition>, paused: bool) {
        for partition in partitions {
            if let Some(cursor) = self.core.cursor(&partition) {
                cursor.pause(paused);
            }
        }
    }

    /// Returns the paused partitions.
    #[must_use]
    pub fn paused(&self) -> Vec<TopicPartition> {
        let owned = self.core.owned().into_iter().filter(|cursor| cursor.is_paused());
        owned.map(|cursor| cursor.partition.clone()).collect()
    }

    /// Returns the partitions that this consumer owns.
    #[must_use]
    pub fn assignment(&self) -> Vec<TopicPartition> {
        self.core.owned().iter().map(|cursor| cursor.partition.clone()).collect()
    }

    /// Returns the number of undelivered records in each owned partition.
    #[must_use]
    pub fn lag(&self) -> Vec<PartitionLag> {
        let lag = |cursor: &Arc<Cursor>| PartitionLag {
            partition: cursor.partition.clone(),
            records: cursor.lag(),
        };
        self.core.owned().iter().map(lag).collect()
    }

    /// Returns the position in each owned partition.
    #[must_use]
    pub fn positions(&self) -> Vec<ReadPosition> {
        self.core.owned().iter().map(|cursor| cursor.position()).collect()
    }

    /// Stops delivery, calls the rebalance listener, commits the marked records and leaves the
    /// group. A static member commits but stays in the group, see [`ConsumerBuilder::instance_id`].
    ///
    /// This method is cancel safe: closing continues in the background.
    ///
    /// # Errors
    /// If the final commit fails, or the consumer cannot leave the group.
    pub async fn close(self) -> Result<(), CommitError> {
        let (reply, closed) = oneshot::channel();
        if self.close.send(reply).is_err() {
            // A fatal error has already ended the consumer's group membership, so it has no
            // partitions left to release.
            return Ok(());
        }
        closed.await.unwrap_or(Ok(()))
    }

    pub(crate) fn handle(&self) -> ConsumerHandle {
        ConsumerHandle(Arc::clone(&self.core))
    }

    fn poll_recv(
        &mut self,
        cx: &mut Context<'_>,
    ) -> Poll<Result<Option<ConsumerRecord>, ConsumeError>> {
        self.core.record_poll();
        while let Some(cursor) = ready!(self.poll_ready(cx))? {
            let (taken, over) = cursor.take();
            if over {
                self.current = None;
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
        self.core.record_poll();
        let mut records = Vec::new();
        while let Some(cursor) = ready!(self.poll_ready(cx))? {
            let (failure, over) = cursor.take_many(max, &mut records);
            if over {
                self.current = None;
            }
            match failure {
                Some(error) => return Poll::Ready(Err(error)),
                None if !records.is_empty() => return Poll::Ready(Ok(Some(records))),
                None => {}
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
            match ready!(self.events.poll_recv(cx)) {
                Some(Event::Ready(cursor)) => self.current = Some(cursor),
                Some(Event::Failed(error)) => return Poll::Ready(Err(error)),
                Some(Event::Ended) | None => self.ended = true,
            }
        }
        Poll::Ready(Ok(self.current.clone()))
    }
}

impl Stream for Consumer {
    type Item = Result<ConsumerRecord, ConsumeError>;

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.get_mut().poll_recv(cx).map(Result::transpose)
    }
}

impl fmt::Debug for Consumer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Consumer")
            .field("group", self.core.calls.group())
            .field("assignment", &self.assignment())
            .finish_non_exhaustive()
    }
}
