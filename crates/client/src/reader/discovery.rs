//! Finds partitions that are added to a reader's topics, and reads them from their beginning.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tidelog_types::{PartitionId, TopicName, TopicPartition};
use tokio::sync::mpsc::WeakUnboundedSender;
use tokio::time::sleep;
use tracing::debug;

use super::Position;
use super::feed::Fed;
use super::fetchers::Fetchers;
use crate::cluster::{Cluster, TopicMetadata};

/// The base interval between checks for new partitions. The full interval adds
/// `REFRESH_PAUSE_PER_PARTITION` for each partition, and is at most the client's `metadata_age`.
const REFRESH_PAUSE: Duration = Duration::from_secs(2);

/// The interval between checks for new partitions grows by this much for each partition being read,
/// because large topics are expensive to describe.
const REFRESH_PAUSE_PER_PARTITION: Duration = Duration::from_millis(10);

/// The task that starts a fetcher for each new partition.
pub(super) struct Discovery {
    pub(super) cluster: Arc<Cluster>,
    pub(super) fetchers: Arc<Fetchers>,
    /// The channel that carries fetched records to the reader. This sender is weak, so that the
    /// channel still closes once all of the reader's partitions have failed.
    pub(super) chunks: WeakUnboundedSender<Fed>,
}

impl Discovery {
    /// Checks `topics` for new partitions periodically, until the reader ends or is dropped.
    pub(super) async fn run(self, topics: BTreeMap<TopicName, TopicMetadata>) {
        while self.chunks.strong_count() > 0 {
            let pause =
                REFRESH_PAUSE + REFRESH_PAUSE_PER_PARTITION * self.fetchers.share_buffer() as u32;
            sleep(pause.min(self.cluster.metadata_age())).await;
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
                    let Some(chunks) = self.chunks.upgrade() else { return };
                    self.fetchers.start(name, known.id.clone(), Position::Earliest, chunks);
                }
            }
        }
    }
}
