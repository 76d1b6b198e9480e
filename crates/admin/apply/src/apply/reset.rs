//! Describes config resets. If a topic sets a config that the TOML file omits, `apply` resets that
//! config to its default.

use std::fmt;

use serde::Serialize;
use tidelog_client::admin::{ConfigEntry, ConfigSource};

/// The default value that a topic inherits when it doesn't set a config. It is serialized to JSON
/// as a plain value, not as an object.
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

/// A config whose value will change to the default, because the TOML file omits the config.
#[derive(Debug)]
pub(super) struct Reset<'a> {
    pub(super) key: &'a str,
    pub(super) from: &'a str,
    /// The config's default value, or `None` if the broker is too old to report its defaults.
    pub(super) to: Option<&'a Inherited>,
    /// Whether the preview says that the topic can lose records because of this config.
    pub(super) is_at_risk: bool,
}

impl fmt::Display for Reset<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { key, from, to, is_at_risk } = self;
        let to = to.map_or_else(|| "its default".to_owned(), ToString::to_string);
        write!(f, "the file omits {key}, so it changes from {from} to {to}")?;
        if *is_at_risk {
            f.write_str(", which can delete records")?;
        }
        write!(f, "; to keep it, add \"{key}\" = \"{from}\" to the topic's configs")
    }
}
