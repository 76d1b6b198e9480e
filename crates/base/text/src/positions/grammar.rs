//! Parses the positions of `--from`, `--until` and `--to`.

use std::str::FromStr;

use tidelog_types::Offset;

use super::Moment;

/// Where to start reading in each partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum From {
    /// At the earliest retained record.
    Start,
    /// After the last record.
    End,
    /// At an offset.
    Offset(Offset),
    /// This many records before the end.
    Last(u64),
    /// At the first record with this timestamp or a later one.
    Time(Moment),
}

/// Where to stop reading in each partition (exclusive).
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Until {
    /// At the end offset as of the start of the command.
    End,
    /// At an offset.
    Offset(Offset),
    /// At the first record with this timestamp or a later one.
    Time(Moment),
}

/// The target of an offset reset or a trim in each partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum To {
    /// At the earliest retained record.
    Start,
    /// After the last record.
    End,
    /// At an offset. The command, not the parser, rejects a negative one.
    Offset(i64),
    /// At the first record with this timestamp or a later one.
    Time(Moment),
}

impl FromStr for From {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        if let Some(moment) = time(text) {
            return moment.parse().map(Self::Time);
        }
        let back = text.strip_prefix('-').filter(|count| is_number(count) && count.len() <= 18);
        if let Some(count) = back.and_then(|count| count.parse().ok()) {
            return Ok(Self::Last(count));
        }
        match text {
            "start" | "earliest" | "beginning" | "oldest" => Ok(Self::Start),
            "end" | "latest" | "newest" => Ok(Self::End),
            _ => offset(text).map(Self::Offset).ok_or_else(|| {
                format!(
                    "{text:?} is not a position: expected start, end, an offset, -N, @TIME or @-1h"
                )
            }),
        }
    }
}

impl FromStr for Until {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        if let Some(moment) = time(text) {
            return moment.parse().map(Self::Time);
        }
        match text {
            "end" | "latest" | "newest" => Ok(Self::End),
            _ => offset(text).map(Self::Offset).ok_or_else(|| {
                format!("{text:?} is not a position: expected end, an offset, @TIME or @-1h")
            }),
        }
    }
}

impl FromStr for To {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        if let Some(moment) = time(text) {
            return moment.parse().map(Self::Time);
        }
        let number =
            || is_number(text.strip_prefix('-').unwrap_or(text)).then(|| text.parse().ok());
        match text {
            "start" | "earliest" | "beginning" | "oldest" => Ok(Self::Start),
            "end" | "latest" | "newest" => Ok(Self::End),
            _ => number().flatten().map(Self::Offset).ok_or_else(|| {
                format!("{text:?} is not a position: expected start, end, an offset, @TIME or @-1h")
            }),
        }
    }
}

/// If a position argument is a time, such as `@-1h`, returns it without the `@`. The `@` is optional
/// before a date, so that users can paste a timestamp from the CLI's output.
fn time(text: &str) -> Option<&str> {
    let is_date = text.split_once('-').is_some_and(|(year, _)| year.len() == 4 && is_number(year));
    text.strip_prefix('@').or(is_date.then_some(text))
}

fn is_number(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit())
}

fn offset(text: &str) -> Option<Offset> {
    let number: i64 = is_number(text).then(|| text.parse().ok()).flatten()?;
    Offset::from_wire(number)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn start_positions_are_parsed() {
        let cases = [
            ("start", From::Start),
            ("end", From::End),
            ("earliest", From::Start),
            ("latest", From::End),
            ("2026-11-02", From::Time("2026-11-02".parse().unwrap())),
            ("0", From::Offset(Offset(0))),
            ("41", From::Offset(Offset(41))),
            ("-5", From::Last(5)),
            ("@-1h", From::Time("-1h".parse().unwrap())),
            ("@2026-11-02T10:00:00Z", From::Time("2026-11-02T10:00:00Z".parse().unwrap())),
        ];
        for (text, expected) in cases {
            assert_eq!(text.parse(), Ok(expected), "{text}");
        }
    }

    #[test]
    fn end_positions_are_parsed() {
        let cases = [
            ("end", Until::End),
            ("latest", Until::End),
            ("7", Until::Offset(Offset(7))),
            ("@now", Until::Time("now".parse().unwrap())),
        ];
        for (text, expected) in cases {
            assert_eq!(text.parse(), Ok(expected), "{text}");
        }
    }

    #[test]
    fn reset_positions_are_parsed() {
        let cases = [
            ("start", To::Start),
            ("end", To::End),
            ("earliest", To::Start),
            ("latest", To::End),
            ("41", To::Offset(41)),
            ("-5", To::Offset(-5)),
            ("@-1h", To::Time("-1h".parse().unwrap())),
        ];
        for (text, expected) in cases {
            assert_eq!(text.parse(), Ok(expected), "{text}");
        }
    }

    #[test]
    fn invalid_positions_are_rejected() {
        for text in ["", "begin", "-", "-x", "+1", "1.5", "@", "@x", "9223372036854775808", "--5"] {
            assert!(text.parse::<From>().is_err(), "{text}");
            assert!(text.parse::<Until>().is_err(), "{text}");
            assert!(text.parse::<To>().is_err(), "{text}");
        }
        assert!("start".parse::<Until>().is_err());
    }
}
