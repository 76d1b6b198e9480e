//! The values that a config accepts: parsing them, and describing them for error messages.

use std::ops::RangeInclusive;

use crate::{ConfigValue, RACK_BYTES_MAX};

/// The longest value in bytes. Older versions of the Kafka protocol cannot encode a longer string.
const VALUE_BYTES_MAX: usize = i16::MAX as usize;
/// The most racks in a list.
const RACKS_MAX: usize = 16;

/// The values that a config accepts, and its default.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Rule {
    /// A number in `min..=max`. If `minus_one` is set, -1 is valid too, and `minus_one` is the text
    /// that explains what -1 means.
    Number { default: i64, min: i64, max: i64, unit: &'static str, minus_one: Option<&'static str> },
    /// A number from 0 to 1 with up to three decimals.
    Ratio { default_permille: u16 },
    /// One of these words. The first is the default.
    Word(&'static [&'static str]),
    /// `true` or `false`.
    Flag { default: bool },
    /// A Kafka version, such as `2.8` or `3.0-IV1`.
    Version { default: &'static str },
    /// `*`, or a list of `partition:broker` pairs. The default is the empty list.
    Replicas,
    /// A list of rack names. The default is the empty list.
    Racks,
    /// Any short text without control characters. The default is empty.
    Text { bytes_max: usize },
}

impl Rule {
    pub(crate) const fn number(
        default: i64,
        range: RangeInclusive<i64>,
        unit: &'static str,
    ) -> Self {
        Self::Number { default, min: *range.start(), max: *range.end(), unit, minus_one: None }
    }

    /// A number of at least `min`, or -1 for no limit.
    pub(crate) const fn limit(default: i64, min: i64, unit: &'static str) -> Self {
        Self::Number { default, min, max: i64::MAX, unit, minus_one: Some("no limit") }
    }

    pub(crate) const fn default_value(self) -> ConfigValue {
        match self {
            Self::Number { default, .. } => ConfigValue::Number(default),
            Self::Ratio { default_permille } => ConfigValue::Permille(default_permille),
            Self::Word(words) => ConfigValue::Word(words[0]),
            Self::Flag { default } => ConfigValue::Word(if default { "true" } else { "false" }),
            Self::Version { default } => ConfigValue::Word(default),
            Self::Replicas | Self::Racks | Self::Text { .. } => ConfigValue::Word(""),
        }
    }

    pub(crate) const fn value_type(self) -> ConfigType {
        match self {
            Self::Number { max: i64::MAX, .. } => ConfigType::Long,
            Self::Number { .. } => ConfigType::Int,
            Self::Ratio { .. } => ConfigType::Double,
            Self::Word(_) | Self::Version { .. } | Self::Text { .. } => ConfigType::String,
            Self::Flag { .. } => ConfigType::Boolean,
            Self::Replicas | Self::Racks => ConfigType::List,
        }
    }

    /// Parses a config value. Don't use this for a version, a list or a text, which
    /// `ConfigValue` cannot represent. Validate those with [`Rule::canonical`].
    pub(crate) fn parse(self, text: &str) -> Option<ConfigValue> {
        match self {
            Self::Number { min, max, minus_one, .. } => text
                .parse()
                .ok()
                .filter(|n| (min..=max).contains(n) || (*n == -1 && minus_one.is_some()))
                .map(ConfigValue::Number),
            Self::Ratio { .. } => permille(text).map(ConfigValue::Permille),
            Self::Word(words) => {
                // Kafka treats `cleanup.policy` as a list, so accept either order.
                let text = if text == "delete,compact" { "compact,delete" } else { text };
                words.iter().find(|word| **word == text).map(|word| ConfigValue::Word(word))
            }
            Self::Flag { .. } => Self::Word(&["false", "true"]).parse(text),
            Self::Version { .. } | Self::Replicas | Self::Racks | Self::Text { .. } => None,
        }
    }

    /// Validates a config value, and returns it in the normalized form that the metadata stores.
    pub(crate) fn canonical(self, text: &str) -> Option<String> {
        let is_valid = match self {
            Self::Version { .. } => is_version(text),
            Self::Racks => return racks(text),
            Self::Replicas => matches!(text, "" | "*") || text.split(',').all(is_replica),
            Self::Text { bytes_max } => text.len() <= bytes_max && !text.contains(char::is_control),
            _ => return self.parse(text).map(|value| value.to_string()),
        };
        (is_valid && text.len() <= VALUE_BYTES_MAX).then(|| text.to_owned())
    }

    /// Describes the valid values, for error messages.
    pub(crate) fn allowed(self) -> String {
        match self {
            Self::Number { min, max, unit, minus_one, .. } => {
                let minus_one = minus_one.map(|meaning| format!("-1 ({meaning}) or "));
                let minus_one = minus_one.unwrap_or_default();
                let range = match (min, max) {
                    (i64::MIN, i64::MAX) => format!("a number of {unit}"),
                    (_, i64::MAX) => format!("at least {min} {unit}"),
                    _ => format!("{min} to {max} {unit}"),
                };
                format!("{minus_one}{}", range.trim_end())
            }
            Self::Ratio { .. } => "0 to 1, with up to three decimals".to_owned(),
            Self::Word([word]) => format!("{word:?}, the only supported value"),
            Self::Word(words) => format!(
                "one of {}",
                words.iter().map(|word| format!("{word:?}")).collect::<Vec<_>>().join(", ")
            ),
            Self::Flag { .. } => "true or false".to_owned(),
            Self::Racks => format!("up to {RACKS_MAX} rack names, separated by commas"),
            Self::Version { default } => format!("a Kafka version, such as {default}"),
            Self::Text { bytes_max } => {
                format!("up to {bytes_max} bytes without control characters")
            }
            Self::Replicas => {
                format!("* or a list of partition:broker pairs of up to {VALUE_BYTES_MAX} bytes")
            }
        }
    }
}

/// Parses a number from 0 to 1 with up to three decimals, and returns it in thousandths.
fn permille(text: &str) -> Option<u16> {
    let (whole, decimals) = text.split_once('.').unwrap_or((text, ""));
    if whole.len() != 1 || decimals.len() > 3 || !is_digits(whole) || !is_digits(decimals) {
        return None;
    }
    let thousandths: u16 = format!("{whole}{decimals:0<3}").parse().ok()?;
    (thousandths <= 1000).then_some(thousandths)
}

/// Validates a list of racks, and removes the spaces around its names.
fn racks(text: &str) -> Option<String> {
    let names: Vec<_> = text.split(',').map(str::trim).collect();
    let is_name = |name: &&str| {
        (1..=RACK_BYTES_MAX).contains(&name.len()) && !name.contains(char::is_control)
    };
    (names == [""] || names.len() <= RACKS_MAX && names.iter().all(is_name))
        .then(|| names.join(","))
}

fn is_version(text: &str) -> bool {
    let (release, internal) = text.split_once("-IV").unwrap_or((text, "0"));
    release.contains('.') && release.split('.').all(is_number) && is_number(internal)
}

fn is_replica(text: &str) -> bool {
    text.split_once(':')
        .is_some_and(|(partition, broker)| is_number(partition) && is_number(broker))
}

fn is_number(text: &str) -> bool {
    !text.is_empty() && is_digits(text)
}

fn is_digits(text: &str) -> bool {
    text.bytes().all(|byte| byte.is_ascii_digit())
}

/// The type of a config's value, as Kafka reports it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConfigType {
    /// `true` or `false`.
    Boolean,
    /// A word or a version.
    String,
    /// A 32-bit integer.
    Int,
    /// A 64-bit integer.
    Long,
    /// A ratio.
    Double,
    /// A comma-separated list.
    List,
}
