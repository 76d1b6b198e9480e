//! Formats numbers, times and users' text for people.

use std::borrow::Cow;
use std::fmt::Write;

/// Whether a character is invisible, or can reorder or hide the text around it.
pub(crate) fn is_hidden(c: char) -> bool {
    (c.is_control() && !matches!(c, '\n' | '\t'))
        || matches!(c, '\u{61c}' | '\u{200b}' | '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}' | '\u{feff}')
}

/// Replaces hidden characters with escapes such as `\u{1b}`.
pub(crate) fn visible(text: &str) -> Cow<'_, str> {
    if !text.contains(is_hidden) {
        return text.into();
    }
    let mut shown = String::new();
    for c in text.chars() {
        if is_hidden(c) { shown.extend(c.escape_default()) } else { shown.push(c) }
    }
    shown.into()
}

/// A whole number with thousands separators.
pub(crate) fn count(number: f64) -> String {
    let sign = if number <= -0.5 { "-" } else { "" };
    format!("{sign}{}", tidelog_types::thousands(number.abs().round_ties_even() as u64))
}

/// A number with its noun, such as "1 partition" or "2 partitions".
pub(crate) fn counted(number: usize, noun: &str) -> String {
    format!("{} {noun}{}", count(number as f64), if number == 1 { "" } else { "s" })
}

pub(crate) fn bytes(size: f64) -> String {
    let units = ["B", "KiB", "MiB", "GiB", "TiB", "PiB"];
    let power = (size.max(1.0).log(1_024.0) as usize).min(units.len() - 1);
    let scaled = size / 1_024_f64.powi(power as i32);
    format!("{scaled:.*} {}", usize::from(power > 0 && scaled < 100.0), units[power])
}

pub(crate) fn duration(ms: f64) -> String {
    let units = [(86_400_000.0, "d"), (3_600_000.0, "h"), (60_000.0, "min"), (1_000.0, "s")];
    let (size, unit) = units.into_iter().find(|(size, _)| ms >= *size).unwrap_or((1.0, "ms"));
    let scaled = format!("{:.*}", usize::from(ms / size < 10.0), ms.max(0.0) / size);
    format!("{} {unit}", scaled.trim_end_matches(".0"))
}

/// A time in RFC 3339 form, or the number itself if it is out of range.
pub(crate) fn time(ms: i64) -> String {
    jiff::Timestamp::from_millisecond(ms)
        .map_or_else(|_| ms.to_string(), |time| format!("{time:.3}"))
}

/// Encodes text for a path segment or a query value.
pub(crate) fn url(text: &str) -> String {
    form_urlencoded::byte_serialize(text.as_bytes()).collect::<String>().replace('+', "%20")
}

/// Offsets, 16 bytes in hexadecimal and their ASCII form per line, like `hexdump -C`.
pub(crate) fn hex_dump(bytes: &[u8]) -> String {
    let mut dump = String::new();
    for (line, chunk) in bytes.chunks(16).enumerate() {
        let ascii = String::from_iter(
            chunk.iter().map(|&it| if it.is_ascii_graphic() { it.into() } else { '.' }),
        );
        writeln!(dump, "{:08x}  {:47}  {ascii}", line * 16, hex(chunk))
            .expect("writing to a string cannot fail");
    }
    dump
}

pub(crate) fn hex(bytes: &[u8]) -> String {
    Vec::from_iter(bytes.iter().map(|byte| format!("{byte:02x}"))).join(" ")
}

/// Indents a JSON object or array. Only whitespace changes, so long numbers and the order of keys
/// stay as they are. Returns `None` for other text, and for JSON that is nested too deeply to read.
pub(crate) fn indent_json(text: &str) -> Option<String> {
    const DEPTH_MAX: usize = 24;
    if !text.trim_start().starts_with(['{', '[']) {
        return None;
    }
    serde_json::from_str::<serde::de::IgnoredAny>(text).ok()?;
    let (mut out, mut depth, mut chars) = (String::new(), 0, text.chars());
    let mut has_opened = false;
    while let Some(c) = chars.find(|c| !c.is_ascii_whitespace()) {
        let closes = matches!(c, '}' | ']');
        depth -= usize::from(closes);
        if has_opened != closes || out.ends_with(',') {
            out.push('\n');
            out.push_str(&"  ".repeat(depth));
        }
        out.push(c);
        has_opened = matches!(c, '{' | '[');
        depth = Some(depth + usize::from(has_opened)).filter(|depth| *depth <= DEPTH_MAX)?;
        match c {
            ':' => out.push(' '),
            '"' => copy_string(&mut chars, &mut out),
            _ => {}
        }
    }
    Some(out)
}

/// Copies the rest of a JSON string, up to and including its closing quote.
fn copy_string(chars: &mut std::str::Chars<'_>, out: &mut String) {
    while let Some(c) = chars.next() {
        out.push(c);
        match c {
            '\\' => out.extend(chars.next()),
            '"' => return,
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_get_separators_and_units() {
        assert_eq!(
            [0.0, 999.0, 1_234_567.0, -1_000.0].map(count),
            ["0", "999", "1,234,567", "-1,000"]
        );
        assert_eq!(
            [0.0, 1_023.0, 1_536.0, 3e8].map(bytes),
            ["0 B", "1023 B", "1.5 KiB", "286 MiB"]
        );
        assert_eq!([0.0, 2.54, 45_000.0, 6.048e8].map(duration), ["0 ms", "2.5 ms", "45 s", "7 d"]);
        assert_eq!(
            [1_500, i64::MIN].map(time),
            ["1970-01-01T00:00:01.500Z", "-9223372036854775808"]
        );
    }

    #[test]
    fn hidden_characters_become_escapes() {
        assert_eq!(visible("a\0\x1b[2J\u{202e}\r\n\té"), "a\\u{0}\\u{1b}[2J\\u{202e}\\r\n\té");
    }

    #[test]
    fn indenting_changes_only_whitespace() {
        let indented =
            indent_json(r#" {"z":[1.10,{}, []],"a":"x, \"{y}\\","n":12345678901234567890123}"#);
        let expected = "{\n  \"z\": [\n    1.10,\n    {},\n    []\n  ],\n  \"a\": \"x, \\\"{y}\\\\\",\n  \"n\": 12345678901234567890123\n}";
        assert_eq!(indented.unwrap(), expected);
        let deep = "[".repeat(100_000) + &"]".repeat(100_000);
        assert_eq!(["{broken", "12", &deep].map(indent_json), [None, None, None]);
    }
}
