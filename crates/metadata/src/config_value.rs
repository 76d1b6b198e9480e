//! The parsed value of a topic config.

use std::fmt;

/// A validated config value. Its `Display` output parses back to the same value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConfigValue {
    /// A number in the key's unit. For some keys, -1 means no limit.
    Number(i64),
    /// A ratio in thousandths.
    Permille(u16),
    /// One of the key's fixed choices.
    Word(&'static str),
}

impl fmt::Display for ConfigValue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Number(number) => number.fmt(f),
            Self::Permille(1000) => f.write_str("1"),
            Self::Permille(permille) => {
                let text = format!("0.{permille:03}");
                f.write_str(text.trim_end_matches('0').trim_end_matches('.'))
            }
            Self::Word(word) => f.write_str(word),
        }
    }
}
