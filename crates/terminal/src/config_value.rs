//! Normalizes the topic config values that users type, such as `7d`, to the form that brokers use.

use std::collections::BTreeSet;

use tidelog_metadata::ConfigSpec;
use tidelog_text::convert_units;
use tidelog_types::CollectTree;

use crate::{Color, warn};

/// Returns a value in the spelling that brokers report, so that equivalent values compare equal.
/// A value that isn't understood is returned as it is, for the broker to reject.
pub fn normalize(key: &str, value: &str) -> String {
    if key == "key.partition.delimiter" {
        return value.to_owned();
    }
    let value = value.trim();
    if key == "cleanup.policy" {
        return sorted_list(value);
    }
    match (value.parse::<i64>(), value.parse::<f64>()) {
        (Ok(integer), _) => integer.to_string(),
        (_, Ok(ratio)) if key.ends_with(".ratio") => ratio.to_string(),
        // Leave other decimal numbers unchanged: only ratio configs take fractions, and in
        // `retention.ms=60.000` the dot may be a thousands separator.
        (_, Ok(_)) => value.to_owned(),
        _ => convert_units(key, value),
    }
}

/// Sorts a comma-separated list. `kafka-configs.sh` puts such lists in square brackets.
fn sorted_list(value: &str) -> String {
    let list = value.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')).unwrap_or(value);
    let items: BTreeSet<&str> = list.split(',').map(str::trim).collect_tree();
    Vec::from_iter(items).join(",")
}

/// Whether a config has no effect: brokers only store and report it, for Kafka compatibility.
pub fn has_no_effect(key: &str) -> bool {
    ConfigSpec::find(key).is_some_and(|spec| !spec.has_effect())
}

/// Prints a warning for each config being set that has no effect.
pub fn warn_if_ignored<'a>(color: Color, keys: impl IntoIterator<Item = &'a String>) {
    let ignored: BTreeSet<_> = keys.into_iter().filter(|key| has_no_effect(key)).collect_tree();
    for key in ignored {
        warn(color, &format!("{key} has no effect: {}", why_ignored(key)));
    }
}

fn why_ignored(key: &str) -> &'static str {
    match key.split('.').next() {
        _ if key == "min.insync.replicas" => {
            "a write is always acknowledged by a majority of the replicas"
        }
        Some("compression") => "brokers compress at each codec's default level",
        Some("flush") => "the topic's `durability` config decides when records are synced",
        Some("leader" | "follower") => "the broker's `replicas.move_rate_max` limits replica moves",
        Some("remote") => {
            "the topic's `remote.upload.interval.ms` decides when records are uploaded"
        }
        Some("unclean") => "only a replica that has all acknowledged records can become the leader",
        _ => "it is stored only for compatibility with Kafka",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn equivalent_spellings_become_one() {
        let cases: [(&str, &str, &[&str]); 6] = [
            ("min.cleanable.dirty.ratio", "0.5", &["0.50", ".5", "5e-1", " 0.5000 ", "+0.5"]),
            ("min.cleanable.dirty.ratio", "1", &["1.0", "1."]),
            ("min.cleanable.dirty.ratio", "0", &["0.000"]),
            ("cleanup.policy", "compact,delete", &["delete, compact", "[compact,delete]"]),
            ("cleanup.policy", "compact", &["compact,compact", " compact"]),
            ("retention.ms", "60000", &["060000", "+60000", "60000 ", "1m"]),
        ];
        for (key, expected, spellings) in cases {
            for spelling in spellings.iter().chain([&expected]) {
                assert_eq!(normalize(key, spelling), expected, "{key}={spelling}");
            }
        }
    }

    #[test]
    fn ambiguous_numbers_are_left_for_the_broker_to_reject() {
        assert_eq!(normalize("retention.ms", "60.000"), "60.000");
        assert_eq!(normalize("retention.bytes", "60.000"), "60.000");
        assert_eq!(normalize("min.cleanable.dirty.ratio", "0,5"), "0,5");
    }
}
