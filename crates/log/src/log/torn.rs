//! The marker file that records that recovery discarded an incomplete write (a torn tail) from the
//! end of a log.
//!
//! Recovery cannot tell a write that a crash interrupted from an acked write that was corrupted
//! afterwards, so the replica may have discarded entries that it acked. Its voting is therefore
//! restricted until it has compared its log with the other replicas. An empty file in the log's
//! directory preserves that restriction across restarts. Versions that don't know the file ignore
//! it.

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
    /// Whether [`Log::open`] has discarded a torn tail, in this process or an earlier one, since
    /// the last call of [`Log::clear_torn_marker`]. Blocks.
    ///
    /// # Errors
    /// The disk failed.
    pub fn has_torn_marker(env: &Env, group: RaftGroupId) -> io::Result<bool> {
        env.disk.exists(&directory(&env.data, group).join(TORN))
    }

    /// Removes the marker file that records a discarded torn tail. Blocks. The removal is not
    /// synced: a marker that returns after a power loss only makes the replica compare its log once
    /// more.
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
pub(super) fn write_marker(disk: &dyn Disk, dir: &Path) -> io::Result<()> {
    let path = dir.join(TORN);
    if !disk.exists(&path)? {
        match disk.open(&path, Open::Create).map_err(Failure::of_write) {
            Ok(file) => file.sync_all()?,
            // A full disk must not stop recovery. Until the process exits, the caller still knows
            // of the torn tail from `Opened::torn_bytes`.
            Err(Failure::Full(_)) => return Ok(()),
            Err(Failure::Final(err)) => return Err(err),
        }
    }
    disk.sync_dir(dir)
}
