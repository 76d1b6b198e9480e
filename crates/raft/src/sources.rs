//! Formats an error together with its causes.

/// Formats an error and its chain of sources as one line, separated by colons.
#[must_use]
pub fn with_sources(err: &dyn std::error::Error) -> String {
    let mut line = err.to_string();
    let mut source = err.source();
    while let Some(err) = source {
        line.push_str(&format!(": {err}"));
        source = err.source();
    }
    line
}
