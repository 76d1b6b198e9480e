//! The topic configs that are accepted at
//! [`FeatureLevel::KAFKA`] and above: every key of Kafka 3 and 4, with the widest range that any of
//! those versions accepts. Tidelog's configs for keys, schemas and queues need their own feature
//! levels.
//!
//! Kafka's tools and frameworks set configs that mean nothing to Tidelog, and fail if one is
//! rejected. So the metadata stores all of them, and [`ConfigSpec::has_effect`] says which ones
//! Tidelog acts on.
//!
//! This table decides which commands the state machine accepts. Adding a key or widening a range
//! therefore needs a new feature level.

use std::ops::RangeInclusive;

use tidelog_types::FeatureLevel;

use self::IfOmitted::{Keep, Reset};
use crate::ConfigKey;
use crate::config_rule::{ConfigType, Rule};
use crate::event_config::{
    DEDUP_WINDOW_MS, DEDUP_WINDOW_MS_DEFAULT, KEY_HASH, KEY_INDEX, KEY_PARTITION_DELIMITER,
    KEY_SCHEMA_VALIDATION, KEY_VERSIONS, RECORD_FORMAT, VALUE_SCHEMA_VALIDATION,
};
use crate::tiering::policy;

pub(crate) const DELETION_PROTECTION: &str = "deletion.protection";
pub(crate) const TIMESTAMP_AFTER_MAX_MS: &str = "message.timestamp.after.max.ms";
pub(crate) const TIMESTAMP_BEFORE_MAX_MS: &str = "message.timestamp.before.max.ms";

/// What Kafka's `AlterConfigs`, which replaces all configs, does with one that it omits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum IfOmitted {
    /// It resets the config, as in Kafka.
    Reset,
    /// It keeps the config, which protects, validates, indexes, places or backs up data. A tool that does
    /// not know the config would remove it by accident.
    Keep,
}

/// The definition of a topic config.
#[derive(Debug, PartialEq, Eq)]
pub struct ConfigSpec {
    name: &'static str,
    /// The matching [`ConfigKey`]. `None` for a config that needs the feature level `kafka`.
    key: Option<ConfigKey>,
    pub(crate) rule: Rule,
    has_effect: bool,
    if_omitted: IfOmitted,
    /// The feature level of a config that Kafka lacks. Of those, only the ones that
    /// `first_event_config` skips can be cluster-wide defaults.
    pub(crate) since: Option<FeatureLevel>,
}

impl ConfigSpec {
    /// All configs, sorted by name.
    #[must_use]
    pub fn all() -> &'static [Self] {
        SPECS
    }

    /// Looks up a config by name.
    #[must_use]
    pub fn find(name: &str) -> Option<&'static Self> {
        SPECS.binary_search_by_key(&name, |spec| spec.name).ok().map(|index| &SPECS[index])
    }

    /// The config's name, as in Kafka.
    #[must_use]
    pub const fn name(&self) -> &'static str {
        self.name
    }

    /// The matching [`ConfigKey`]. `None` for a config that needs the feature level `kafka`.
    #[must_use]
    pub const fn key(&self) -> Option<ConfigKey> {
        self.key
    }

    /// The type of the config's value.
    #[must_use]
    pub const fn value_type(&self) -> ConfigType {
        match self.key {
            Some(ConfigKey::CleanupPolicy) => ConfigType::List,
            _ => self.rule.value_type(),
        }
    }

    /// The built-in default.
    #[must_use]
    pub fn default_value(&self) -> String {
        self.rule.default_value().to_string()
    }

    /// Returns a value as the metadata would store it, or `None` if it is not allowed.
    #[must_use]
    pub fn canonical(&self, text: &str) -> Option<String> {
        self.rule.canonical(text)
    }

    /// Whether the config changes what brokers do. Otherwise they only store and report it.
    #[must_use]
    pub const fn has_effect(&self) -> bool {
        self.has_effect
    }

    /// What a call that replaces all configs does if it omits this one.
    #[must_use]
    pub const fn if_omitted(&self) -> IfOmitted {
        self.if_omitted
    }

    const fn without_effect(self) -> Self {
        Self { has_effect: false, ..self }
    }
}

const INT_MAX: i64 = i32::MAX as i64;
const LONG_MAX: i64 = i64::MAX;
const VALIDATIONS: &[&str] = &["none", "id", "full"];

static SPECS: &[ConfigSpec] = &[
    // An empty list keeps all records, as in Kafka 4.2.
    widened(
        Reset,
        ConfigKey::CleanupPolicy,
        Rule::Word(&["delete", "compact", "compact,delete", ""]),
    ),
    stored("compression.gzip.level", Rule::number(-1, -1..=9, "")),
    stored("compression.lz4.level", Rule::number(9, 1..=17, "")),
    widened(
        Reset,
        ConfigKey::CompressionType,
        Rule::Word(&["producer", "uncompressed", "gzip", "snappy", "lz4", "zstd"]),
    ),
    stored("compression.zstd.level", Rule::number(3, -131_072..=22, "")),
    // Clients retry an append for up to 30 s, so the window cannot be much shorter.
    for_keys(DEDUP_WINDOW_MS, Rule::number(DEDUP_WINDOW_MS_DEFAULT, 60_000..=604_800_000, "ms")),
    unchanged(Reset, ConfigKey::DeleteRetentionMs),
    ConfigSpec {
        since: Some(FeatureLevel::DELETION_PROTECTION),
        ..enforced(Keep, DELETION_PROTECTION, Rule::Flag { default: false })
    },
    unchanged(Keep, ConfigKey::Durability),
    stored("errors.deadletterqueue.group.enable", Rule::Flag { default: false }),
    stored("file.delete.delay.ms", Rule::number(60_000, 0..=LONG_MAX, "ms")),
    stored("flush.messages", Rule::number(LONG_MAX, 0..=LONG_MAX, "records")),
    stored("flush.ms", Rule::number(LONG_MAX, 0..=LONG_MAX, "ms")),
    stored("follower.replication.throttled.replicas", Rule::Replicas),
    stored("index.interval.bytes", Rule::number(4096, 0..=INT_MAX, "bytes")),
    for_queues(KEY_HASH, Rule::Word(&["any", "murmur2", "crc32"])),
    for_keys(KEY_INDEX, Rule::Flag { default: false }),
    for_keys(KEY_PARTITION_DELIMITER, Rule::Text { bytes_max: 16 }),
    for_schemas(KEY_SCHEMA_VALIDATION, VALIDATIONS),
    for_keys(KEY_VERSIONS, Rule::Flag { default: false }),
    ConfigSpec { since: Some(FeatureLevel::ZONES), ..enforced(Keep, LEADER_RACKS, Rule::Racks) },
    stored("leader.replication.throttled.replicas", Rule::Replicas),
    enforced(Keep, policy::LOCAL_RETENTION_BYTES, Rule::number(-2, -2..=LONG_MAX, "bytes")),
    enforced(Keep, policy::LOCAL_RETENTION_MS, Rule::number(-2, -2..=LONG_MAX, "ms")),
    unchanged(Reset, ConfigKey::MaxCompactionLagMs),
    stored("max.decompressed.message.bytes", Rule::number(INT_MAX - 8, 1..=INT_MAX, "bytes")),
    with_range(Reset, ConfigKey::MaxMessageBytes, 0..=INT_MAX),
    stored("message.downconversion.enable", Rule::Flag { default: true }),
    stored("message.format.version", Rule::Version { default: "3.0-IV1" }),
    enforced(Keep, TIMESTAMP_AFTER_MAX_MS, Rule::number(LONG_MAX, 0..=LONG_MAX, "ms")),
    enforced(Keep, TIMESTAMP_BEFORE_MAX_MS, Rule::number(LONG_MAX, 0..=LONG_MAX, "ms")),
    stored("message.timestamp.difference.max.ms", Rule::number(LONG_MAX, 0..=LONG_MAX, "ms")),
    widened(Reset, ConfigKey::MessageTimestampType, Rule::Word(&["CreateTime", "LogAppendTime"])),
    unchanged(Reset, ConfigKey::MinCleanableDirtyRatio),
    unchanged(Reset, ConfigKey::MinCompactionLagMs),
    with_range(Reset, ConfigKey::MinInsyncReplicas, 1..=INT_MAX).without_effect(),
    ConfigSpec {
        since: Some(FeatureLevel::BALANCER),
        ..enforced(Keep, PARTITION_MAX_BYTES, Rule::number(-1, -1..=LONG_MAX, "bytes"))
    },
    stored("preallocate", Rule::Flag { default: false }),
    for_queues(QUEUE_PROTECTION, Rule::Flag { default: false }),
    for_schemas(RECORD_FORMAT, &["any", "cloudevents"]),
    stored("remote.copy.lag.bytes", Rule::number(-1, -1..=LONG_MAX, "bytes")),
    stored("remote.copy.lag.ms", Rule::number(0, -1..=LONG_MAX, "ms")),
    enforced(Keep, policy::COPY_DISABLE, Rule::Flag { default: false }),
    enforced(Keep, policy::DELETE_ON_DISABLE, Rule::Flag { default: false }),
    enforced(Keep, policy::ENABLE, Rule::Flag { default: false }),
    ConfigSpec {
        since: Some(FeatureLevel::TIERING),
        ..enforced(
            Keep,
            UPLOAD_INTERVAL_MS,
            Rule::number(policy::UPLOAD_INTERVAL_MS_DEFAULT, 100..=86_400_000, "ms"),
        )
    },
    // Any negative size means no limit.
    with_range(Reset, ConfigKey::RetentionBytes, i64::MIN..=LONG_MAX),
    with_range(Reset, ConfigKey::RetentionMs, 0..=LONG_MAX),
    with_range(Reset, ConfigKey::SegmentBytes, 14..=INT_MAX),
    stored("segment.index.bytes", Rule::number(10 << 20, 0..=INT_MAX, "bytes")),
    stored("segment.jitter.ms", Rule::number(0, 0..=LONG_MAX, "ms")),
    unchanged(Reset, ConfigKey::SegmentMs),
    stored("unclean.leader.election.enable", Rule::Flag { default: false }),
    for_schemas(VALUE_SCHEMA_VALIDATION, VALIDATIONS),
];

const fn enforced(if_omitted: IfOmitted, name: &'static str, rule: Rule) -> ConfigSpec {
    ConfigSpec { name, key: None, rule, has_effect: true, if_omitted, since: None }
}

const fn for_keys(name: &'static str, rule: Rule) -> ConfigSpec {
    ConfigSpec { since: Some(FeatureLevel::KEYS), ..enforced(Keep, name, rule) }
}

const fn for_queues(name: &'static str, rule: Rule) -> ConfigSpec {
    ConfigSpec { since: Some(FeatureLevel::PROTECTION), ..enforced(Keep, name, rule) }
}

const fn for_schemas(name: &'static str, words: &'static [&'static str]) -> ConfigSpec {
    ConfigSpec { since: Some(FeatureLevel::SCHEMAS), ..enforced(Keep, name, Rule::Word(words)) }
}

const fn stored(name: &'static str, rule: Rule) -> ConfigSpec {
    enforced(Reset, name, rule).without_effect()
}

const fn widened(if_omitted: IfOmitted, key: ConfigKey, rule: Rule) -> ConfigSpec {
    ConfigSpec { name: key.name(), key: Some(key), rule, has_effect: true, if_omitted, since: None }
}

const fn unchanged(if_omitted: IfOmitted, key: ConfigKey) -> ConfigSpec {
    widened(if_omitted, key, key.rule())
}

const fn with_range(
    if_omitted: IfOmitted,
    key: ConfigKey,
    range: RangeInclusive<i64>,
) -> ConfigSpec {
    let Rule::Number { default, unit, minus_one, .. } = key.rule() else {
        panic!("only numbers have a range")
    };
    widened(
        if_omitted,
        key,
        Rule::Number { default, min: *range.start(), max: *range.end(), unit, minus_one },
    )
}

// The configs that other modules read by name.
pub(crate) const LEADER_RACKS: &str = "leader.racks";
pub(crate) const PARTITION_MAX_BYTES: &str = "partition.max.bytes";
pub(crate) const QUEUE_PROTECTION: &str = tidelog_types::queue::PROTECTION_CONFIG;
pub(crate) const UPLOAD_INTERVAL_MS: &str = "remote.upload.interval.ms";

#[cfg(test)]
mod tests {
    use super::*;
    use crate::CONFIG_KEYS;

    #[test]
    fn configs_are_sorted_by_name_and_accept_their_defaults() {
        assert!(SPECS.is_sorted_by(|a, b| a.name < b.name));
        for spec in SPECS {
            let default = spec.default_value();
            assert_eq!(spec.rule.canonical(&default), Some(default), "{}", spec.name);
        }
    }

    #[test]
    fn raising_the_feature_level_keeps_every_default_and_every_valid_value() {
        for key in CONFIG_KEYS {
            let spec = ConfigSpec::find(key.name()).unwrap();
            assert_eq!((spec.key, spec.rule.default_value()), (Some(key), key.default_value()));
            let values = match key.rule() {
                Rule::Number { min, max, .. } => vec![min.to_string(), max.to_string()],
                Rule::Word(words) => words.iter().map(ToString::to_string).collect(),
                _ => vec!["0".to_owned(), "1".to_owned()],
            };
            for value in values {
                assert_eq!(spec.rule.parse(&value), Some(key.parse(&value).unwrap()), "{key}");
            }
        }
    }
}
