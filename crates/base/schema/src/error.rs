//! Why a schema or a payload was refused.

use std::fmt;

use crate::limits::{DECODED_BYTES_MAX, DEPTH_MAX};

/// A schema that cannot be parsed, or that exceeds a limit.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct InvalidSchema(String);

impl InvalidSchema {
    pub(crate) fn new(cause: impl fmt::Display) -> Self {
        Self(one_line(&cause.to_string(), 400))
    }

    /// Adds the place in which the error occurred.
    pub(crate) fn within(self, kind: &str, name: &str) -> Self {
        Self(format!("{kind} {}: {}", quote(name), self.0))
    }
}

/// A payload that does not match its schema, or that exceeds a limit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InvalidPayload {
    cause: String,
    /// The enclosing fields, innermost first.
    fields: Vec<String>,
}

impl InvalidPayload {
    pub(crate) fn new(cause: impl fmt::Display) -> Self {
        Self { cause: one_line(&cause.to_string(), 400), fields: Vec::new() }
    }

    pub(crate) fn too_deep() -> Self {
        Self::new(format!("values are nested more than {DEPTH_MAX} levels deep"))
    }

    /// Refuses decoded text that has outgrown its limit.
    pub(crate) fn check_decoded(text: &str) -> Result<(), Self> {
        if text.len() > DECODED_BYTES_MAX {
            return Err(Self::new(format!(
                "the decoded payload exceeds {DECODED_BYTES_MAX} bytes"
            )));
        }
        Ok(())
    }

    /// Adds the field or index that encloses the place of the error.
    pub(crate) fn within(mut self, field: &str) -> Self {
        self.fields.push(one_line(field, 64));
        self
    }
}

impl fmt::Display for InvalidPayload {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if !self.fields.is_empty() {
            write!(f, "field {}: ", join_path(self.fields.iter().rev().map(String::as_str)))?;
        }
        f.write_str(&self.cause)
    }
}

impl std::error::Error for InvalidPayload {}

/// Quotes the start of a user's text.
pub(crate) fn quote(text: &str) -> String {
    format!("\"{}\"", one_line(text, 100))
}

/// Joins the innermost segments of a path with dots.
pub(crate) fn join_path<'a>(segments: impl ExactSizeIterator<Item = &'a str>) -> String {
    let skipped = segments.len().saturating_sub(8);
    let shown: Vec<_> = segments.skip(skipped).map(|it| one_line(it, 64)).collect();
    format!("{}{}", if skipped > 0 { "..." } else { "" }, shown.join("."))
}

fn one_line(text: &str, chars_max: usize) -> String {
    let mut chars = text.chars().map(|it| if it.is_control() { ' ' } else { it });
    let mut line: String = chars.by_ref().take(chars_max).collect();
    if chars.next().is_some() {
        line.push_str("...");
    }
    line
}
