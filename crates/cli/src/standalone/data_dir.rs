//! The data directory of `tidelog standalone`.

use std::fs;
use std::path::Path;

use tidelog_broker::{Config, Identity};
use tidelog_log::disk::{Disk, OsDisk};
use tidelog_terminal::Failure;

/// Marks `dir` as a standalone broker's, and fails if it holds anything else.
///
/// A machine of a real cluster has `TIDELOG_DATA_DIR` set. A standalone broker would take over that
/// broker's identity there, and register its own addresses with the cluster.
pub(super) fn claim(dir: &Path) -> Result<(), Failure> {
    let marker = dir.join(Identity::STANDALONE_MARKER);
    if marker.is_file() {
        return Ok(());
    }
    if dir.is_file() {
        return Err(Failure::usage(format!("{} is not a directory", dir.display())));
    }
    let unusable = |error| {
        Failure::because(format!("cannot write to {}", dir.display()), &error)
            .next_step("make the directory writable, or choose another --dir")
    };
    let entries = fs::create_dir_all(dir).and_then(|()| fs::read_dir(dir)).map_err(unusable)?;
    if entries.flatten().any(|entry| entry.file_name() != "lost+found") {
        let message =
            format!("{} is not empty, and no standalone broker created it", dir.display());
        return Err(Failure::usage(message)
            .next_step("choose another --dir; a cluster's broker starts with `tidelog server`"));
    }
    fs::write(marker, "").map_err(unusable)
}

/// Fails if the broker would reject every record. A test would otherwise hang in its producer's retries.
pub(super) fn check_free_space(settings: &Config) -> Result<(), Failure> {
    let (dir, free_min) = (&settings.data_dir, settings.storage.free_min);
    match OsDisk.free_bytes(dir) {
        Ok(free) if free < free_min.0 => Err(Failure::new(format!(
            "{} has {}MiB of free space, but the broker rejects records below storage.free_min = \
             {free_min}",
            dir.display(),
            free >> 20
        ))
        .next_step("free some space, choose another --dir, or lower TIDELOG_STORAGE_FREE_MIN")),
        _ => Ok(()),
    }
}
