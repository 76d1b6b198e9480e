//! The form in which a context stores the path of a file.

use std::path::{Path, PathBuf};

use crate::Failure;

/// Makes a path independent of the working directory. Fails if the file cannot be read.
pub(crate) fn saved_path(path: &Path) -> Result<PathBuf, Failure> {
    // Don't resolve symbolic links: a renewal may point them at new files.
    let found = std::fs::File::open(path).and_then(|_| std::path::absolute(path));
    found.map_err(|err| Failure::usage(format!("cannot read {}: {err}", path.display())))
}
