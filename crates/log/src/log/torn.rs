//! A marker file that recovery creates when it discards an incomplete write (a torn tail) from the
//! end of a log.
//!
//! An acknowledged write that was corrupted later can look just like a write that a crash
//! interrupted. So the replica may have discarded entries that it had acknowledged. Its voting is
//! therefore restricted until it has compared its log with the other replicas. The marker, an empty
//! file in the log's directory, preserves that restriction across restarts. Older versions of
//! Tidelog ignore the file.

use std::io;
use std::path::Path;

use tidelog_types::RaftGroupId;

use super::env::Env;
use super::{Log, directory, lock};
use crate::disk::{self, Disk, Open};
use crate::full_disk::Failure;

/// The name of the empty file that records that an incomplete last write was discarded.
const TORN: &str = "torn";

impl Log {
    /// Whether the log has the marker file that [`Log::open`] creates when it discards an
    /// incomplete last write (a torn tail). The marker survives restarts, until
    /// [`Log::clear_torn_marker`] removes it. Blocks.
    ///
    /// # Errors
    /// The disk failed.
    pub fn has_torn_marker(env: &Env, group: RaftGroupId) -> io::Result<bool> {
        env.disk.exists(&directory(&env.data, group).join(TORN))
    }

    /// Removes the marker file that says that recovery discarded an incomplete last write. Blocks.
    ///
    /// The removal is not synced, so a power loss can bring the marker back. That is harmless: the
    /// replica only compares its log with the other replicas again.
    ///
    /// # Errors
    /// The disk failed.
    pub fn clear_torn_marker(&self) -> io::Result<()> {
        // A closed log must not remove the marker file: the directory may have been reopened as a
        // new `Log`, which still needs it.
        let _maintenance = lock(&self.maintenance_lock);
        if self.poisoned().is_some() {
            return Ok(());
        }
        disk::remove_if_exists(&*self.env.disk, &self.dir.join(TORN)).map(drop)
    }
}

/// Durably creates the marker file that records a discarded torn tail (an incomplete last write).
/// Recovery calls this before it truncates the tail.
pub(crate) fn write_marker(disk: &dyn Disk, dir: &Path) -> io::Result<()> {
    let path = dir.join(TORN);
    if !disk.exists(&path)? {
        match disk.open(&path, Open::Create).map_err(Failure::of_write) {
            Ok(file) => file.sync_all()?,
            // A full disk must not stop recovery, so continue without the marker file. The caller
            // still learns of the discarded write from `Opened::torn_bytes`, but a restart loses
            // that information.
            Err(Failure::Full(_)) => return Ok(()),
            Err(Failure::Final(err)) => return Err(err),
        }
    }
    disk.sync_dir(dir)
}
