//! The names that Kafka gives the defaults of topic configs at the broker level.

/// Pairs of a topic config and the broker config that holds its default in Kafka. Topic configs
/// that are not listed have no such broker config.
const NAMES: &[(&str, &str)] = &[
    ("cleanup.policy", "log.cleanup.policy"),
    ("compression.gzip.level", "compression.gzip.level"),
    ("compression.lz4.level", "compression.lz4.level"),
    ("compression.type", "compression.type"),
    ("compression.zstd.level", "compression.zstd.level"),
    ("delete.retention.ms", "log.cleaner.delete.retention.ms"),
    ("file.delete.delay.ms", "log.segment.delete.delay.ms"),
    ("flush.messages", "log.flush.interval.messages"),
    ("flush.ms", "log.flush.interval.ms"),
    ("index.interval.bytes", "log.index.interval.bytes"),
    ("local.retention.bytes", "log.local.retention.bytes"),
    ("local.retention.ms", "log.local.retention.ms"),
    ("max.compaction.lag.ms", "log.cleaner.max.compaction.lag.ms"),
    ("max.message.bytes", "message.max.bytes"),
    ("message.downconversion.enable", "log.message.downconversion.enable"),
    ("message.format.version", "log.message.format.version"),
    ("message.timestamp.after.max.ms", "log.message.timestamp.after.max.ms"),
    ("message.timestamp.before.max.ms", "log.message.timestamp.before.max.ms"),
    ("message.timestamp.difference.max.ms", "log.message.timestamp.difference.max.ms"),
    ("message.timestamp.type", "log.message.timestamp.type"),
    ("min.cleanable.dirty.ratio", "log.cleaner.min.cleanable.ratio"),
    ("min.compaction.lag.ms", "log.cleaner.min.compaction.lag.ms"),
    ("min.insync.replicas", "min.insync.replicas"),
    ("preallocate", "log.preallocate"),
    ("retention.bytes", "log.retention.bytes"),
    ("retention.ms", "log.retention.ms"),
    ("segment.bytes", "log.segment.bytes"),
    ("segment.index.bytes", "log.index.size.max.bytes"),
    ("segment.jitter.ms", "log.roll.jitter.ms"),
    ("segment.ms", "log.roll.ms"),
    ("unclean.leader.election.enable", "unclean.leader.election.enable"),
];

/// The broker config that holds the default of a topic config.
pub(super) fn broker_name(topic_name: &str) -> Option<&'static str> {
    NAMES.iter().find(|names| names.0 == topic_name).map(|names| names.1)
}

/// Returns the topic config for which the broker config `broker_name` sets the default.
pub(super) fn topic_name(broker_name: &str) -> Option<&'static str> {
    NAMES.iter().find(|names| names.1 == broker_name).map(|names| names.0)
}

#[cfg(test)]
mod tests {
    use tidelog_listener::kafka_admin::ConfigSpec;

    use super::*;

    #[test]
    fn every_broker_name_belongs_to_one_topic_config() {
        for (topic, broker) in NAMES {
            assert!(ConfigSpec::find(topic).is_some(), "{topic}");
            assert_eq!((broker_name(topic), topic_name(broker)), (Some(*broker), Some(*topic)));
        }
    }
}
