//! The configs that are set on one topic or as cluster-wide defaults, and the validation of changes
//! to them.

use std::collections::BTreeMap;

use tidelog_state::Rejection;
use tidelog_types::{ErrorCode, FeatureLevel};

use crate::config_key::truncate;
use crate::config_spec::{LEADER_RACKS, PARTITION_MAX_BYTES, UPLOAD_INTERVAL_MS};
use crate::{ConfigKey, ConfigSpec, ConfigValue, InvalidConfig};

/// The set of config keys and values to accept, which depends on the cluster's feature level.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Catalog {
    /// The keys and values that [`ConfigKey`] defines. Only these are accepted until the cluster's
    /// feature level reaches `kafka`.
    Base,
    /// The keys and values that [`ConfigSpec`] defines, which are a superset of `Base`.
    Kafka,
    /// The same, and the order of a list and every decimal of a ratio are kept.
    Spelled,
}

impl Catalog {
    pub(crate) fn at(level: FeatureLevel) -> Self {
        match level {
            _ if level >= FeatureLevel::KAFKA_CONFIGS => Self::Spelled,
            _ if level >= FeatureLevel::KAFKA => Self::Kafka,
            _ => Self::Base,
        }
    }

    /// Validates a change to one config. Returns the config, and the value as it is stored.
    pub(crate) fn check(
        self,
        name: &str,
        text: Option<&str>,
    ) -> Result<(&'static ConfigSpec, Option<String>), Rejection> {
        if self == Self::Base {
            let key = ConfigKey::from_name(name)?;
            text.map(|text| key.parse(text)).transpose()?;
        }
        let spec = ConfigSpec::find(name).ok_or_else(|| unknown_config(name))?;
        let value = |text: &str| match self {
            Self::Spelled if spec.keeps_spelling(text) => Ok(text.to_owned()),
            _ => spec.rule.canonical(text).ok_or_else(|| invalid_value(spec, text)),
        };
        Ok((spec, text.map(value).transpose()?))
    }
}

/// The configs that are explicitly set in one scope: a topic or the cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ConfigOverrides {
    values: BTreeMap<ConfigKey, ConfigValue>,
    /// The values of the configs added by feature level `kafka`, which have no [`ConfigKey`].
    further: BTreeMap<&'static str, String>,
    /// The texts that say more than their entries in `values`.
    spellings: BTreeMap<&'static str, String>,
}

impl ConfigOverrides {
    /// The value of `key`, if it is set in this scope.
    #[must_use]
    pub fn find(&self, key: ConfigKey) -> Option<ConfigValue> {
        self.values.get(&key).copied()
    }

    /// The configs set in this scope that have a [`ConfigKey`], sorted by name.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = (ConfigKey, ConfigValue)> {
        self.values.iter().map(|(key, value)| (*key, *value))
    }

    /// The value of any config, if it is set in this scope.
    pub(crate) fn text(&self, spec: &ConfigSpec) -> Option<String> {
        match spec.key() {
            Some(key) => self.find(key).map(|value| value.to_string()),
            None => self.further.get(spec.name()).cloned(),
        }
    }

    /// The text that a config was set to, if its canonical value says less.
    pub(crate) fn spelling(&self, name: &str) -> Option<&String> {
        self.spellings.get(name)
    }

    pub(crate) fn has_spellings(&self) -> bool {
        !self.spellings.is_empty()
    }

    /// The value of a numeric config that has no [`ConfigKey`], if it is set in this scope.
    pub(crate) fn further_number(&self, name: &str) -> Option<i64> {
        self.raw_value(name)?.parse().ok()
    }

    /// The value of a config that has no [`ConfigKey`], if it is set in this scope.
    pub(crate) fn raw_value(&self, name: &str) -> Option<&str> {
        self.further.get(name).map(String::as_str)
    }

    /// The first config for keys or schemas that is set in this scope.
    pub(crate) fn first_event_config(&self) -> Option<&'static str> {
        let is_for_events =
            |name: &&str| ConfigSpec::find(name).is_some_and(|it| it.since.is_some());
        self.further
            .keys()
            .copied()
            .filter(|name| ![LEADER_RACKS, PARTITION_MAX_BYTES, UPLOAD_INTERVAL_MS].contains(name))
            .find(is_for_events)
    }

    /// The names and values of all configs set in this scope.
    pub(crate) fn texts(&self) -> BTreeMap<&'static str, String> {
        let mut texts = self.further.clone();
        texts.extend(self.iter().map(|(key, value)| (key.name(), value.to_string())));
        texts.extend(self.spellings.clone());
        texts
    }

    /// Whether any of these configs needs the feature level `kafka`, because of its key or its
    /// value.
    pub(crate) fn needs_kafka_catalog(&self) -> bool {
        !self.further.is_empty()
            || self.iter().any(|(key, value)| key.parse(&value.to_string()).is_err())
    }

    /// Applies (name, value) changes atomically. A value of `None` removes the override. Returns
    /// whether anything changed.
    pub(crate) fn change<'a>(
        &mut self,
        catalog: Catalog,
        changes: impl Iterator<Item = (&'a str, Option<&'a str>)>,
    ) -> Result<bool, Rejection> {
        let mut checked = BTreeMap::new();
        for (name, text) in changes {
            let (spec, value) = catalog.check(name, text)?;
            if checked.insert(name, (spec, value)).is_some() {
                return Err(invalid_config(format!("{name} is specified more than once")));
            }
        }
        let before = self.clone();
        checked.into_values().for_each(|(spec, value)| self.set(spec, value));
        Ok(*self != before)
    }

    fn set(&mut self, spec: &ConfigSpec, value: Option<String>) {
        self.spellings.remove(spec.name());
        match (spec.key(), value) {
            (Some(key), Some(mut text)) => {
                if let Some(canonical) = spec.respelled(&text) {
                    self.spellings.insert(spec.name(), std::mem::replace(&mut text, canonical));
                }
                self.values.insert(key, spec.rule.parse(&text).expect("the value was checked"));
            }
            (Some(key), None) => _ = self.values.remove(&key),
            (None, Some(text)) => _ = self.further.insert(spec.name(), text),
            (None, None) => _ = self.further.remove(spec.name()),
        }
    }
}

impl From<InvalidConfig> for Rejection {
    fn from(invalid: InvalidConfig) -> Self {
        invalid_config(invalid.to_string())
    }
}

pub(crate) fn invalid_config(message: String) -> Rejection {
    Rejection::new(ErrorCode::InvalidConfig, message)
}

fn unknown_config(name: &str) -> Rejection {
    let effective = ConfigSpec::all().iter().filter(|spec| spec.has_effect());
    let effective: Vec<_> = effective.map(ConfigSpec::name).collect();
    invalid_config(format!(
        "unknown config {:?}: the supported configs are {}; Kafka's other topic configs are \
         accepted but have no effect",
        truncate(name),
        effective.join(", ")
    ))
}

fn invalid_value(spec: &ConfigSpec, text: &str) -> Rejection {
    let (name, value, allowed) = (spec.name(), truncate(text), spec.rule.allowed());
    invalid_config(format!("{name}={value:?} is not allowed: expected {allowed}"))
}
