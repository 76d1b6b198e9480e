//! The effective configuration of a topic: its own overrides, then the cluster-wide defaults, then
//! the built-in defaults.

use std::ops::RangeInclusive;
use std::time::Duration;

use tidelog_state::partition::CompactionPolicy;
use tidelog_types::Durability;
use tidelog_types::batch::BATCH_BYTES_MAX;

use crate::config_spec::{TIMESTAMP_AFTER_MAX_MS, TIMESTAMP_BEFORE_MAX_MS};
use crate::{CONFIG_KEYS, ConfigKey, ConfigOverrides, ConfigSpec, ConfigType, ConfigValue};

/// The value of `max.compaction.lag.ms` that means no limit, as in Kafka.
const NO_LAG_MAX: Duration = Duration::from_millis(i64::MAX as u64);

/// The segment sizes that the log supports. Kafka's range for `segment.bytes` is wider.
const SEGMENT_BYTES: RangeInclusive<u64> = 4096..=1 << 30;

/// Where a value comes from. Later variants override earlier ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ConfigSource {
    /// The built-in default.
    Default,
    /// A cluster-wide default.
    Cluster,
    /// An override on the topic.
    Topic,
}

/// The effective value of a config, and its source.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ConfigEntry {
    /// The key.
    pub key: ConfigKey,
    /// The effective value.
    pub value: ConfigValue,
    /// Where the value was set.
    pub source: ConfigSource,
}

/// One topic config, with the values that are set for it on the topic and for the whole cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ScopedConfig {
    /// The config.
    pub spec: &'static ConfigSpec,
    /// The topic's override.
    pub topic: Option<String>,
    /// The cluster-wide default.
    pub cluster: Option<String>,
    /// The value that another config of the topic implies. It overrides both defaults.
    implied: Option<&'static str>,
    /// The text that the effective value was set to, if that is another order of a list.
    order: Option<String>,
}

impl ScopedConfig {
    pub(crate) fn all(cluster: &ConfigOverrides, topic: &ConfigOverrides) -> Vec<Self> {
        let scoped = |spec: &'static ConfigSpec| {
            let implied = topic.implied(spec.name());
            let is_list = spec.value_type() == ConfigType::List;
            let text = |scope: &ConfigOverrides| {
                let exact = scope.spelling(spec.name()).filter(|_| !is_list);
                exact.cloned().or_else(|| scope.text(spec))
            };
            let own = text(topic);
            let inherited = text(cluster).filter(|_| implied.is_none());
            let effective = if own.is_some() || implied.is_some() { topic } else { cluster };
            let order = effective.spelling(spec.name()).filter(|_| is_list).cloned();
            Self { spec, topic: own, cluster: inherited, implied, order }
        };
        ConfigSpec::all().iter().map(scoped).collect()
    }

    /// The effective value.
    #[must_use]
    pub fn value(&self) -> String {
        let set = self.topic.as_ref().or(self.cluster.as_ref());
        let set = set.map(String::as_str).or(self.implied);
        set.map_or_else(|| self.spec.default_value(), str::to_owned)
    }

    /// The effective value, as Kafka would report it.
    #[must_use]
    pub fn kafka_value(&self) -> String {
        self.spec.to_kafka(self.order.clone().unwrap_or_else(|| self.value()))
    }

    /// Where the effective value was set.
    #[must_use]
    pub const fn source(&self) -> ConfigSource {
        match (&self.topic, &self.cluster) {
            (Some(_), _) => ConfigSource::Topic,
            (None, Some(_)) => ConfigSource::Cluster,
            (None, None) => ConfigSource::Default,
        }
    }
}

/// How a topic treats the timestamps of produced records.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TimestampPolicy {
    /// Whether the leader replaces the timestamps with its own time.
    pub log_append_time: bool,
    /// How far a timestamp may be behind the leader's clock. `None` if there is no limit.
    pub before_max_ms: Option<i64>,
    /// How far a timestamp may be ahead of the leader's clock. `None` if there is no limit.
    pub after_max_ms: Option<i64>,
}

impl TimestampPolicy {
    pub(crate) fn resolve(cluster: &ConfigOverrides, topic: &ConfigOverrides) -> Self {
        let key = ConfigKey::MessageTimestampType;
        let kind = topic.find(key).or(cluster.find(key));
        let limit = |name| {
            topic.further_number(name).or(cluster.further_number(name)).filter(|ms| *ms < i64::MAX)
        };
        Self {
            log_append_time: kind == Some(ConfigValue::Word("LogAppendTime")),
            before_max_ms: limit(TIMESTAMP_BEFORE_MAX_MS),
            after_max_ms: limit(TIMESTAMP_AFTER_MAX_MS),
        }
    }
}

/// The effective configuration of a topic, as typed values.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TopicConfig {
    /// How long records are kept. `None` if there is no limit or `cleanup.policy` is `compact`.
    pub retention: Option<Duration>,
    /// How many bytes a partition keeps. `None` if there is no limit or `cleanup.policy` is
    /// `compact`.
    pub retention_bytes: Option<u64>,
    /// The compaction settings, if the topic is compacted.
    pub compaction: Option<CompactionPolicy>,
    /// When a write is acknowledged.
    pub durability: Durability,
    /// The age at which a segment is closed.
    pub segment_age: Duration,
    /// The size at which a segment is closed.
    pub segment_bytes: u64,
    /// The maximum size of a record batch.
    pub batch_bytes_max: u32,
}

/// The effective value of every config: the topic's override, else the cluster's, else the built-in
/// default.
pub(crate) fn resolve(
    cluster: &ConfigOverrides,
    topic: &ConfigOverrides,
) -> [ConfigEntry; CONFIG_KEYS.len()] {
    CONFIG_KEYS.map(|key| {
        let by_topic = topic.find(key).map(|value| (value, ConfigSource::Topic));
        let by_cluster = cluster.find(key).map(|value| (value, ConfigSource::Cluster));
        let by_default = (key.default_value(), ConfigSource::Default);
        let (value, source) = by_topic.or(by_cluster).unwrap_or(by_default);
        ConfigEntry { key, value, source }
    })
}

impl TopicConfig {
    pub(crate) fn resolve(cluster: &ConfigOverrides, topic: &ConfigOverrides) -> Self {
        let entries = resolve(cluster, topic);
        let number = |key: ConfigKey| -> Option<u64> {
            let entry = entries.iter().find(|entry| entry.key == key)?;
            match entry.value {
                // A negative number fails the conversion and becomes `None`, which means no limit.
                ConfigValue::Number(number) => u64::try_from(number).ok(),
                ConfigValue::Permille(permille) => Some(u64::from(permille)),
                ConfigValue::Word(_) => None,
            }
        };
        let millis = |key: ConfigKey| number(key).map(Duration::from_millis);
        let word = |key: ConfigKey| match entries.iter().find(|entry| entry.key == key)?.value {
            ConfigValue::Word(word) => Some(word),
            ConfigValue::Number(_) | ConfigValue::Permille(_) => None,
        };
        let (compacts, deletes) = match word(ConfigKey::CleanupPolicy) {
            Some("compact") => (true, false),
            Some("compact,delete") => (true, true),
            Some("") => (false, false),
            _ => (false, true),
        };
        let durability = match word(ConfigKey::Durability) {
            Some("replicated") => Durability::Replicated,
            _ => Durability::Fsync,
        };
        let bounded = "this config is never negative";
        let batch_bytes_max = number(ConfigKey::MaxMessageBytes).expect(bounded);
        let batch_bytes_max = batch_bytes_max.min(BATCH_BYTES_MAX as u64);
        let segment_bytes = number(ConfigKey::SegmentBytes).expect(bounded);
        let mut compaction = CompactionPolicy {
            dirty_permille_min: number(ConfigKey::MinCleanableDirtyRatio)
                .and_then(|permille| u16::try_from(permille).ok())
                .expect("at most 1000"),
            lag_min: millis(ConfigKey::MinCompactionLagMs).expect(bounded),
            lag_max: millis(ConfigKey::MaxCompactionLagMs).filter(|lag| *lag < NO_LAG_MAX),
            delete_retention: millis(ConfigKey::DeleteRetentionMs).expect(bounded),
        };
        // A key's last record holds its version, even if it is a tombstone. And a new replica must
        // find the ids of recent appends in the log.
        let keys = topic.key_config().filter(|keys| keys.is_versioned);
        if let Some(keys) = keys {
            compaction.delete_retention = Duration::MAX;
            compaction.lag_min = compaction.lag_min.max(keys.dedup_window);
        }
        let deletes = deletes && keys.is_none();
        Self {
            retention: millis(ConfigKey::RetentionMs).filter(|_| deletes),
            retention_bytes: number(ConfigKey::RetentionBytes).filter(|_| deletes),
            compaction: compacts.then_some(compaction),
            durability,
            segment_age: millis(ConfigKey::SegmentMs).expect(bounded),
            segment_bytes: segment_bytes.clamp(*SEGMENT_BYTES.start(), *SEGMENT_BYTES.end()),
            batch_bytes_max: u32::try_from(batch_bytes_max).expect("at most 16 MiB"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config_overrides::Catalog;

    #[test]
    fn a_config_resolves_to_types() {
        let mut topic = ConfigOverrides::default();
        let none = ConfigOverrides::default();
        let config = TopicConfig::resolve(&none, &topic);
        assert_eq!(config.retention, Some(Duration::from_secs(7 * 86_400)));
        assert_eq!(config.retention_bytes, None);
        assert_eq!(config.segment_bytes, 64 << 20);
        let changes = [("retention.ms", Some("-1")), ("retention.bytes", Some("5"))];
        assert_eq!(topic.change(Catalog::Base, changes.into_iter()), Ok(true));
        let config = TopicConfig::resolve(&none, &topic);
        assert_eq!((config.retention, config.retention_bytes), (None, Some(5)));
        assert_eq!((config.compaction, config.segment_age.as_secs()), (None, 7 * 86_400));
    }

    #[test]
    fn retention_applies_to_a_compacted_topic_only_with_delete() {
        let mut topic = ConfigOverrides::default();
        let none = ConfigOverrides::default();
        let changes = [
            ("cleanup.policy", Some("compact")),
            ("min.cleanable.dirty.ratio", Some("0.25")),
            ("delete.retention.ms", Some("0")),
        ];
        assert_eq!(topic.change(Catalog::Base, changes.into_iter()), Ok(true));
        let config = TopicConfig::resolve(&none, &topic);
        assert_eq!((config.retention, config.retention_bytes), (None, None));
        let policy = config.compaction.expect("the topic is compacted");
        assert_eq!((policy.dirty_permille_min, policy.lag_max), (250, None));
        assert_eq!(policy.delete_retention, Duration::ZERO);
        let both = [("cleanup.policy", Some("delete,compact")), ("retention.ms", Some("9"))];
        assert_eq!(topic.change(Catalog::Base, both.into_iter()), Ok(true));
        let config = TopicConfig::resolve(&none, &topic);
        assert_eq!(config.retention, Some(Duration::from_millis(9)));
        assert!(config.compaction.is_some());
    }
}
