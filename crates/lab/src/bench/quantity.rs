//! Parses flags whose value is a size or a duration. A number without a unit is in the unit that
//! the flag documents, such as MiB. A value with a unit, such as `1GiB`, is converted to that unit.

use std::fmt::Display;
use std::ops::RangeInclusive;

use tidelog_text::{parse_duration, parse_size};

/// The unit of a flag.
#[derive(Clone, Copy, Debug)]
pub(super) enum Unit {
    Bytes,
    Megabytes,
    Mebibytes,
    Seconds,
}

/// Returns a parser for a whole number of `unit` within `range`.
pub(super) fn parser<T>(
    unit: Unit,
    range: RangeInclusive<T>,
) -> impl Fn(&str) -> Result<T, String> + Clone
where
    T: Clone + Display + PartialOrd + TryFrom<u128>,
{
    move |text| {
        let count = text.parse().or_else(|_| unit.count(text))?;
        T::try_from(count)
            .ok()
            .filter(|count| range.contains(count))
            .ok_or_else(|| format!("expected {} to {} {}", range.start(), range.end(), unit.name()))
    }
}

impl Unit {
    const fn name(self) -> &'static str {
        match self {
            Self::Bytes => "bytes",
            Self::Megabytes => "MB",
            Self::Mebibytes => "MiB",
            Self::Seconds => "seconds",
        }
    }

    /// Converts a size or duration such as `1GiB` to a whole number of this unit. Rounds up,
    /// because a small limit must not become 0, which means "no limit".
    fn count(self, text: &str) -> Result<u128, String> {
        let bytes = |per_unit| parse_size(text).map(|bytes| u128::from(bytes).div_ceil(per_unit));
        let count = match self {
            Self::Bytes => bytes(1),
            Self::Megabytes => bytes(1_000_000),
            Self::Mebibytes => bytes(1 << 20),
            Self::Seconds => parse_duration(text).map(|time| time.as_millis().div_ceil(1_000)),
        };
        count.map_err(|error| error.to_string())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bare_number_keeps_the_unit_of_the_flag() {
        let mebibytes = parser(Unit::Mebibytes, 0..=2_048_u32);
        assert_eq!(mebibytes("512"), Ok(512));
        assert_eq!(mebibytes("1.5GiB"), Ok(1_536));
        assert_eq!(mebibytes("1kB"), Ok(1));
        assert_eq!(mebibytes("1TiB"), Err("expected 0 to 2048 MiB".to_owned()));
        assert!(mebibytes("1h").unwrap_err().contains("KiB, MiB"));
        assert_eq!(parser(Unit::Seconds, 1..=3_600_u64)("1m30s"), Ok(90));
    }
}
