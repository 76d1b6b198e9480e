//! The grammar of sizes and durations, shared by the config file, the environment and the CLI.

use std::time::Duration;

use jiff::{Span, SpanRelativeTo};
use thiserror::Error;

/// The units that [`parse_size`] accepts, for messages and docs.
pub const SIZE_UNITS: &str =
    "B, kB, MB, GB, TB (powers of 1000) or KiB, MiB, GiB, TiB (powers of 1024), as in 1.5GiB";

/// The units that [`parse_duration`] accepts, for messages and docs.
pub const DURATION_UNITS: &str = "ms, s, m, h, d or w, as in 250ms, 1m30s, 1.5h or 1d12h";

/// Text that is not a size or not a duration.
#[derive(Clone, Debug, Error, PartialEq, Eq)]
#[error("{text:?} is not a {kind}: use {units}")]
pub struct UnitError {
    text: String,
    kind: &'static str,
    units: &'static str,
}

/// Parses a size such as `4096`, `1GB` or `1.5 GiB` into bytes. Units are case-insensitive.
///
/// # Errors
/// When the text is not a size, or does not fit 64 bits.
pub fn parse_size(text: &str) -> Result<u64, UnitError> {
    // `bytesize` allows only ASCII spaces before the unit, and would read "1.5" as one byte.
    let plain = unsigned(text).replace(char::is_whitespace, " ");
    let lacks_unit = plain.contains('.') && !plain.ends_with(char::is_alphabetic);
    let size = plain.parse::<bytesize::ByteSize>().ok().filter(|_| !lacks_unit);
    // `bytesize` returns `u64::MAX` for a size that overflows, so reject that value.
    let bytes = size.map(|size| size.as_u64()).filter(|bytes| *bytes < u64::MAX);
    bytes.ok_or_else(|| UnitError { text: text.to_owned(), kind: "size", units: SIZE_UNITS })
}

/// Parses a duration such as `250ms`, `1m30s`, `1w` or `5 days`. A day has 24 hours.
///
/// # Errors
/// When the text is not a duration or is negative. Only zero may omit the unit: any other number
/// could mean seconds or milliseconds.
pub fn parse_duration(text: &str) -> Result<Duration, UnitError> {
    let error = || UnitError { text: text.to_owned(), kind: "duration", units: DURATION_UNITS };
    let plain = unsigned(text);
    if plain == "0" {
        return Ok(Duration::ZERO);
    }
    // Reject these characters, because the duration parser would read "1,500ms" as 1.5 ms, and
    // "1:30:00" as a clock time.
    if plain.contains([',', ':', '-', '+']) {
        return Err(error());
    }
    let span: Span = plain.parse().map_err(|_| error())?;
    let duration = span.to_duration(SpanRelativeTo::days_are_24_hours()).map_err(|_| error())?;
    Duration::try_from(duration).map_err(|_| error())
}

/// Writes milliseconds in the largest unit that is exact, as [`parse_duration`] reads them.
#[must_use]
pub fn format_millis(ms: u64) -> String {
    // The parser ends at about 20,000 years.
    let is_in_range = (1..1 << 48).contains(&ms);
    let units = [(86_400_000, "d"), (3_600_000, "h"), (60_000, "m"), (1_000, "s")];
    let (size, unit) = units
        .into_iter()
        .find(|(size, _)| is_in_range && ms.is_multiple_of(*size))
        .unwrap_or((1, "ms"));
    format!("{}{unit}", ms / size)
}

fn unsigned(text: &str) -> &str {
    let text = text.trim();
    text.strip_prefix('+').unwrap_or(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_have_decimal_and_binary_units() {
        for (text, bytes) in [
            ("4096", 4096),
            ("0B", 0),
            ("1GB", 1_000_000_000),
            ("1TiB", 1 << 40),
            ("1.5GiB", 3 << 29),
            (" 64 mib ", 64 << 20),
            ("64\u{a0}MiB", 64 << 20),
            ("512Mi", 512 << 20),
            ("+5KiB", 5 << 10),
        ] {
            assert_eq!(parse_size(text), Ok(bytes), "{text}");
        }
        for text in ["", "MiB", "-1", "1.5", "1.", "1,5GiB", "7d", "99999999999999GiB"] {
            assert!(parse_size(text).unwrap_err().to_string().contains(SIZE_UNITS), "{text}");
        }
    }

    #[test]
    fn durations_combine_units() {
        for (text, ms) in [
            ("0", 0),
            ("250ms", 250),
            ("5 s", 5_000),
            ("1m30s", 90_000),
            ("1m 30s", 90_000),
            ("1.5h", 5_400_000),
            ("5 days", 432_000_000),
            ("1w", 604_800_000),
            ("PT5S", 5_000),
        ] {
            assert_eq!(parse_duration(text), Ok(Duration::from_millis(ms)), "{text}");
        }
        for text in ["", "500", "-5s", "1h ago", "1y", "1mo", "1,500ms", "1:30:00", "soon"] {
            let message = parse_duration(text).unwrap_err().to_string();
            assert!(message.contains(DURATION_UNITS), "{text}");
        }
    }
}
