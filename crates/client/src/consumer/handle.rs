//! Everything that a consumer does apart from receiving records.

use std::collections::BTreeMap;
use std::sync::Arc;

use tidelog_types::{CollectTree, TopicPartition};
use tokio::sync::watch;

use super::commit::Commit;
use super::core::{Core, Subscription};
use super::cursor::Pause;
use super::{CommitError, ConsumeError};
use crate::admin::OffsetAt;
use crate::monitor::{Health, Monitor, Reporter};
use crate::{CommittedOffset, Error, IntoTopicName, OffsetCommit, Position, ReadPosition};

/// A consumer's lag in one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct PartitionLag {
    /// The partition.
    pub partition: TopicPartition,
    /// The number of records not yet delivered, or `None` until the leader has responded.
    pub records: Option<u64>,
    /// The number of records from the first one that is not marked as processed.
    pub unprocessed: Option<u64>,
}

/// Commits, seeks, pauses and observes a consumer from any task. Clones are cheap, and don't keep the
/// consumer running.
///
/// ```no_run
/// # async fn example(mut consumer: tidelog_client::Consumer) -> Result<(), Box<dyn std::error::Error>> {
/// let handle = consumer.handle();
/// tokio::spawn(async move {
///     loop {
///         tokio::time::sleep(std::time::Duration::from_secs(60)).await;
///         println!("{:?}", handle.lag());
///     }
/// });
/// while let Some(record) = consumer.recv().await? {
///     record.mark();
/// }
/// # Ok(()) }
/// ```
#[derive(Clone, derive_more::Debug)]
#[debug("ConsumerHandle {{ group: {:?}, .. }}", self.core.calls.group())]
pub struct ConsumerHandle {
    pub(super) core: Arc<Core>,
}

impl ConsumerHandle {
    /// Commits the records that are marked as processed, in all partitions.
    ///
    /// Dropping the future is harmless, but the commit may still take effect.
    ///
    /// # Errors
    /// Returns the first error, see [`CommitError`].
    pub async fn commit(&self) -> Result<(), CommitError> {
        if let Some(Err(failed @ CommitError::Failed(_))) = self.core.outcome.borrow().clone() {
            return Err(failed);
        }
        if self.monitor().health() == Health::Stopped {
            return Err(CommitError::Closed);
        }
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
        let (mut commits, mut ends, mut missing) = (Vec::new(), Vec::new(), None);
        for (partition, offset) in offsets {
            match self.core.cursor(&partition) {
                Some(cursor) => {
                    let mut offset = offset.into();
                    offset.leader_epoch =
                        offset.leader_epoch.or_else(|| cursor.epoch_before(offset.offset));
                    ends.push((Arc::clone(&cursor), offset.offset));
                    commits.push(Commit::new(cursor, offset));
                }
                None => drop(missing.get_or_insert(partition)),
            }
        }
        let outcome = self.core.commit(commits, self.core.cluster.request_timeout()).await;
        ends.into_iter().for_each(|(cursor, end)| cursor.mark_below(end));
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
        Ok(self.core.calls.fetch(&partitions, within).await?.into_iter().collect_tree())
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
    /// position cannot be looked up. [`super::Consumer::recv`] reports an offset that is out of range.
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
                cursor.pause(Pause::Application, paused);
            }
        }
        self.core.session.announce_change();
    }

    /// Returns the paused partitions.
    #[must_use]
    pub fn paused(&self) -> Vec<TopicPartition> {
        let owned = self.core.owned().into_iter().filter(|cursor| cursor.is_paused());
        owned.map(|cursor| cursor.partition.clone()).collect()
    }

    /// Returns the partitions that this consumer owns. There are none while its session has expired.
    #[must_use]
    pub fn assignment(&self) -> Vec<TopicPartition> {
        let owned = self.core.owned().into_iter().filter(|cursor| cursor.is_owned());
        owned.map(|cursor| cursor.partition.clone()).collect()
    }

    /// Returns the lag in each owned partition.
    #[must_use]
    pub fn lag(&self) -> Vec<PartitionLag> {
        self.core.owned().iter().map(|cursor| cursor.lag()).collect()
    }

    /// Returns the position in each owned partition.
    #[must_use]
    pub fn positions(&self) -> Vec<ReadPosition> {
        self.core.owned().iter().map(|cursor| cursor.position()).collect()
    }

    /// Replaces the subscription with `topics`. The partitions then move as in any rebalance.
    ///
    /// ```no_run
    /// # fn example(consumer: tidelog_client::Consumer) -> Result<(), tidelog_client::Error> {
    /// consumer.handle().subscribe(["orders", "refunds"])?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// If a name is invalid, or there is none.
    pub fn subscribe<T: IntoTopicName>(
        &self,
        topics: impl IntoIterator<Item = T>,
    ) -> Result<(), Error> {
        let topics = topics
            .into_iter()
            .map(IntoTopicName::into_topic_name)
            .collect::<Result<Vec<_>, _>>()?;
        if topics.is_empty() {
            return Err(crate::settings::invalid("topics", "", "subscribe to at least one topic"));
        }
        self.core.subscribe(Subscription { topics, pattern: None });
        Ok(())
    }

    /// Replaces the subscription with a pattern, see [`super::ConsumerBuilder::topic_pattern`]. An
    /// invalid pattern is a fatal error, which [`super::Consumer::recv`] reports.
    pub fn subscribe_pattern(&self, pattern: impl Into<String>) {
        self.core.subscribe(Subscription { topics: Vec::new(), pattern: Some(pattern.into()) });
    }

    /// Returns the consumer's health, lag, counters and events.
    #[must_use]
    pub fn monitor(&self) -> Monitor {
        Monitor(Arc::clone(self.reporter()))
    }

    pub(crate) fn reporter(&self) -> &Arc<Reporter> {
        &self.core.session.reporter
    }

    /// Returns a receiver that changes when a partition stops, is paused or can continue.
    pub(crate) fn changes(&self) -> watch::Receiver<()> {
        self.core.session.changes()
    }

    /// Permanently stops delivery from all partitions, before closing. Returns the error of one that
    /// could not be read.
    pub(crate) fn stop_delivery(&self) -> Option<ConsumeError> {
        let owned = self.core.owned();
        owned.iter().for_each(|cursor| cursor.stop());
        owned.iter().find_map(|cursor| cursor.failure())
    }
}
