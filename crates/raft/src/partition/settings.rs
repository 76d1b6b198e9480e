//! A partition's configuration, and how to get its latest version.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use tidelog_state::partition::CompactionPolicy;
use tidelog_state::queue::Tables;
use tidelog_types::{Durability, Offset, RaftGroupId};
use tokio::time::{Instant, timeout};

use super::Partition;

/// The settings that a partition takes from its topic's configuration.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PartitionConfig {
    /// The size at which a segment rolls. Smaller segments mean more files, and larger ones make
    /// retention less precise.
    pub segment_bytes: u64,
    /// The age after which a closed segment may be deleted. `None` is unlimited.
    pub retention: Option<Duration>,
    /// The log size above which the oldest closed segments may be deleted. `None` is unlimited.
    pub retention_bytes: Option<u64>,
    /// The size of the retained records at which producers are refused, and at which rolling, retention
    /// and compaction stop waiting for further writes. `None` is unlimited.
    pub bytes_max: Option<u64>,
    /// The age at which a segment rolls even if it is not full.
    pub segment_age: Duration,
    /// The compaction policy, or `None` if the log is not compacted.
    pub compaction: Option<CompactionPolicy>,
    /// Whether an ack waits for fsync.
    pub durability: Durability,
    /// Whether the partition's set of replicas is stable: no reassignment is in progress, and no
    /// removed replica still has data. While this is false, compaction keeps tombstones, because a
    /// removed replica could return without having seen them.
    pub is_settled: bool,
}

impl Default for PartitionConfig {
    fn default() -> Self {
        Self {
            segment_bytes: 64 * 1024 * 1024,
            retention: Some(Duration::from_secs(7 * 24 * 60 * 60)),
            retention_bytes: None,
            bytes_max: None,
            segment_age: Duration::from_secs(7 * 24 * 60 * 60),
            compaction: None,
            durability: Durability::Fsync,
            is_settled: true,
        }
    }
}

/// A source of up-to-date partition configurations, for decisions that must not use stale metadata.
pub trait Configs: Send + Sync + fmt::Debug + 'static {
    /// Waits until this node has every metadata change made before the call. Returns `false` if
    /// that cannot be confirmed.
    fn catch_up(&self) -> BoxFuture<'_, bool>;

    /// Returns a partition's configuration from the local metadata, or `None` if the partition
    /// doesn't exist.
    fn config(&self, group: RaftGroupId) -> Option<PartitionConfig>;

    /// Returns the age below which retention deletes none of a partition's records.
    fn age_min(&self, _group: RaftGroupId) -> Option<Duration> {
        None
    }

    /// Returns the topic's own `retention.ms`, also while [`PartitionConfig::retention`] suspends it.
    fn topic_retention(&self, _group: RaftGroupId) -> Option<Duration> {
        None
    }

    /// The offset from which neither retention nor compaction may remove records, because the configuration
    /// may be older than they are.
    fn cleanable_end(&self, _group: RaftGroupId) -> Option<Offset> {
        None
    }

    /// Whether retention must delete nothing, because a protected queue does not retain its records
    /// through `tables` yet.
    fn awaits_queue(&self, _group: RaftGroupId, _tables: &Tables) -> bool {
        false
    }
}

/// How long to wait for this node's metadata to catch up with the controller. It must be shorter
/// than `CLEAN_TIMEOUT`, the time that the periodic cleaning allows for each partition.
const REFRESH_TIMEOUT: Duration = Duration::from_millis(500);

/// How stale this node's metadata may be when a partition uses it to decide what to delete. With a
/// lower limit, the node must refresh its metadata more often while it cleans many partitions.
const REFRESH_AGE_MAX: Duration = Duration::from_secs(1);

/// Supplies up-to-date partition configurations during one round of retention or compaction. It
/// first refreshes the node's metadata when a partition is about to delete data. A round may take
/// hours, so it refreshes the metadata again whenever that is older than `REFRESH_AGE_MAX`.
#[derive(Debug, Default)]
pub(crate) struct LatestConfigs {
    configs: Option<Arc<dyn Configs>>,
    /// Whether the last attempt to bring this node's metadata up to date succeeded, and when it
    /// began. `None` before the first attempt.
    refreshed: tokio::sync::Mutex<Option<(bool, Instant)>>,
}

impl LatestConfigs {
    /// Looks up partition configurations in `configs`. If that is `None`, each partition uses the
    /// configuration that it was last given.
    pub(crate) fn new(configs: Option<Arc<dyn Configs>>) -> Self {
        Self { configs, refreshed: tokio::sync::Mutex::default() }
    }

    /// See [`Configs::age_min`].
    pub(crate) fn age_min(&self, partition: &Partition) -> Option<Duration> {
        self.configs.as_ref()?.age_min(partition.group())
    }

    /// See [`Configs::topic_retention`].
    pub(crate) fn topic_retention(&self, partition: &Partition) -> Option<Duration> {
        let own =
            self.configs.as_ref().and_then(|configs| configs.topic_retention(partition.group()));
        own.or(partition.config().retention)
    }

    /// Limits `end` to [`Configs::cleanable_end`].
    pub(crate) fn cleanable(&self, partition: &Partition, end: Offset) -> Offset {
        let limit =
            self.configs.as_ref().and_then(|configs| configs.cleanable_end(partition.group()));
        limit.map_or(end, |limit| limit.min(end))
    }

    /// See [`Configs::awaits_queue`].
    pub(crate) fn awaits_queue(&self, partition: &Partition, tables: &Tables) -> bool {
        self.configs.as_ref().is_some_and(|configs| configs.awaits_queue(partition.group(), tables))
    }

    /// Returns the latest configuration of `partition`. Returns `None` if this node cannot confirm
    /// that its metadata is up to date, or the partition no longer exists.
    pub(crate) async fn of(&self, partition: &Partition) -> Option<PartitionConfig> {
        let Some(configs) = &self.configs else { return Some(partition.config()) };
        let mut refreshed = self.refreshed.lock().await;
        let is_new = |(_, asked): &(bool, Instant)| asked.elapsed() < REFRESH_AGE_MAX;
        let (is_current, _) = match refreshed.filter(is_new) {
            Some(refreshed) => refreshed,
            None => {
                let asked = Instant::now();
                let answer = timeout(REFRESH_TIMEOUT, configs.catch_up()).await;
                *refreshed.insert((answer.unwrap_or(false), asked))
            }
        };
        is_current.then(|| configs.config(partition.group())).flatten()
    }
}
