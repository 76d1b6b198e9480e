//! API tokens: `tl_`, an id of 16 hexadecimal digits, `_`, and a secret of 64.
//!
//! The secret has 256 random bits and cannot be guessed, so a plain SHA-256 hash protects it.

use std::str::FromStr;

use data_encoding::HEXLOWER_PERMISSIVE as HEX;
use ring::digest::{SHA256, digest};
use subtle::ConstantTimeEq;

use crate::Rejected;

/// The start of every API token.
pub const PREFIX: &str = "tl_";

/// An API token with its secret.
#[derive(Clone, derive_more::Debug)]
#[debug("{PREFIX}{id:016x}_***")]
pub struct ApiToken {
    id: u64,
    text: String,
}

impl ApiToken {
    /// Creates a token from five values of `random`, which must be cryptographically secure.
    #[must_use]
    pub fn generate(mut random: impl FnMut() -> u64) -> Self {
        let [id, a, b, c, d] = std::array::from_fn(|_| random());
        Self { id, text: format!("{PREFIX}{id:016x}_{a:016x}{b:016x}{c:016x}{d:016x}") }
    }

    /// Returns `None` if `text` doesn't have the form of a token.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let (id, secret) = text.strip_prefix(PREFIX)?.split_once('_')?;
        let id = parse_id(id).filter(|_| is_hex(secret, 64))?;
        Some(Self { id, text: text.to_owned() })
    }

    /// The id, which is not secret.
    #[must_use]
    pub const fn id(&self) -> u64 {
        self.id
    }

    /// The text that a client sends.
    #[must_use]
    pub fn expose_secret(&self) -> &str {
        &self.text
    }

    /// The hash that brokers store.
    #[must_use]
    pub fn hash(&self) -> TokenHash {
        TokenHash::of(&self.text)
    }
}

/// Parses a token's id from its 16 hexadecimal digits.
#[must_use]
pub fn parse_id(text: &str) -> Option<u64> {
    u64::from_str_radix(text, 16).ok().filter(|_| is_hex(text, 16))
}

fn is_hex(text: &str, digits: usize) -> bool {
    text.len() == digits && text.bytes().all(|byte| byte.is_ascii_hexdigit())
}

/// The SHA-256 hash of a token's text, written as 64 hexadecimal digits.
#[derive(Clone, Copy, Eq, derive_more::Debug, derive_more::Display)]
#[debug("TokenHash(***)")]
#[display("{}", HEX.encode_display(_0))]
pub struct TokenHash(pub [u8; 32]);

impl TokenHash {
    /// Hashes any text.
    #[must_use]
    pub fn of(text: &str) -> Self {
        Self(digest(&SHA256, text.as_bytes()).as_ref().try_into().expect("SHA-256 has 32 bytes"))
    }
}

impl PartialEq for TokenHash {
    fn eq(&self, other: &Self) -> bool {
        self.0.ct_eq(&other.0).into()
    }
}

impl FromStr for TokenHash {
    type Err = Rejected;

    fn from_str(text: &str) -> Result<Self, Rejected> {
        let hash = HEX.decode(text.as_bytes()).ok().and_then(|bytes| bytes.try_into().ok());
        hash.map(Self).ok_or_else(|| Rejected::new("a SHA-256 hash has 64 hexadecimal digits"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_parses_back_and_hides_its_secret() {
        let token = ApiToken::generate(|| 0xab);
        let parsed = ApiToken::parse(token.expose_secret()).unwrap();
        assert_eq!((parsed.id(), parsed.hash()), (0xab, token.hash()));
        assert_eq!(format!("{token:?}"), "tl_00000000000000ab_***");
        let text = token.expose_secret();
        for broken in [&text[1..], &text[..83], &text.replacen('0', "+", 1), &format!("{text}\n")] {
            assert!(ApiToken::parse(broken).is_none(), "{broken}");
        }
    }

    #[test]
    fn the_hash_is_what_sha256sum_prints() {
        let printed = "ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad";
        assert_eq!(TokenHash::of("abc").to_string(), printed);
        assert_eq!(printed.to_uppercase().parse(), Ok(TokenHash::of("abc")));
    }
}
