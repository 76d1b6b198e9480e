//! Escapes control characters in log output, so that text from a client, such as its client id,
//! cannot forge log lines or send commands to a terminal.

use std::borrow::Cow;
use std::fmt;

use tracing_subscriber::field::RecordFields;
use tracing_subscriber::fmt::FormatFields;
use tracing_subscriber::fmt::format::{DefaultFields, Writer};

/// Replaces control characters with visible escapes such as `\n` and `\u{1b}`.
///
/// Backslashes stay as they are, so text without control characters can be copied into a command.
#[must_use]
pub fn escape_controls(text: &str) -> Cow<'_, str> {
    if !text.contains(is_control) {
        return Cow::Borrowed(text);
    }
    let mut escaped = String::with_capacity(text.len());
    for c in text.chars() {
        if is_control(c) {
            escaped.extend(c.escape_default());
        } else {
            escaped.push(c);
        }
    }
    Cow::Owned(escaped)
}

/// Whether `c` must be escaped: a C0 or C1 control character, a Unicode line separator, or a
/// character that changes the text direction.
fn is_control(c: char) -> bool {
    c.is_control() || matches!(c, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// Formats the fields of events and spans as usual, with control characters escaped.
#[derive(Debug)]
pub(super) struct EscapedFields;

impl<'w> FormatFields<'w> for EscapedFields {
    fn format_fields<R: RecordFields>(&self, mut writer: Writer<'w>, fields: R) -> fmt::Result {
        let mut text = String::new();
        DefaultFields::new().format_fields(Writer::new(&mut text), fields)?;
        writer.write_str(&escape_controls(&text))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_control_characters_are_escaped() {
        let plain = "Gr\u{f6}\u{df}e \"a\\b\" \u{1f30a}";
        assert_eq!(escape_controls(plain), plain);
        let forged = "a\nb\tc\r\u{1b}[2J\u{9b}\u{202e}";
        assert_eq!(escape_controls(forged), r"a\nb\tc\r\u{1b}[2J\u{9b}\u{202e}");
    }
}
