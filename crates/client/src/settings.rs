//! Parses settings that are given as strings under their Kafka names.

use std::time::Duration;

use crate::Error;

/// The cap on timeouts. It is effectively infinite, but does not overflow when added to an
/// `Instant`.
pub(crate) const FOREVER: Duration = Duration::from_secs(100 * 365 * 24 * 60 * 60);

/// Returns the error for an unknown key or an invalid value.
pub(crate) fn invalid(key: &str, value: &str, reason: impl Into<String>) -> Error {
    Error::Setting { key: key.to_owned(), value: value.to_owned(), reason: reason.into() }
}

/// Parses a duration in milliseconds.
pub(crate) fn millis(key: &str, value: &str) -> Result<Duration, Error> {
    number(key, value).map(|millis| Duration::from_millis(millis).min(FOREVER))
}

/// Parses a non-negative integer.
pub(crate) fn number(key: &str, value: &str) -> Result<u64, Error> {
    value.parse().map_err(|_| invalid(key, value, "must be a non-negative integer"))
}

/// Parses a number of bytes or records.
pub(crate) fn size(key: &str, value: &str) -> Result<usize, Error> {
    let number = number(key, value)?;
    usize::try_from(number).map_err(|_| invalid(key, value, "is too large"))
}
