//! Parses and formats times and durations.

use std::str::FromStr;
use std::time::Duration;

use jiff::SignedDuration;
use jiff::civil;
use jiff::tz::TimeZone;
use tidelog_broker::config::{self, DURATION_UNITS};
use tidelog_types::Timestamp;

use crate::terminal::{Failure, epoch};

/// The time zone for printing and parsing times.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Zone {
    /// Coordinated universal time.
    #[default]
    Utc,
    /// The machine's local time zone.
    Local,
}

impl Zone {
    /// Formats a timestamp as RFC 3339 with milliseconds, or as a number if its year is out of
    /// range.
    #[must_use]
    pub fn show(self, timestamp: Timestamp) -> String {
        let Ok(time) = jiff::Timestamp::from_millisecond(timestamp.0) else {
            return timestamp.to_string();
        };
        let zoned = time.to_zoned_datetime(self.time_zone());
        // RFC 3339 years have four digits and no sign, so a negative year could not be parsed back.
        if zoned.year() < 0 {
            return timestamp.to_string();
        }
        match self {
            Self::Utc => format!("{time:.3}"),
            Self::Local => zoned.strftime("%Y-%m-%dT%H:%M:%S%.3f%:z").to_string(),
        }
    }

    fn time_zone(self) -> TimeZone {
        match self {
            Self::Utc => TimeZone::UTC,
            Self::Local => TimeZone::system(),
        }
    }
}

/// Returns the current system time.
#[must_use]
pub(crate) fn now() -> Timestamp {
    Timestamp(jiff::Timestamp::now().as_millisecond())
}

/// A time on the command line, after the `@`.
///
/// The accepted forms are:
/// - RFC 3339, such as `2026-11-02T10:00:00Z`;
/// - a date, or a date and time, without a zone. It means UTC, or local time with `--local`;
/// - Unix time (see [`epoch`]);
/// - `now`, or a time relative to now, such as `-1h` or `+5m`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Moment {
    /// An absolute time.
    At(Timestamp),
    /// A date and time without a zone.
    Clock(civil::DateTime),
    /// A time relative to now.
    Shifted(SignedDuration),
}

impl Moment {
    /// Resolves the moment against the current time. An out-of-range year is a usage error.
    pub(crate) fn timestamp(&self, zone: Zone) -> Result<Timestamp, Failure> {
        self.resolve(now(), zone).map_err(Failure::usage)
    }

    /// Converts the moment to a timestamp.
    ///
    /// # Errors
    /// If the year is out of range.
    fn resolve(&self, now: Timestamp, zone: Zone) -> Result<Timestamp, String> {
        let out_of_range = |_| "the time is out of range".to_owned();
        match self {
            Self::At(timestamp) => Ok(*timestamp),
            Self::Clock(clock) => {
                let time = zone.time_zone().to_timestamp(*clock).map_err(out_of_range)?;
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
        // The CLI prints a time before the year 0 as a negative number of Unix milliseconds. Accept
        // such a number here, so that the CLI can parse its own output. Any other negative number,
        // such as `-5`, is rejected below as a duration without a unit.
        if let Ok(ms @ ..0) = text.parse()
            && Zone::Utc.show(Timestamp(ms)) == text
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

/// Parses a duration such as `5s`, `1m30s`, `250ms` or `7d`. A day has 24 hours.
///
/// # Errors
/// A message for the user, if `text` is not a duration.
pub fn parse_duration(text: &str) -> Result<Duration, String> {
    config::parse_duration(text).map_err(|error| error.to_string())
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
            assert_eq!(moment.resolve(NOW, Zone::Utc), Ok(Timestamp(expected)), "{text}");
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

    #[test]
    fn times_are_shown_in_rfc_3339_with_milliseconds() {
        assert_eq!(Zone::Utc.show(Timestamp(1_700_000_000_123)), "2023-11-14T22:13:20.123Z");
        assert_eq!(Zone::Utc.show(Timestamp(0)), "1970-01-01T00:00:00.000Z");
        assert_eq!(Zone::Utc.show(Timestamp(i64::MAX)), i64::MAX.to_string());
        let year_0 = -62_167_219_200_000;
        assert_eq!(Zone::Utc.show(Timestamp(year_0)), "0000-01-01T00:00:00.000Z");
        assert_eq!(Zone::Utc.show(Timestamp(year_0 - 1)), (year_0 - 1).to_string());
        let local: jiff::Timestamp = Zone::Local.show(NOW).parse().unwrap();
        assert_eq!(local.as_millisecond(), NOW.0);
    }

    #[test]
    fn a_time_that_is_shown_parses_back() {
        for ms in [i64::MIN, -62_167_219_200_001, -1, 0, 1_798_311_220, 1_798_311_220_529, i64::MAX]
        {
            for zone in [Zone::Utc, Zone::Local] {
                assert_eq!(zone.show(Timestamp(ms)).parse(), Ok(Moment::At(Timestamp(ms))));
            }
        }
    }

    #[test]
    fn durations_have_units() {
        assert_eq!(parse_duration("5s"), Ok(Duration::from_secs(5)));
        assert_eq!(parse_duration("1m30s"), Ok(Duration::from_secs(90)));
        assert_eq!(parse_duration("7d"), Ok(Duration::from_secs(7 * 86_400)));
        for text in ["5", "-5s", "", "soon", "1y"] {
            assert!(parse_duration(text).is_err(), "{text}");
        }
    }
}
