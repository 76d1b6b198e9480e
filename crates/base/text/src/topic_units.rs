//! Converts topic config values with units to the plain numbers that brokers accept.

use crate::{parse_duration, parse_size};

/// Converts `7d` to 604800000 if the key ends in `.ms`, and `64MiB` to 67108864 if it ends in
/// `.bytes`. Any other value is returned unchanged, for the broker to validate.
#[must_use]
pub fn convert_units(key: &str, value: &str) -> String {
    let number = match key.rsplit_once('.') {
        Some((_, "ms")) => milliseconds(value),
        Some((_, "bytes")) => parse_size(value).ok(),
        _ => None,
    };
    number.map_or_else(|| value.to_owned(), |number| number.to_string())
}

fn milliseconds(value: &str) -> Option<u64> {
    u64::try_from(parse_duration(value).ok()?.as_millis()).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn units_are_those_of_the_key() {
        for (key, value, expected) in [
            ("retention.ms", "7d", "604800000"),
            ("retention.ms", "1h30m", "5400000"),
            ("retention.ms", "250", "250"),
            ("retention.ms", "-1", "-1"),
            ("retention.ms", "64MiB", "64MiB"),
            ("max.message.bytes", "2MiB", "2097152"),
            ("retention.bytes", "99999999999GiB", "99999999999GiB"),
            ("retention.bytes", "1GB", "1000000000"),
            ("retention.bytes", "1.5TiB", "1649267441664"),
            ("retention.bytes", "-1", "-1"),
            ("retention.bytes", "7d", "7d"),
            ("cleanup.policy", "7d", "7d"),
        ] {
            assert_eq!(convert_units(key, value), expected, "{key}={value}");
        }
    }
}
