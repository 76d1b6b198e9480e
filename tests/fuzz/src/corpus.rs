//! The saved inputs in `tests/fuzz/corpus/<target>`.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use crate::engine::Report;

/// The maximum size of a saved input.
const KEPT_BYTES_MAX: usize = 2048;

/// The maximum number of saved inputs per target.
const KEPT_MAX: usize = 24;

/// The corpus directory of a target.
#[must_use]
pub fn folder(target: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("corpus").join(target)
}

/// Returns a target's saved inputs, sorted by file name. Empty if it has no corpus yet.
///
/// # Panics
/// Panics if a file cannot be read.
#[must_use]
pub fn inputs(target: &str) -> Vec<Vec<u8>> {
    let Ok(entries) = fs::read_dir(folder(target)) else { return Vec::new() };
    let mut paths: Vec<PathBuf> =
        entries.map(|entry| entry.expect("the corpus is readable").path()).collect();
    paths.sort();
    paths.iter().map(|path| fs::read(path).expect("the corpus is readable")).collect()
}

/// Replaces a target's corpus with the shortest input for each verdict.
///
/// # Errors
/// Fails if a file cannot be written.
pub fn keep(target: &str, report: &Report) -> io::Result<usize> {
    let folder = folder(target);
    if folder.exists() {
        fs::remove_dir_all(&folder)?;
    }
    fs::create_dir_all(&folder)?;
    let mut kept: Vec<&Vec<u8>> =
        report.verdicts.values().filter(|input| input.len() <= KEPT_BYTES_MAX).collect();
    kept.sort_by_key(|input| input.len());
    kept.truncate(KEPT_MAX);
    for input in &kept {
        fs::write(folder.join(format!("{:08x}", crc32c::crc32c(input))), input)?;
    }
    Ok(kept.len())
}
