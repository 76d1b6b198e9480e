//! Unix timestamps, which tools write in seconds, milliseconds, microseconds or nanoseconds.
//!
//! Records carry milliseconds, but `date +%s` prints seconds. A number is read as follows:
//!
//! - A number with a unit (`s`, `ms`, `us` or `ns`), such as `1798311220s`, is read in that unit.
//! - A 10-digit number is seconds (2001 to 2286). As milliseconds, it would be in early 1970.
//! - A number is rejected as ambiguous if, read as microseconds or nanoseconds, it gives a year
//!   from 2001 to 2100. The same number could be a far-future time that `consume` printed in
//!   milliseconds.
//! - Any other number is milliseconds.

use std::ops::Range;

use tidelog_types::Timestamp;

const NANOS_PER_MS: i128 = 1_000_000;
/// The unit suffixes, each with the unit's duration in nanoseconds. `s` must be tried last, because
/// the other suffixes also end in `s`.
const UNITS: [(&str, i128); 4] = [("ms", NANOS_PER_MS), ("us", 1_000), ("ns", 1), ("s", SECOND)];
const SECOND: i128 = 1_000 * NANOS_PER_MS;
const TEN_DIGITS: Range<i128> = 1_000_000_000..10_000_000_000;
/// The Unix times, in seconds, from September 2001 to the year 2100. A timestamp without a unit is
/// rejected as ambiguous if it falls in this range when read as microseconds or nanoseconds.
const RECENT: Range<i128> = 1_000_000_000..4_102_444_800;

/// Parses a non-negative Unix timestamp, which may have a fraction. Returns `None` for other text.
///
/// # Errors
/// When the unit is ambiguous, or the time does not fit 64 bits of milliseconds.
#[must_use]
pub fn parse(text: &str) -> Option<Result<Timestamp, String>> {
    let with_unit = |(name, nanos)| Some((text.strip_suffix(name)?, Some(nanos)));
    let (number, unit) = UNITS.into_iter().find_map(with_unit).unwrap_or((text, None));
    let (whole, fraction) = number.split_once('.').unwrap_or((number, "0"));
    let is_digits = |part: &str| !part.is_empty() && part.bytes().all(|byte| byte.is_ascii_digit());
    (is_digits(whole) && is_digits(fraction)).then(|| convert(text, whole, fraction, unit))
}

fn convert(
    text: &str,
    whole: &str,
    fraction: &str,
    unit: Option<i128>,
) -> Result<Timestamp, String> {
    let out_of_range = || format!("timestamp {text} is out of range");
    let whole = i128::from(whole.parse::<u64>().map_err(|_| out_of_range())?);
    let thousandths: i128 = format!("{fraction:0<3.3}").parse().map_err(|_| out_of_range())?;
    let unit = unit.map_or_else(|| guess_unit(whole), Ok)?;
    let ms = (whole * 1_000 + thousandths) * unit / (1_000 * NANOS_PER_MS);
    i64::try_from(ms).map(Timestamp).map_err(|_| out_of_range())
}

fn guess_unit(number: i128) -> Result<i128, String> {
    for (name, suffix, per_second) in
        [("microseconds", "us", 1_000_000), ("nanoseconds", "ns", SECOND)]
    {
        if RECENT.contains(&(number / per_second)) {
            return Err(format!(
                "timestamp {number} looks like {name}: write \"{number}{suffix}\", or \
                 \"{number}ms\" if it is milliseconds"
            ));
        }
    }
    Ok(if TEN_DIGITS.contains(&number) { SECOND } else { NANOS_PER_MS })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_digits_or_the_suffix_decide_the_unit() {
        for (text, ms) in [
            ("1798311220", 1_798_311_220_000),
            ("1798311220.5", 1_798_311_220_500),
            ("1798311220.529417", 1_798_311_220_529),
            ("1798311220529", 1_798_311_220_529),
            ("1798311220529.0", 1_798_311_220_529),
            ("1798311220529417us", 1_798_311_220_529),
            ("1798311220529417000ns", 1_798_311_220_529),
            ("1798311220ms", 1_798_311_220),
            ("946684800s", 946_684_800_000),
            ("0", 0),
            ("999999999", 999_999_999),
            ("9223372036854775807", i64::MAX),
        ] {
            assert_eq!(parse(text), Some(Ok(Timestamp(ms))), "{text}");
        }
    }

    #[test]
    fn ambiguous_numbers_name_the_cause() {
        for (text, cause) in [
            ("1798311220529417", "microseconds"),
            ("1798311220529417000", "nanoseconds"),
            ("9223372036854775808", "out of range"),
        ] {
            assert!(parse(text).unwrap().unwrap_err().contains(cause), "{text}");
        }
        for text in ["", "s", "-1", "1.", "1h", "1e9", "2026-11-02"] {
            assert_eq!(parse(text), None, "{text}");
        }
    }
}
