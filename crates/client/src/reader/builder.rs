//! Configures and starts a [`Reader`].

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tidelog_types::transaction::Isolation;
use tidelog_types::{PartitionId, TopicName, TopicPartition};
use tokio::sync::mpsc;
use tokio::task::JoinSet;

use super::discovery::Discovery;
use super::fetchers::Fetchers;
use super::{Position, Reader, Until};
use crate::admin::OffsetAt;
use crate::cluster::Cluster;
use crate::fetch::{FetchConfig, Source};
use crate::{Admin, Error, IntoTopicName, OutOfRange};

/// The default size of the fetch buffer.
const BUFFER_BYTES: usize = 32 << 20;

/// Configures and starts a [`Reader`].
#[derive(Debug)]
#[must_use]
pub struct ReaderBuilder {
    cluster: Arc<Cluster>,
    config: FetchConfig,
    buffer_bytes: usize,
    topics: Vec<(Result<TopicName, Error>, Option<PartitionId>, Position)>,
}

impl ReaderBuilder {
    pub(crate) fn new(cluster: Arc<Cluster>) -> Self {
        let config = FetchConfig::default();
        Self { cluster, config, buffer_bytes: BUFFER_BYTES, topics: Vec::new() }
    }

    /// Reads all partitions of `topic`, beginning at `start`.
    ///
    /// A reader without [`ReaderBuilder::until`] also finds partitions that are added later, within
    /// a few seconds, and reads them from their beginning.
    pub fn topic(mut self, topic: impl IntoTopicName, start: Position) -> Self {
        self.topics.push((topic.into_topic_name().map_err(Error::from), None, start));
        self
    }

    /// Reads one partition of `topic`, beginning at `start`. If a partition is added twice, the
    /// last position applies.
    pub fn partition(
        mut self,
        topic: impl IntoTopicName,
        partition: PartitionId,
        start: Position,
    ) -> Self {
        self.topics.push((topic.into_topic_name().map_err(Error::from), Some(partition), start));
        self
    }

    /// Sets where the reader stops. By default, it waits for new records indefinitely.
    pub fn until(mut self, until: Until) -> Self {
        self.config.until = until;
        self
    }

    /// Sets the size of the fetch buffer, which all partitions share. The default is 32 MiB, and
    /// each partition gets at least 64 KiB. A larger buffer trades memory for throughput.
    pub fn buffer_bytes(mut self, bytes: usize) -> Self {
        self.buffer_bytes = bytes;
        self
    }

    /// Sets how many bytes of records a broker collects before it sends a response. The broker
    /// waits at most 500 ms for them. The default is 1 and the maximum is 1 MiB. A larger value
    /// trades latency for efficiency.
    pub fn min_bytes(mut self, bytes: u32) -> Self {
        self.config.min_bytes = bytes.min(1 << 20);
        self
    }

    /// Sets which records of transactions are read. The default is [`Isolation::ReadCommitted`].
    pub fn isolation(mut self, isolation: Isolation) -> Self {
        self.config.isolation = isolation;
        self
    }

    /// Sets what the reader does if the next records of a partition were deleted. By default, that is
    /// an error.
    pub fn out_of_range(mut self, policy: OutOfRange) -> Self {
        self.config.out_of_range = policy;
        self
    }

    /// Sets how long a partition can be unavailable before the reader reports an error. The default
    /// is 60 s.
    ///
    /// Unless this is set, a leader that keeps refusing because of a limit is reported after 10 s.
    pub fn unavailable_timeout(mut self, within: Duration) -> Self {
        self.config.unavailable_timeout = within;
        self.config.refusal_timeout = within;
        self
    }

    /// Sets the largest size that a batch may have after decompression. The default is 64 MiB.
    pub fn decompressed_bytes_max(mut self, bytes: usize) -> Self {
        self.config.decompressed_bytes_max = bytes;
        self
    }

    /// Looks up the topics and starts fetching. [`Position::Latest`] is resolved before this
    /// returns, so the reader sees every record that is written afterwards.
    ///
    /// This method is cancel safe.
    ///
    /// # Errors
    /// If a topic or partition does not exist, or no broker responds. With [`Position::Latest`],
    /// also if a partition has no leader within the unavailable timeout.
    pub async fn build(self) -> Result<Reader, Error> {
        let Self { cluster, config, buffer_bytes, topics } = self;
        let (mut starts, mut followed) = (BTreeMap::new(), BTreeMap::new());
        for (topic, partition, start) in topics {
            let topic = topic?;
            if let Some(partition) = partition {
                let name = TopicPartition { topic, partition };
                let metadata = cluster.topic_of(&name).await?;
                starts.insert(name, (start, metadata.id));
                continue;
            }
            let metadata = cluster.fresh_topic(&topic).await?;
            for partition in (0..metadata.partitions).map(PartitionId) {
                let name = TopicPartition { topic: topic.clone(), partition };
                starts.insert(name, (start, metadata.id.clone()));
            }
            if config.until == Until::Never {
                followed.entry(topic).or_insert(metadata);
            }
        }
        let within = config.unavailable_timeout;
        let latest = starts.iter_mut().filter(|(_, (start, _))| *start == Position::Latest);
        let admin = Admin::new(Arc::clone(&cluster)).isolation(config.isolation);
        resolve_latest(&admin, latest.map(|(name, (start, _))| (name, start)), within).await?;
        let reporter = cluster.reporter().component("reader");
        let source = Source::new(Arc::clone(&cluster), config, Arc::clone(&reporter));
        let fetchers = Arc::new(Fetchers::new(source, buffer_bytes, starts.len()));
        reporter.measure_lag(Arc::downgrade(&fetchers), Fetchers::lag);
        let (chunks_to, chunks) = mpsc::unbounded_channel();
        let partitions = starts.keys().cloned().collect();
        for (name, (start, topic_id)) in starts {
            fetchers.start(name, topic_id, start, chunks_to.clone());
        }
        let mut discovery = JoinSet::new();
        if !followed.is_empty() {
            let (fetchers, chunks) = (Arc::clone(&fetchers), chunks_to.downgrade());
            discovery.spawn(Discovery { cluster, fetchers, chunks }.run(followed));
        }
        Ok(Reader::new(chunks, partitions, fetchers, discovery, reporter))
    }
}

/// Replaces each [`Position::Latest`] with the current high watermark. If this were left to the
/// first fetch, the reader would miss the records written between `build` and that fetch.
async fn resolve_latest<'a>(
    admin: &Admin,
    starts: impl Iterator<Item = (&'a TopicPartition, &'a mut Position)>,
    within: Duration,
) -> Result<(), Error> {
    let (names, positions): (Vec<_>, Vec<_>) = starts.unzip();
    if names.is_empty() {
        return Ok(());
    }
    let items = names.into_iter().map(|name| (name.clone(), OffsetAt::Latest)).collect();
    let ends = admin.list_offsets_within(items, within).await;
    for (position, (_, end)) in positions.into_iter().zip(ends) {
        *position = Position::Offset(end?.offset);
    }
    Ok(())
}
