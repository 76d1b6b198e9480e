//! The place in a cluster file that a message names.

use std::path::{Path, PathBuf};

/// A line of a file.
#[derive(Clone, Debug, PartialEq, Eq, derive_more::Display)]
#[display("{file} line {line}")]
pub(super) struct Location {
    pub(super) file: String,
    pub(super) line: usize,
}

impl Location {
    /// Resolves a path that the file names.
    pub(super) fn resolve(&self, path: &Path) -> PathBuf {
        Path::new(&self.file).with_file_name(path)
    }

    /// Describes this line in a message about `other`.
    pub(super) fn seen_from(&self, other: &Self) -> String {
        if self.file == other.file {
            format!("on line {}", self.line)
        } else {
            format!("in {self}")
        }
    }
}
