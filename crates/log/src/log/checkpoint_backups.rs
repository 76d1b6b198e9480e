//! Keeps a second copy of each checkpoint that a log starts from.
//!
//! Any other checkpoint can be recreated by replaying the log. These cannot, and the log does not open
//! without them. A backup has the same bytes as its checkpoint, and older versions ignore the file.

use std::io;
use std::path::Path;
use std::sync::Arc;

use tidelog_types::LogIndex;

use super::state::State;
use super::{Log, lock};
use crate::checkpoint::Checkpoint;
use crate::disk::{self, Disk, Route};
use crate::error::Error;
use crate::segment::Segment;

/// The file name extension of a checkpoint's backup.
pub(super) const BACKUP: &str = "backup";

impl Log {
    /// Whether [`Log::back_up_checkpoints`] has anything to do. Does no I/O.
    #[must_use]
    pub fn needs_backup(&self) -> bool {
        self.state().next_to_back_up().is_some()
    }

    /// Writes the backups that are missing or corrupt. Blocks.
    ///
    /// # Errors
    /// A checkpoint is corrupt, or a write fails. The log is unaffected.
    pub fn back_up_checkpoints(&self) -> Result<(), Error> {
        let _maintenance = lock(&self.maintenance_lock);
        self.alive()?;
        loop {
            let Some(segment) = self.state().next_to_back_up() else { return Ok(()) };
            let (disk, path) = (&*self.env.disk, segment.path_with(BACKUP));
            if !is_checkpoint_of(&segment, disk, &path) {
                let bytes = self.checkpoint_at(segment.first_index())?.encode();
                disk::replace(disk, &path, &bytes).map_err(Error::io("write", &path))?;
            }
            let mut state = self.state();
            let kept = state.backed_up.iter().copied().filter(|index| state.starts_from(*index));
            state.backed_up = kept.chain([segment.first_index()]).collect();
        }
    }

    /// Replaces the checkpoint at `index` with its backup. Returns `false` if that is missing or
    /// corrupt. Blocks.
    ///
    /// # Errors
    /// The log is closed, or an I/O error.
    pub fn restore_checkpoint(&self, index: LogIndex) -> Result<bool, Error> {
        let _maintenance = lock(&self.maintenance_lock);
        self.alive()?;
        let segment = {
            let mut state = self.state();
            state.backed_up.retain(|other| *other != index);
            let at = state.segment_named(index).ok_or(Error::Gone { index })?;
            Arc::clone(&state.segments[at])
        };
        restore(&segment, &*self.env.disk).map_err(Error::io("restore a checkpoint in", &self.dir))
    }
}

impl State {
    fn next_to_back_up(&self) -> Option<Arc<Segment>> {
        let is_due = |segment: &&Arc<Segment>| {
            let index = segment.first_index();
            index > LogIndex::ZERO && segment.has_checkpoint() && !self.backed_up.contains(&index)
        };
        [self.first(), self.first_unreleased()].into_iter().find(is_due).cloned()
    }
}

/// Renames an intact backup over the checkpoint of `segment`, which works on a full disk too.
pub(super) fn restore(segment: &Segment, disk: &dyn Disk) -> io::Result<bool> {
    let backup = segment.path_with(BACKUP);
    let is_intact = is_checkpoint_of(segment, disk, &backup);
    if is_intact {
        disk.rename(&backup, &segment.path_with("start"))?;
        backup.parent().map_or(Ok(()), |dir| disk.sync_dir(dir))?;
    }
    Ok(is_intact)
}

fn is_checkpoint_of(segment: &Segment, disk: &dyn Disk, path: &Path) -> bool {
    let read = disk::read_all_by(disk, path, Route::Direct);
    let decoded = read.map(|bytes| Checkpoint::decode(&bytes.into()));
    matches!(decoded, Ok(Ok(checkpoint)) if checkpoint.frontier == segment.head.log_tail)
}
