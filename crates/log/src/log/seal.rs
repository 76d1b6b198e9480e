//! Closes the active segment before a shutdown. Recovery starts at the newest checkpoint, so the next
//! start then reads no entries. Reads and the scrubber still verify them, as in any closed segment.

use std::io;
use std::sync::Arc;

use super::{Log, lock};
use crate::checkpoint::Checkpoint;
use crate::disk;
use crate::full_disk::Failure;
use crate::segment::Head;

impl Log {
    /// The size of the active segment.
    #[must_use]
    pub fn active_bytes(&self) -> u64 {
        self.state().fill
    }

    /// Starts an empty segment with `checkpoint`, if that covers the whole log and all entries are
    /// written. Nothing may be appended during or after the call. Blocks.
    ///
    /// # Errors
    /// The disk is full or has failed. The log can still be opened again.
    pub fn seal(&self, checkpoint: &Checkpoint) -> io::Result<()> {
        let _flush = lock(&self.flush_lock);
        let active = {
            let mut state = self.state();
            let is_covered =
                state.log_tail == checkpoint.frontier && state.written == state.log_tail;
            if !is_covered || state.poison.is_some() || state.fill <= Head::BYTES as u64 {
                return Ok(());
            }
            state.planned.push_back(checkpoint.frontier);
            state.fill = Head::BYTES as u64;
            Arc::clone(state.last())
        };
        let empty = self.close_and_roll(&active).map_err(|failure| match failure {
            Failure::Full(err) => {
                let mut state = self.state();
                state.planned.clear();
                state.fill = active.end();
                err
            }
            Failure::Final(err) => {
                let poison = self.poison(err);
                self.mark_behind_if_unsynced();
                io::Error::other(poison)
            }
        })?;
        self.write_indexes();
        disk::try_replace(&*self.env.disk, &empty.path_with("start"), &checkpoint.encode())?;
        empty.set_has_checkpoint();
        Ok(())
    }
}
