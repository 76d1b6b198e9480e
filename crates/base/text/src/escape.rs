//! Escapes control characters, so that text from a client cannot forge a line or send commands to a
//! terminal.

use std::borrow::Cow;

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
