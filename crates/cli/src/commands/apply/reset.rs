//! Configs that a topic sets and the file omits, which `apply` resets to their defaults.

use std::fmt;

use serde::Serialize;
use tidelog_client::admin::{ConfigEntry, ConfigSource};

/// The value that a topic inherits when it doesn't set a config. In JSON it is just the value.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(transparent)]
pub(super) struct Inherited {
    pub(super) value: String,
    #[serde(skip)]
    pub(super) source: ConfigSource,
}

impl From<&ConfigEntry> for Inherited {
    fn from(config: &ConfigEntry) -> Self {
        Self { value: config.value.clone(), source: config.source }
    }
}

impl fmt::Display for Inherited {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.source {
            ConfigSource::Cluster => write!(f, "{} (cluster default)", self.value),
            _ => write!(f, "{} (default)", self.value),
        }
    }
}

/// A config whose effective value changes because the file omits it.
#[derive(Debug)]
pub(super) struct Reset<'a> {
    pub(super) key: &'a str,
    pub(super) from: &'a str,
    /// `None` if the broker is too old to report its defaults.
    pub(super) to: Option<&'a Inherited>,
}

impl fmt::Display for Reset<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { key, from, to } = self;
        let to = to.map_or_else(|| "its default".to_owned(), ToString::to_string);
        write!(f, "the file omits {key}, so it changes from {from} to {to}")?;
        let is_unlimited = self.to.is_some_and(|to| to.value == "-1");
        if !is_unlimited && matches!(*key, "cleanup.policy" | "retention.bytes" | "retention.ms") {
            f.write_str(", which can delete records")?;
        }
        write!(f, "; to keep it, add \"{key}\" = \"{from}\" to the topic's configs")
    }
}
