//! Normalizes config values: Kafka accepts several spellings of a value, but Tidelog's metadata
//! state machine accepts only one.

use std::collections::BTreeSet;

use tidelog_core::admin::{ConfigSpec, ConfigType};

/// Normalizes the spelling of a topic config's value. An invalid value stays invalid, and the
/// metadata state machine rejects it later.
pub(in crate::kafka::admin) fn normalize(name: &str, value: &str) -> String {
    let value = value.trim();
    match ConfigSpec::find(name).map(ConfigSpec::value_type) {
        Some(ConfigType::Boolean) => value.to_ascii_lowercase(),
        Some(ConfigType::Double) => ratio(value).unwrap_or_else(|| value.to_owned()),
        Some(ConfigType::List) => join(items(value)),
        _ => value.to_owned(),
    }
}

/// Rounds a ratio to the three decimals that the metadata stores.
fn ratio(text: &str) -> Option<String> {
    let ratio = text.parse::<f64>().ok().filter(|ratio| (0.0..=1.0).contains(ratio))?;
    Some(format!("{:.3}", ratio.abs()))
}

/// The items of a comma-separated list.
pub(super) fn items(list: &str) -> impl Iterator<Item = &str> {
    list.split(',').map(str::trim).filter(|item| !item.is_empty())
}

/// Joins items into a list, without repeating any.
pub(super) fn join<'a>(items: impl Iterator<Item = &'a str>) -> String {
    // Limit the number of items, so that a huge request cannot make `seen` use unbounded memory. No
    // valid list is this long.
    const ITEMS_MAX: usize = i16::MAX as usize;
    let mut seen = BTreeSet::new();
    items.filter(|item| seen.insert(*item)).take(ITEMS_MAX).collect::<Vec<_>>().join(",")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn kafkas_spellings_become_the_stored_one() {
        for (name, value, expected) in [
            ("cleanup.policy", " compact , delete,compact", "compact,delete"),
            ("leader.replication.throttled.replicas", "1:2, 0:1", "1:2,0:1"),
            ("min.cleanable.dirty.ratio", "0.33333", "0.333"),
            ("min.cleanable.dirty.ratio", "1E-2", "0.010"),
            ("min.cleanable.dirty.ratio", "-0", "0.000"),
            ("preallocate", "TRUE", "true"),
            ("retention.ms", " 5 ", "5"),
        ] {
            assert_eq!(normalize(name, value), expected, "{name}={value}");
        }
    }

    #[test]
    fn a_ratio_is_not_rounded_into_its_range() {
        for value in ["1.0001", "-0.0001", "NaN", "half"] {
            assert_eq!(normalize("min.cleanable.dirty.ratio", value), value);
        }
    }
}
