//! Converts config values between Kafka's spellings and the stored ones.
//!
//! Kafka accepts several spellings of a value, and reports the one that Java prints. Tools such as
//! Terraform compare that text with what they have set, so it must be the same here.

use std::collections::BTreeSet;

use crate::{ConfigSpec, ConfigType};

/// The most items of a list. No valid list is this long, so this only bounds memory.
const ITEMS_MAX: usize = i16::MAX as usize;

/// The longest exact ratio. It has room for every digit of a ratio above 1e-20.
const RATIO_BYTES_MAX: usize = 40;

/// The only order of `cleanup.policy` that differs from the canonical one.
const DELETE_FIRST: &str = "delete,compact";

impl ConfigSpec {
    /// Converts a value from a Kafka client or broker to a spelling that the metadata accepts.
    /// An invalid value stays invalid.
    #[must_use]
    pub fn from_kafka(&self, text: &str) -> String {
        let text = text.trim();
        let text = match self.value_type() {
            ConfigType::Boolean => text.to_ascii_lowercase(),
            ConfigType::Double => ratio(text).map_or_else(|| text.to_owned(), |it| it.to_string()),
            ConfigType::List => distinct_items(text),
            _ => text.to_owned(),
        };
        let is_kept = text.len() <= RATIO_BYTES_MAX;
        match self.respelled(&text) {
            Some(canonical) if !is_kept => canonical,
            _ => text,
        }
    }

    /// Returns a stored value as Kafka reports it.
    #[must_use]
    pub fn to_kafka(&self, text: String) -> String {
        match ratio(&text).filter(|_| self.value_type() == ConfigType::Double) {
            Some(ratio) => java_double(ratio),
            None => text,
        }
    }

    /// Whether a result of [`Self::from_kafka`] is valid.
    #[must_use]
    pub fn accepts(&self, text: &str) -> bool {
        self.keeps_spelling(text) || self.canonical(text).is_some()
    }

    /// Whether the metadata keeps `text` beside its canonical value, which says less.
    pub(crate) fn keeps_spelling(&self, text: &str) -> bool {
        text.len() <= RATIO_BYTES_MAX && self.respelled(text).is_some()
    }

    /// The canonical value, if `text` is another order of a list or a more exact ratio.
    pub(crate) fn respelled(&self, text: &str) -> Option<String> {
        let canonical = match self.value_type() {
            ConfigType::List if text == DELETE_FIRST => self.canonical(text),
            ConfigType::Double => {
                let exact = ratio(text).filter(|ratio| ratio.to_string() == text)?;
                self.canonical(&format!("{exact:.3}"))
            }
            _ => None,
        };
        canonical.filter(|canonical| canonical != text)
    }
}

fn ratio(text: &str) -> Option<f64> {
    text.parse().ok().filter(|ratio| (0.0..=1.0).contains(ratio)).map(f64::abs)
}

/// Removes the spaces, the empty items and the repeated items of a comma-separated list.
fn distinct_items(list: &str) -> String {
    let mut seen = BTreeSet::new();
    let items =
        list.split(',').map(str::trim).filter(|item| !item.is_empty() && seen.insert(*item));
    Vec::from_iter(items.take(ITEMS_MAX)).join(",")
}

/// Java's `Double.toString`, for a number from 0 to 1.
fn java_double(ratio: f64) -> String {
    let text = if ratio == 0.0 || ratio >= 1e-3 { ratio.to_string() } else { format!("{ratio:E}") };
    let (digits, exponent) = text.split_at(text.find('E').unwrap_or(text.len()));
    format!("{digits}{}{exponent}", if digits.contains('.') { "" } else { ".0" })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config_overrides::Catalog;
    use crate::{ConfigOverrides, ScopedConfig};

    const RATIO: &str = "min.cleanable.dirty.ratio";

    /// Sets a config as a Kafka client does, and returns what Kafka and gRPC clients then read.
    fn reported(name: &str, text: &str) -> Option<(String, String)> {
        let text = ConfigSpec::find(name).unwrap().from_kafka(text);
        let mut topic = ConfigOverrides::default();
        topic.change(Catalog::Spelled, [(name, Some(&*text))].into_iter()).ok()?;
        let stored = tidelog_state::codec::encode(5, &topic);
        assert_eq!(stored[0] == 5, !topic.has_spellings());
        let all = ScopedConfig::all(&ConfigOverrides::default(), &topic);
        let config = all.iter().find(|config| config.spec.name() == name).unwrap();
        Some((config.kafka_value(), config.value()))
    }

    #[test]
    fn a_value_is_reported_as_kafka_reports_it() {
        for (name, text, kafka, native) in [
            ("cleanup.policy", " compact , delete,compact", "compact,delete", None),
            ("cleanup.policy", "delete, compact", DELETE_FIRST, Some("compact,delete")),
            ("leader.replication.throttled.replicas", "1:2, 0:1", "1:2,0:1", None),
            (RATIO, "0.33333", "0.33333", None),
            (RATIO, "0.50", "0.5", None),
            (RATIO, "1E-2", "0.01", None),
            (RATIO, "0.0001", "1.0E-4", Some("0.0001")),
            (RATIO, "0.00025", "2.5E-4", Some("0.00025")),
            (RATIO, "1e-300", "0.0", Some("0")),
            (RATIO, "1", "1.0", Some("1")),
            (RATIO, "-0", "0.0", Some("0")),
            ("preallocate", "TRUE", "true", None),
            ("retention.ms", " 5 ", "5", None),
        ] {
            let found = reported(name, text).unwrap();
            assert_eq!((&*found.0, &*found.1), (kafka, native.unwrap_or(kafka)), "{name}={text}");
        }
    }

    #[test]
    fn a_ratio_is_not_rounded_into_its_range() {
        for text in ["1.0001", "-0.0001", "NaN", "half"] {
            assert_eq!(reported(RATIO, text), None, "{text}");
        }
    }
}
