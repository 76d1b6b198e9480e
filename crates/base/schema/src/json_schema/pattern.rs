//! The regular expressions of `pattern` and `patternProperties`.
//!
//! JSON Schema prescribes the dialect of ECMA-262, with Unicode. The libraries with lookaround
//! backtrack, and a limit on backtracking both rejects ordinary texts and leaves lookaheads
//! unbounded. So the parser and the matcher are ours, and the matcher counts its steps.
//! Schemas also use constructs that only other dialects have, such as `(?i)`, `\A` and
//! `[[:alpha:]]`. `regex-lite` matches those patterns.

mod class;
#[cfg(test)]
mod corpus;
mod parse;
mod program;
mod search;

use std::collections::HashMap;
use std::sync::Arc;

use regex_lite::{Regex, RegexBuilder};

use super::compile::Semantics;
use crate::InvalidSchema;
use crate::error::quote;
use crate::limits::{PATTERN_BYTES_MAX, PATTERN_DEPTH_MAX};

/// The size of a `regex-lite` expression of weight 1, in bytes.
const WEIGHT_BYTES: usize = 4096;

#[derive(Debug)]
pub(super) struct Pattern {
    source: String,
    engine: Engine,
}

#[derive(Debug)]
enum Engine {
    Ecma(program::Compiled),
    /// The time to match a byte grows with the weight, which is the size of the expression.
    Lite {
        regex: Regex,
        weight: usize,
    },
}

impl Pattern {
    /// Whether the pattern matches anywhere in `text`. Returns `None` once `spend` refuses steps.
    pub(super) fn matches(&self, text: &str, spend: &mut dyn FnMut(usize) -> bool) -> Option<bool> {
        match &self.engine {
            Engine::Ecma(compiled) => search::search(compiled, text, spend),
            Engine::Lite { regex, weight } => {
                spend((text.len() + 1).saturating_mul(*weight)).then(|| regex.is_match(text))
            }
        }
    }

    pub(super) fn source(&self) -> &str {
        &self.source
    }
}

/// The distinct patterns of a schema.
pub(super) struct Patterns {
    semantics: Semantics,
    compiled: HashMap<String, Arc<Pattern>>,
    pub(super) memory: Memory,
}

impl Patterns {
    pub(super) fn new(semantics: Semantics) -> Self {
        Self { semantics, compiled: HashMap::new(), memory: Memory::default() }
    }

    pub(super) fn compile(&mut self, source: &str) -> Result<Arc<Pattern>, InvalidSchema> {
        if let Some(pattern) = self.compiled.get(source) {
            return Ok(pattern.clone());
        }
        let engine = self.engine(source).map_err(|cause| {
            InvalidSchema::new(format!("pattern {} is not supported: {cause}", quote(source)))
        })?;
        let pattern = Arc::new(Pattern { source: source.to_owned(), engine });
        self.compiled.insert(source.to_owned(), pattern.clone());
        Ok(pattern)
    }

    fn engine(&mut self, source: &str) -> Result<Engine, String> {
        if self.semantics == Semantics::Legacy {
            return self.lite(source);
        }
        let parsed = match parse::parse(source, &mut self.memory) {
            Ok(parsed) => parsed,
            Err(cause) => return self.lite(source).map_err(|_| cause),
        };
        if parsed.is_ambiguous
            && let Ok(engine) = self.lite(source)
        {
            return Ok(engine);
        }
        program::compile(parsed, &mut self.memory).map(Engine::Ecma)
    }

    fn lite(&mut self, source: &str) -> Result<Engine, String> {
        // The library does not tell the compiled size, so we try growing limits.
        let build = |weight| {
            let mut builder = RegexBuilder::new(source);
            builder.size_limit(weight * WEIGHT_BYTES).nest_limit(PATTERN_DEPTH_MAX as u32);
            builder.build().map(|regex| (regex, weight))
        };
        let built = build(1).or_else(|_| build(8)).or_else(|_| build(64));
        let (regex, weight) = built.map_err(|error| error.to_string())?;
        self.memory.reserve(weight * WEIGHT_BYTES)?;
        Ok(Engine::Lite { regex, weight })
    }
}

/// The size of a schema's compiled patterns. It also bounds the time to compile them.
#[derive(Default)]
pub(super) struct Memory {
    pub(super) bytes: usize,
}

impl Memory {
    fn reserve(&mut self, bytes: usize) -> Result<(), String> {
        self.bytes += bytes;
        if self.bytes > PATTERN_BYTES_MAX {
            return Err(format!("the compiled patterns exceed {PATTERN_BYTES_MAX} bytes"));
        }
        Ok(())
    }
}
