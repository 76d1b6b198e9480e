//! The difference between two texts, line by line.

use std::time::Duration;

use similar::{ChangeTag, TextDiff};

/// How long to search for a short diff. The search can take quadratic time.
const TIMEOUT: Duration = Duration::from_secs(1);

/// A line of a diff, without its line break.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DiffLine {
    /// The line is in both texts.
    Same(String),
    /// The line is only in the old text.
    Removed(String),
    /// The line is only in the new text.
    Added(String),
}

/// Returns the lines of both texts in order. If the comparison takes more than a second, the part
/// that remains is shown as removed and added.
#[must_use]
pub fn diff(old: &str, new: &str) -> Vec<DiffLine> {
    let old: Vec<_> = old.lines().collect();
    let new: Vec<_> = new.lines().collect();
    let diff = TextDiff::configure().timeout(TIMEOUT).diff_slices(&old, &new);
    let lines = diff.iter_all_changes().map(|change| {
        let line = change.value().to_owned();
        match change.tag() {
            ChangeTag::Equal => DiffLine::Same(line),
            ChangeTag::Delete => DiffLine::Removed(line),
            ChangeTag::Insert => DiffLine::Added(line),
        }
    });
    lines.collect()
}
