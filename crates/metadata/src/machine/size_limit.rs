//! The topic config `partition.max.bytes`, which refuses records where `retention.bytes` would delete some.

use tidelog_types::TopicId;

use crate::Machine;
use crate::config_spec::PARTITION_MAX_BYTES;

impl Machine {
    /// The log size from which a partition of `topic` refuses records. Internal topics have none.
    #[must_use]
    pub fn partition_bytes_max(&self, topic: TopicId) -> Option<u64> {
        let topic = self.topic(topic).filter(|topic| !topic.id.is_internal())?;
        let own = topic.configs.raw_value(PARTITION_MAX_BYTES);
        // -1 means no limit.
        own.or_else(|| self.configs.raw_value(PARTITION_MAX_BYTES))?.parse().ok()
    }

    /// The largest segment that the size limit allows. Retention and trims free whole segments, so a
    /// partition needs several within its limit.
    #[must_use]
    pub fn segment_bytes_max(&self, topic: TopicId) -> u64 {
        self.partition_bytes_max(topic).map_or(u64::MAX, |max| (max / 4).max(64 << 10))
    }
}
