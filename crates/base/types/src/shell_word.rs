//! Quotes a word of a command that a message suggests.

/// Quotes `text` if a POSIX shell would split or expand it. No argument can contain NUL, so each
/// becomes U+FFFD.
#[doc(hidden)]
#[must_use]
pub fn shell_word(text: &str) -> String {
    shlex::try_quote(&text.replace('\0', "\u{fffd}")).expect("it has no NUL").into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_word_is_quoted_where_a_shell_needs_it() {
        assert_eq!(shell_word("billing-v2"), "billing-v2");
        assert_eq!(shell_word("a b; $c\0"), "'a b; $c\u{fffd}'");
        assert_eq!(shell_word("it's"), r#""it's""#);
        assert_eq!(shell_word(""), "''");
    }
}
