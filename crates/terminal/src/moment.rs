//! Times and durations in the user's time zone.

use std::time::Duration;

use jiff::tz::TimeZone;
use tidelog_text::positions::Moment;
use tidelog_types::Timestamp;

use crate::Failure;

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

    /// Resolves a moment against the current time. An out-of-range year is a usage error.
    pub fn resolve(self, moment: &Moment) -> Result<Timestamp, Failure> {
        moment.resolve(now(), &self.time_zone()).map_err(Failure::usage)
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
pub fn now() -> Timestamp {
    Timestamp(jiff::Timestamp::now().as_millisecond())
}

/// Parses a duration such as `5s`, `1m30s`, `250ms` or `7d`. A day has 24 hours.
///
/// # Errors
/// A message for the user, if `text` is not a duration.
pub fn parse_duration(text: &str) -> Result<Duration, String> {
    tidelog_text::parse_duration(text).map_err(|error| error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Timestamp = Timestamp(1_000_000_000);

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
