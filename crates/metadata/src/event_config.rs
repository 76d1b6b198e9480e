//! The topic configs for keys, versions and the validation of records, and the rules that tie them
//! to the other configs.

use std::time::Duration;

use tidelog_state::Rejection;
use tidelog_types::partitioner::{KEY_HASH_CONFIG, KeyHash};

use crate::config_overrides::invalid_config;
use crate::{ConfigKey, ConfigOverrides, ConfigValue};

pub(crate) const DEDUP_WINDOW_MS: &str = "dedup.window.ms";
pub(crate) const KEY_HASH: &str = KEY_HASH_CONFIG;
pub(crate) const KEY_INDEX: &str = "key.index";
pub(crate) const KEY_PARTITION_DELIMITER: &str = "key.partition.delimiter";
pub(crate) const KEY_SCHEMA_VALIDATION: &str = "key.schema.validation";
pub(crate) const KEY_VERSIONS: &str = "key.versions";
pub(crate) const RECORD_FORMAT: &str = "record.format";
pub(crate) const VALUE_SCHEMA_VALIDATION: &str = "value.schema.validation";

pub(crate) const DEDUP_WINDOW_MS_DEFAULT: i64 = 600_000;

/// How a topic with an index treats keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeyConfig<'a> {
    /// Whether keys have versions, so that only conditional appends may write.
    pub is_versioned: bool,
    /// How long the id of an append is recognized.
    pub dedup_window: Duration,
    /// Only the part of a key before this text chooses the partition. Empty if there is none.
    pub delimiter: &'a str,
}

/// What a topic requires of its records' keys or values.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum SchemaValidation {
    /// Nothing.
    #[default]
    None,
    /// They start with the id of a schema in the topic's subject.
    Id,
    /// They also conform to that schema.
    Full,
}

/// What a topic requires of the contents of its records.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ContentRules {
    /// The check of each key.
    pub key: SchemaValidation,
    /// The check of each value.
    pub value: SchemaValidation,
    /// Whether each record must be a CloudEvent.
    pub needs_cloud_events: bool,
}

impl ConfigOverrides {
    /// The key configs of a topic, if it has an index.
    #[must_use]
    pub fn key_config(&self) -> Option<KeyConfig<'_>> {
        let is_versioned = self.is_versioned();
        (is_versioned || self.raw_value(KEY_INDEX) == Some("true")).then(|| {
            let window = self.further_number(DEDUP_WINDOW_MS).unwrap_or(DEDUP_WINDOW_MS_DEFAULT);
            KeyConfig {
                is_versioned,
                dedup_window: Duration::from_millis(window.unsigned_abs()),
                delimiter: self.delimiter(),
            }
        })
    }

    /// What a topic requires of the contents of its records, if anything.
    #[must_use]
    pub fn content_rules(&self) -> Option<ContentRules> {
        let validation = |name| match self.raw_value(name) {
            Some("id") => SchemaValidation::Id,
            Some("full") => SchemaValidation::Full,
            _ => SchemaValidation::None,
        };
        let rules = ContentRules {
            key: validation(KEY_SCHEMA_VALIDATION),
            value: validation(VALUE_SCHEMA_VALIDATION),
            needs_cloud_events: self.raw_value(RECORD_FORMAT) == Some("cloudevents"),
        };
        (rules != ContentRules::default()).then_some(rules)
    }

    /// The hash that producers must use for keys, if the topic names one.
    #[must_use]
    pub fn key_hash(&self) -> Option<KeyHash> {
        KeyHash::from_name(self.raw_value(KEY_HASH)?)
    }

    /// Whether the topic has `key.versions`.
    #[must_use]
    pub fn is_versioned(&self) -> bool {
        self.raw_value(KEY_VERSIONS) == Some("true")
    }

    /// The value that `key.versions` gives to another config.
    pub(crate) fn implied(&self, name: &str) -> Option<&'static str> {
        let value = match name {
            "retention.bytes" | "retention.ms" => "-1",
            KEY_INDEX => "true",
            _ => return None,
        };
        self.is_versioned().then_some(value)
    }

    /// Checks that a topic's configs may replace `before`, and that they fit together.
    pub(crate) fn check_change(&self, before: &Self) -> Result<(), Rejection> {
        // An explicit `false` marks a topic into which an import writes records with their versions.
        let is_reserved = before.raw_value(KEY_VERSIONS).is_some();
        let problem = if before.is_versioned() && !self.is_versioned() {
            "key.versions cannot be turned off, because writers rely on the versions"
        } else if !is_reserved && self.is_versioned() {
            "key.versions must be set when the topic is created, because older records have no version"
        } else if before.is_versioned() && before.delimiter() != self.delimiter() {
            "key.partition.delimiter cannot be changed, because keys would move to other partitions"
        } else {
            return self.check_versions();
        };
        Err(invalid_config(problem.to_owned()))
    }

    /// Checks that a topic's configs fit together.
    pub(crate) fn check_versions(&self) -> Result<(), Rejection> {
        let limits = |key| matches!(self.find(key), Some(ConfigValue::Number(0..)));
        let problem = if !self.is_versioned() {
            if self.delimiter().is_empty() {
                return Ok(());
            }
            "key.partition.delimiter needs key.versions=true"
        } else if limits(ConfigKey::RetentionMs) || limits(ConfigKey::RetentionBytes) {
            "a topic with key.versions cannot have retention.ms or retention.bytes, because a \
             deleted key's version would start again: use cleanup.policy=compact to save space"
        } else if self.key_hash().is_some() {
            "a topic with key.versions cannot have key.hash, because the broker places its keys"
        } else if self.raw_value(KEY_INDEX) == Some("false") {
            "a topic with key.versions cannot have key.index=false"
        } else {
            return Ok(());
        };
        Err(invalid_config(problem.to_owned()))
    }

    fn delimiter(&self) -> &str {
        self.raw_value(KEY_PARTITION_DELIMITER).unwrap_or_default()
    }
}
