//! The topic configs that a cluster accepts before its feature level reaches `kafka`, with their
//! Kafka names, valid values and defaults. `config_spec` defines the additional keys and the wider
//! ranges that the cluster accepts from that level on.

use tidelog_types::FeatureLevel;

use crate::config_rule::Rule;
use crate::config_value::ConfigValue;

/// A topic config.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, derive_more::Display)]
#[display("{}", self.name())]
pub enum ConfigKey {
    /// `cleanup.policy`: how old records are removed. One of `delete` (the default), `compact`
    /// (keep the latest record per key) or `compact,delete`.
    CleanupPolicy,
    /// `compression.type`: the codec that the leader gives every batch. The default, `producer`,
    /// keeps each batch as it was sent.
    CompressionType,
    /// `delete.retention.ms`: how long a tombstone is kept after all replicas have removed the
    /// earlier records with its key. Default: 1 day. If the time is too short, a slow consumer that
    /// reads from the beginning can miss a deletion.
    DeleteRetentionMs,
    /// `durability`: when a write is acknowledged. With `fsync` (the default), a quorum has it on
    /// stable storage. With `replicated`, a quorum has handed it to the operating system, so the
    /// last second of writes can be lost if a quorum loses power at the same time.
    Durability,
    /// `max.compaction.lag.ms`: the longest time before a record is compacted. Default: no limit.
    /// If it is too short, whole logs are rewritten to remove only a few records.
    MaxCompactionLagMs,
    /// `max.message.bytes`: the maximum size of a record batch. Default: 1 MiB plus 1 KiB. Larger
    /// batches are rejected. If it is too high, a single batch can stall a partition.
    MaxMessageBytes,
    /// `message.timestamp.type`: with `CreateTime` (the default), records keep the producer's
    /// timestamp. With `LogAppendTime`, the leader replaces it.
    MessageTimestampType,
    /// `min.cleanable.dirty.ratio`: the fraction of a log that must be uncompacted before
    /// compaction runs again. Default: 0.5. A lower value rewrites logs more often, and a higher
    /// one keeps more obsolete records.
    MinCleanableDirtyRatio,
    /// `min.compaction.lag.ms`: the minimum age of a record before compaction can remove it.
    /// Default: 0.
    MinCompactionLagMs,
    /// `min.insync.replicas`: accepted for compatibility with Kafka's tools, but has no effect,
    /// because every write needs a Raft quorum. Default: 1.
    MinInsyncReplicas,
    /// `retention.bytes`: the size above which a partition deletes its oldest segments. Default: -1
    /// (no limit).
    RetentionBytes,
    /// `retention.ms`: how long a partition keeps records, or -1 for no limit. Default: 7 days.
    RetentionMs,
    /// `segment.bytes`: the size at which a segment is closed. Default: 64 MiB. Smaller segments
    /// mean more files, and larger ones make retention less precise.
    SegmentBytes,
    /// `segment.ms`: the age at which a segment is closed even if it isn't full. Default: 7 days.
    /// Only closed segments are deleted or compacted.
    SegmentMs,
}

/// All config keys, sorted by name.
pub const CONFIG_KEYS: [ConfigKey; 14] = [
    ConfigKey::CleanupPolicy,
    ConfigKey::CompressionType,
    ConfigKey::DeleteRetentionMs,
    ConfigKey::Durability,
    ConfigKey::MaxCompactionLagMs,
    ConfigKey::MaxMessageBytes,
    ConfigKey::MessageTimestampType,
    ConfigKey::MinCleanableDirtyRatio,
    ConfigKey::MinCompactionLagMs,
    ConfigKey::MinInsyncReplicas,
    ConfigKey::RetentionBytes,
    ConfigKey::RetentionMs,
    ConfigKey::SegmentBytes,
    ConfigKey::SegmentMs,
];

const MIB: i64 = 1024 * 1024;
const DAY_MS: i64 = 24 * 60 * 60 * 1_000;

impl ConfigKey {
    /// The config's name, as in Kafka.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::CleanupPolicy => "cleanup.policy",
            Self::CompressionType => "compression.type",
            Self::DeleteRetentionMs => "delete.retention.ms",
            Self::Durability => "durability",
            Self::MaxCompactionLagMs => "max.compaction.lag.ms",
            Self::MaxMessageBytes => "max.message.bytes",
            Self::MessageTimestampType => "message.timestamp.type",
            Self::MinCleanableDirtyRatio => "min.cleanable.dirty.ratio",
            Self::MinCompactionLagMs => "min.compaction.lag.ms",
            Self::MinInsyncReplicas => "min.insync.replicas",
            Self::RetentionBytes => "retention.bytes",
            Self::RetentionMs => "retention.ms",
            Self::SegmentBytes => "segment.bytes",
            Self::SegmentMs => "segment.ms",
        }
    }

    /// Looks up a key by name.
    ///
    /// # Errors
    /// If no config has this name.
    pub fn from_name(name: &str) -> Result<Self, InvalidConfig> {
        let found = CONFIG_KEYS.into_iter().find(|key| key.name() == name);
        found.ok_or_else(|| InvalidConfig::UnknownKey { key: truncate(name) })
    }

    /// The feature level required to set this key. Below that level, the cluster may have older
    /// brokers that reject the key while newer ones accept it, so their metadata would diverge.
    #[must_use]
    pub const fn since(self) -> FeatureLevel {
        match self {
            Self::DeleteRetentionMs
            | Self::MaxCompactionLagMs
            | Self::MinCleanableDirtyRatio
            | Self::MinCompactionLagMs
            | Self::SegmentMs => FeatureLevel::COMPACTION,
            Self::Durability => FeatureLevel::REPLICATED,
            _ => FeatureLevel::FIRST,
        }
    }

    /// The feature level required to set this key to `value`.
    #[must_use]
    pub fn since_with(self, value: ConfigValue) -> FeatureLevel {
        match (self, value) {
            (Self::CleanupPolicy, ConfigValue::Word(word)) if word != "delete" => {
                FeatureLevel::COMPACTION
            }
            _ => self.since(),
        }
    }

    /// The built-in default.
    #[must_use]
    pub const fn default_value(self) -> ConfigValue {
        self.rule().default_value()
    }

    /// Parses a value, and validates it against the range that a cluster accepts before its feature
    /// level reaches `kafka`.
    ///
    /// # Errors
    /// If the value is invalid. The error describes the valid values.
    pub fn parse(self, text: &str) -> Result<ConfigValue, InvalidConfig> {
        let value = self.rule().parse(text);
        value.ok_or_else(|| InvalidConfig::Value { key: self, value: truncate(text) })
    }

    /// Describes the valid values, for error messages.
    #[must_use]
    pub fn allowed(self) -> String {
        self.rule().allowed()
    }

    pub(crate) const fn rule(self) -> Rule {
        match self {
            Self::CleanupPolicy => Rule::Word(&["delete", "compact", "compact,delete"]),
            Self::CompressionType => Rule::Word(&["producer"]),
            Self::DeleteRetentionMs => Rule::number(DAY_MS, 0..=i64::MAX, "ms"),
            Self::Durability => Rule::Word(&["fsync", "replicated"]),
            Self::MaxCompactionLagMs => Rule::number(i64::MAX, 1..=i64::MAX, "ms"),
            Self::MaxMessageBytes => Rule::number(MIB + 1024, 1024..=16 * MIB, "bytes"),
            Self::MessageTimestampType => Rule::Word(&["CreateTime"]),
            Self::MinCleanableDirtyRatio => Rule::Ratio { default_permille: 500 },
            Self::MinCompactionLagMs => Rule::number(0, 0..=i64::MAX, "ms"),
            Self::MinInsyncReplicas => Rule::number(1, 1..=15, "replicas"),
            Self::RetentionBytes => Rule::limit(-1, 1, "bytes"),
            Self::RetentionMs => Rule::limit(7 * DAY_MS, 1, "ms"),
            Self::SegmentBytes => Rule::number(64 * MIB, 4096..=1024 * MIB, "bytes"),
            Self::SegmentMs => Rule::number(7 * DAY_MS, 1..=i64::MAX, "ms"),
        }
    }
}

/// Why a config change was rejected.
#[derive(Clone, Debug, PartialEq, Eq, derive_more::Display)]
pub enum InvalidConfig {
    /// No key has this name.
    #[display("unknown config {key:?}: the supported configs are {}", CONFIG_KEYS.map(ConfigKey::name).join(", "))]
    UnknownKey {
        /// The name, truncated for display.
        key: String,
    },
    /// The value is not valid for the key.
    #[display("{key}={value:?} is not allowed: expected {}", key.allowed())]
    Value {
        /// The key.
        key: ConfigKey,
        /// The value, truncated for display.
        value: String,
    },
    /// The request sets the key more than once.
    #[display("{key} is specified more than once")]
    Twice {
        /// The key.
        key: ConfigKey,
    },
}

impl std::error::Error for InvalidConfig {}

/// Truncates user input so that an error message that quotes it stays short.
pub(crate) fn truncate(text: &str) -> String {
    const CHARACTERS_MAX: usize = 60;
    match text.char_indices().nth(CHARACTERS_MAX) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_default_is_allowed_and_reads_back() {
        for key in CONFIG_KEYS {
            let default = key.default_value();
            assert_eq!(key.parse(&default.to_string()), Ok(default), "{key}");
            assert_eq!(ConfigKey::from_name(key.name()), Ok(key));
        }
    }

    #[test]
    fn keys_are_listed_by_name() {
        assert!(CONFIG_KEYS.is_sorted_by_key(|key| key.name()) && CONFIG_KEYS.is_sorted());
    }

    #[test]
    fn a_ratio_has_up_to_three_decimals() {
        for (text, permille) in [("0", 0), ("1", 1000), ("0.5", 500), ("0.125", 125), ("1.0", 1000)]
        {
            let value = ConfigKey::MinCleanableDirtyRatio.parse(text);
            assert_eq!(value, Ok(ConfigValue::Permille(permille)), "{text}");
        }
        for text in ["", ".5", "1.1", "0.1234", "-1", "1e0", "0,5", "00.5", "2"] {
            assert!(ConfigKey::MinCleanableDirtyRatio.parse(text).is_err(), "{text}");
        }
        let shown = [0, 5, 500, 999, 1000].map(|n| ConfigValue::Permille(n).to_string());
        assert_eq!(shown, ["0", "0.005", "0.5", "0.999", "1"]);
    }
}
