//! Hides API tokens in messages.

use tidelog_auth::token::ApiToken;

/// The length of the part of an API token that is not secret: `tl_`, the id and `_`.
pub(crate) const PUBLIC_BYTES: usize = 20;

/// Replaces the secret of each API token in `text`, for a user who passed a token as an argument.
pub fn hide_tokens(text: &str) -> String {
    let hide = |piece: &str| {
        let word = piece.trim_end_matches(|c: char| !c.is_ascii_alphanumeric());
        match ApiToken::parse(word) {
            Some(_) => format!("{}***{}", &word[..PUBLIC_BYTES], &piece[word.len()..]),
            None => piece.to_owned(),
        }
    };
    text.split_inclusive(|c: char| !c.is_ascii_alphanumeric() && c != '_').map(hide).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_id_of_a_token_is_shown() {
        let token = ApiToken::generate(|| 0xab).expose_secret().to_owned();
        let text = format!("user \"{token}\", é{token}");
        let shown = "tl_00000000000000ab_***";
        assert_eq!(hide_tokens(&text), format!("user \"{shown}\", é{shown}"));
    }
}
