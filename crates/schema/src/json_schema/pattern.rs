//! Regular expressions that match in linear time.

use std::collections::HashMap;
use std::sync::Arc;

use regex_lite::{Regex, RegexBuilder};

use crate::InvalidSchema;
use crate::error::quote;
use crate::limits::PATTERN_BYTES_MAX;

/// The size of a compiled expression of weight 1, in bytes.
const WEIGHT_BYTES: usize = 4096;

#[derive(Debug)]
pub(super) struct Pattern {
    pub(super) regex: Regex,
    /// The time to match a byte grows with the size of the compiled expression.
    weight: usize,
}

impl Pattern {
    /// The steps that matching `text` counts as.
    pub(super) fn cost(&self, text: &str) -> usize {
        (text.len() + 1).saturating_mul(self.weight)
    }

    pub(super) fn source(&self) -> &str {
        self.regex.as_str()
    }
}

/// The distinct patterns of a schema.
#[derive(Default)]
pub(super) struct Patterns {
    compiled: HashMap<String, Arc<Pattern>>,
    pub(super) bytes: usize,
}

impl Patterns {
    pub(super) fn compile(&mut self, source: &str) -> Result<Arc<Pattern>, InvalidSchema> {
        if let Some(pattern) = self.compiled.get(source) {
            return Ok(pattern.clone());
        }
        // The library does not tell the compiled size, so we try growing limits.
        let build = |weight| {
            let mut builder = RegexBuilder::new(source);
            builder.size_limit(weight * WEIGHT_BYTES).nest_limit(32);
            builder.build().map(|regex| Arc::new(Pattern { regex, weight }))
        };
        let pattern = build(1).or_else(|_| build(8)).or_else(|_| build(64)).map_err(|error| {
            InvalidSchema::new(format!("pattern {} is not supported: {error}", quote(source)))
        })?;
        self.bytes += pattern.weight * WEIGHT_BYTES;
        if self.bytes > PATTERN_BYTES_MAX {
            let cause = format!("the compiled patterns exceed {PATTERN_BYTES_MAX} bytes");
            return Err(InvalidSchema::new(cause));
        }
        self.compiled.insert(source.to_owned(), pattern.clone());
        Ok(pattern)
    }
}
