//! Parses absolute and relative times.

use std::str::FromStr;

use jiff::tz::TimeZone;
use jiff::{SignedDuration, civil};
use tidelog_types::Timestamp;

use super::epoch;
use crate::{DURATION_UNITS, parse_duration};

/// The start of the year 0, in Unix milliseconds.
const YEAR_0_MS: i64 = -62_167_219_200_000;

/// A time that a user has entered, after the `@`.
///
/// The accepted forms are:
/// - RFC 3339, such as `2026-11-02T10:00:00Z`;
/// - a date, or a date and time, without a zone. It is in the caller's time zone;
/// - Unix time (see [`epoch`]);
/// - `now`, or a time relative to now, such as `-1h` or `+5m`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Moment {
    /// An absolute time.
    At(Timestamp),
    /// A date and time without a zone.
    Clock(civil::DateTime),
    /// A time relative to now.
    Shifted(SignedDuration),
}

impl Moment {
    /// Converts the moment to a timestamp.
    ///
    /// # Errors
    /// If the year is out of range.
    pub fn resolve(&self, now: Timestamp, zone: &TimeZone) -> Result<Timestamp, String> {
        let out_of_range = |_| "the time is out of range".to_owned();
        match self {
            Self::At(timestamp) => Ok(*timestamp),
            Self::Clock(clock) => {
                let time = zone.to_timestamp(*clock).map_err(out_of_range)?;
                Ok(Timestamp(time.as_millisecond()))
            }
            Self::Shifted(shift) => {
                let shift = i64::try_from(shift.as_millis()).unwrap_or(i64::MIN);
                Ok(Timestamp(now.0.saturating_add(shift)))
            }
        }
    }
}

impl FromStr for Moment {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let invalid = || {
            format!(
                "{text:?} is not a time: write 2026-11-02T10:00:00Z, 2026-11-02, Unix seconds or \
                 milliseconds, now, or a relative time such as -1h or +5m; the units are \
                 {DURATION_UNITS}"
            )
        };
        if text == "now" {
            return Ok(Self::Shifted(SignedDuration::ZERO));
        }
        // The command line prints a time before the year 0 as a negative number of Unix milliseconds. Accept
        // such a number here, so that it can parse its own output. Any other negative number,
        // such as `-5`, is rejected below as a duration without a unit.
        if let Ok(ms @ ..0) = text.parse()
            && ms < YEAR_0_MS
        {
            return Ok(Self::At(Timestamp(ms)));
        }
        if let Some(span) = text.strip_prefix('-') {
            return Ok(Self::Shifted(-signed(span).ok_or_else(invalid)?));
        }
        if let Some(span) = text.strip_prefix('+') {
            return Ok(Self::Shifted(signed(span).ok_or_else(invalid)?));
        }
        if let Some(timestamp) = epoch::parse(text) {
            return timestamp.map(Self::At);
        }
        if let Ok(time) = text.parse::<jiff::Timestamp>() {
            return Ok(Self::At(Timestamp(time.as_millisecond())));
        }
        text.parse().map(Self::Clock).map_err(|_| invalid())
    }
}

/// Parses the duration in a relative time, such as the `1h` of `-1h`. The caller has already
/// removed the sign.
fn signed(text: &str) -> Option<SignedDuration> {
    parse_duration(text).ok().filter(|_| !text.starts_with('+'))?.try_into().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Timestamp = Timestamp(1_000_000_000);

    #[test]
    fn moments_are_read_as_people_write_them() {
        let check = |text: &str, expected: i64| {
            let moment: Moment = text.parse().unwrap();
            assert_eq!(moment.resolve(NOW, &TimeZone::UTC), Ok(Timestamp(expected)), "{text}");
        };
        check("2026-11-02T10:00:00Z", 1_793_613_600_000);
        check("2026-11-02T10:00:00.250+01:00", 1_793_610_000_250);
        check("2026-11-02T10:00", 1_793_613_600_000);
        check("2026-11-02", 1_793_577_600_000);
        check("1700000000123", 1_700_000_000_123);
        check("1700000000", 1_700_000_000_000);
        check("-1w", NOW.0 - 604_800_000);
        check("now", NOW.0);
        check("-1h", NOW.0 - 3_600_000);
        check("-1h30m", NOW.0 - 5_400_000);
        check("-2d", NOW.0 - 172_800_000);
        check("+500ms", NOW.0 + 500);
    }

    #[test]
    fn invalid_times_are_rejected_with_examples() {
        for text in ["", "-", "yesterday", "1h", "--1h", "-1", "2026-13-01", "1h ago"] {
            let error = text.parse::<Moment>().unwrap_err();
            assert!(error.contains("2026-11-02T10:00:00Z"), "{text}");
        }
    }
}
