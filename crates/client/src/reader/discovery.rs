//! Finds partitions that are added to a reader's topics, and reads them from their beginning.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tidelog_types::{PartitionId, TopicName, TopicPartition};
use tokio::sync::mpsc::WeakUnboundedSender;
use tokio::task::JoinSet;
use tokio::time::sleep;
use tracing::debug;

use super::Position;
use crate::cluster::{Cluster, TopicMetadata};
use crate::fetch::{Chunk, Credit, Fetcher, Source};

/// The base interval between checks for new partitions. The full interval adds
/// `REFRESH_PAUSE_PER_PARTITION` for each partition, and is at most the client's `metadata_age`.
const REFRESH_PAUSE: Duration = Duration::from_secs(2);

/// The interval between checks for new partitions grows by this much for each partition being read,
/// because large topics are expensive to describe.
const REFRESH_PAUSE_PER_PARTITION: Duration = Duration::from_millis(10);

/// The task that starts a fetcher for each new partition.
pub(super) struct Discovery {
    pub(super) cluster: Arc<Cluster>,
    pub(super) source: Arc<Source>,
    pub(super) credit: Credit,
    pub(super) buffer_bytes: usize,
    /// The channel that carries fetched records to the reader. This sender is weak, so that the
    /// channel still closes once all of the reader's partitions have failed.
    pub(super) chunks: WeakUnboundedSender<Chunk>,
    /// The partitions that already have a fetcher.
    pub(super) reading: BTreeSet<TopicPartition>,
}

impl Discovery {
    /// Checks `topics` for new partitions periodically, until the reader ends or is dropped.
    pub(super) async fn run(mut self, topics: BTreeMap<TopicName, TopicMetadata>) {
        let mut fetchers = JoinSet::new();
        while self.chunks.strong_count() > 0 {
            sleep(self.pause()).await;
            for (topic, known) in &topics {
                if let Err(err) = self.cluster.refresh(topic, None).await {
                    debug!(%topic, %err, "cannot check the topic for new partitions");
                }
                // Skip a topic whose id has changed: it was deleted and re-created. The tasks that
                // fetch the old topic's partitions report that as an error.
                let current = self.cluster.metadata().topic(topic);
                let Some(current) = current.filter(|it| it.id == known.id) else { continue };
                for partition in (known.partitions..current.partitions).map(PartitionId) {
                    let name = TopicPartition { topic: topic.clone(), partition };
                    self.read(name, &known.id, &mut fetchers);
                }
            }
        }
    }

    fn pause(&self) -> Duration {
        let pause = REFRESH_PAUSE + REFRESH_PAUSE_PER_PARTITION * self.reading.len() as u32;
        pause.min(self.cluster.metadata_age())
    }

    /// Starts a fetcher for the partition, unless it has one.
    fn read(&mut self, name: TopicPartition, topic_id: &str, fetchers: &mut JoinSet<()>) {
        let Some(chunks) = self.chunks.upgrade() else { return };
        if !self.reading.insert(name.clone()) {
            return;
        }
        self.credit.divide(self.buffer_bytes, self.reading.len());
        let (source, credit) = (Arc::clone(&self.source), self.credit.clone());
        let (topic_id, start) = (topic_id.to_owned(), Position::Earliest);
        let fetcher = Fetcher::new(source, name, topic_id, start, None, credit, chunks);
        fetchers.spawn(async move { _ = fetcher.run().await });
    }
}
