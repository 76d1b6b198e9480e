//! Writing and reading checkpoints. A checkpoint is a snapshot of the state machine just before a
//! segment's first entry. The state machine supplies it, and the flush job writes it.

use std::io;

use bytes::Bytes;
use tidelog_types::{LogIndex, LogPosition};

use super::flush::DiskFull;
use super::state::State;
use super::{Log, file_name};
use crate::checkpoint::Checkpoint;
use crate::disk::{self, Route};
use crate::error::Error;
use crate::full_disk::Failure;
use crate::log_tail::LogTail;

impl Log {
    /// Whether `index` starts a segment that has no checkpoint yet. If so, the state machine calls
    /// [`Log::put_checkpoint`] *before* it applies that entry.
    #[must_use]
    pub fn needs_checkpoint_at(&self, index: LogIndex) -> bool {
        let state = self.state();
        !state.checkpoints.contains_key(&index)
            && state.boundary(index).is_some_and(|boundary| !boundary.has_checkpoint)
    }

    /// Queues a segment's checkpoint. A flush job writes it once the segment exists and all earlier
    /// entries are synced.
    ///
    /// # Errors
    /// No segment starts at the checkpoint's index, or the checkpoint does not match the log.
    pub fn put_checkpoint(&self, checkpoint: Checkpoint) -> Result<(), Error> {
        let rejected = |reason| Err(Error::Refused { reason });
        let index = checkpoint.index;
        let mut state = self.state();
        let Some(boundary) = state.boundary(index) else {
            return rejected(format!(
                "cannot save a snapshot at index {index}: no segment begins there"
            ));
        };
        if boundary.has_checkpoint {
            return Ok(());
        }
        if boundary.log_tail != checkpoint.frontier {
            return rejected(format!("the snapshot at index {index} does not match the log"));
        }
        state.checkpoints.insert(index, checkpoint);
        drop(state);
        self.submit();
        Ok(())
    }

    /// Writes the queued checkpoints whose segments exist on disk. The caller holds the flush lock.
    pub(super) fn write_checkpoints(&self) -> Result<(), DiskFull> {
        loop {
            // Keep this a separate statement, so the state lock is released before the write.
            let next = self.state().next_checkpoint();
            let Some(checkpoint) = next else { return Ok(()) };
            let path = self.dir.join(file_name(checkpoint.index, "start"));
            match disk::try_replace(&*self.env.disk, &path, &checkpoint.encode()) {
                Ok(()) => {}
                Err(Failure::Full(_)) => return Err(DiskFull),
                Err(Failure::Final(err)) => {
                    self.poison(err);
                    return Ok(());
                }
            }
            let mut state = self.state();
            state.checkpoints.remove(&checkpoint.index);
            // If the segment was deleted while we wrote its checkpoint, the file is left behind,
            // and the next startup removes it.
            if let Some(segment) =
                state.segments.iter().find(|s| s.first_index() == checkpoint.index)
            {
                segment.set_has_checkpoint();
            }
        }
    }

    /// Reads the newest checkpoint on disk. Blocks.
    pub fn newest_checkpoint(&self) -> Result<Option<Checkpoint>, Error> {
        let newest = self.newest_checkpoint_position().map(|last| last.index.next());
        newest.map(|index| self.checkpoint_at(index)).transpose()
    }

    /// Reads the first segment's checkpoint. Returns `None` if the log starts at index 0. Blocks.
    pub fn oldest_checkpoint(&self) -> Result<Option<Checkpoint>, Error> {
        let oldest = self.purged().map(|last| last.index.next());
        oldest.map(|index| self.checkpoint_at(index)).transpose()
    }

    /// The term and index of the last entry that the newest checkpoint covers. The state machine
    /// has applied that entry, so it is known to be committed. Does no I/O.
    #[must_use]
    pub fn newest_checkpoint_position(&self) -> Option<LogPosition> {
        let state = self.state();
        let newest = state.segments.iter().rev().find(|segment| segment.has_checkpoint())?;
        newest.head.log_tail.last
    }

    /// Reads the checkpoint of the segment that starts at `index`. Blocks.
    ///
    /// # Errors
    /// [`Error::Gone`] if the segment was purged or its checkpoint removed, [`Error::Corrupt`] or
    /// [`Error::Io`].
    pub fn checkpoint_at(&self, index: LogIndex) -> Result<Checkpoint, Error> {
        self.read_checkpoint(index, Route::PageCache)
    }

    pub(super) fn read_checkpoint(
        &self,
        index: LogIndex,
        route: Route,
    ) -> Result<Checkpoint, Error> {
        let path = self.dir.join(file_name(index, "start"));
        let bytes = match disk::read_all_by(&*self.env.disk, &path, route) {
            Ok(bytes) => Bytes::from(bytes),
            Err(err)
                if err.kind() == io::ErrorKind::NotFound
                    && (self.first_index() > index || self.needs_checkpoint_at(index)) =>
            {
                return Err(Error::Gone { index });
            }
            Err(err) if disk::is_unreadable(&err) => {
                let reason = format!("cannot be read: {err}");
                return Err(Error::Corrupt { path, position: 0, reason });
            }
            Err(err) => return Err(Error::io("read checkpoint", path)(err)),
        };
        let reason = match Checkpoint::decode(&bytes) {
            Ok(checkpoint) if checkpoint.index == index => return Ok(checkpoint),
            Ok(_) => "the index in the snapshot file does not match the file's name".to_owned(),
            Err(err) => err.to_string(),
        };
        Err(Error::Corrupt { path, position: 0, reason })
    }
}

/// The state of the log at the start of a segment, and whether that segment has a checkpoint. The
/// segment's file may not exist until the next flush.
struct Boundary {
    log_tail: LogTail,
    has_checkpoint: bool,
}

impl State {
    fn boundary(&self, index: LogIndex) -> Option<Boundary> {
        let planned = self.planned.iter().find(|log_tail| log_tail.next_index() == index);
        if let Some(log_tail) = planned {
            return Some(Boundary { log_tail: *log_tail, has_checkpoint: false });
        }
        let segment = &self.segments[self.segment_of(index)?];
        (segment.first_index() == index).then(|| Boundary {
            log_tail: segment.head.log_tail,
            has_checkpoint: segment.has_checkpoint(),
        })
    }

    /// Returns the first queued checkpoint, if it may be written to disk now. A checkpoint must
    /// wait until all entries before it are synced. They are once the first entry of its segment
    /// has been written.
    fn next_checkpoint(&mut self) -> Option<Checkpoint> {
        if self.poison.is_some() {
            return None;
        }
        let (first, written_end) = (self.first_index(), self.written.next_index());
        self.checkpoints.retain(|index, _| *index >= first);
        let (index, checkpoint) = self.checkpoints.iter().next()?;
        (*index < written_end).then(|| checkpoint.clone())
    }
}
