//! Tests of the repository rather than of the binary: the crate layering, the packaging and the
//! documentation.

#![cfg(test)]

mod arrows;
mod docs;
mod packaging;
mod pages;

use std::path::{Path, PathBuf};

/// The folders of the crates at or below `folder`.
fn crates_below(folder: &Path) -> Vec<PathBuf> {
    if folder.join("Cargo.toml").exists() {
        return vec![folder.to_owned()];
    }
    let entries = std::fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path());
    entries.filter(|path| path.is_dir()).flat_map(|path| crates_below(&path)).collect()
}
