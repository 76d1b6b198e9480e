//! Writing and reading checkpoints. The state machine supplies them, and the flush job writes them.

use std::io;

use bytes::Bytes;
use tidelog_types::{LogIndex, LogPosition};

use super::flush::NoRoom;
use super::state::State;
use super::{Log, file_name};
use crate::checkpoint::StartPoint;
use crate::disk;
use crate::error::Error;
use crate::full_disk::Failure;
use crate::log_tail::Frontier;

impl Log {
    /// Whether `index` starts a segment that has no checkpoint yet. If so, the state machine calls
    /// [`Log::put_start`] *before* it applies that entry.
    #[must_use]
    pub fn starts_at(&self, index: LogIndex) -> bool {
        let state = self.state();
        !state.starts.contains_key(&index)
            && state.boundary(index).is_some_and(|boundary| !boundary.started)
    }

    /// Queues a segment's checkpoint. A flush job writes it once the segment exists and all earlier
    /// entries are synced.
    ///
    /// # Errors
    /// No segment starts at the checkpoint's index, or the checkpoint does not match the log.
    pub fn put_start(&self, start: StartPoint) -> Result<(), Error> {
        let refused = |reason| Err(Error::Refused { reason });
        {
            let mut state = self.state();
            match state.boundary(start.index) {
                Some(boundary) if boundary.started => return Ok(()),
                Some(boundary) if boundary.frontier == start.frontier => {}
                Some(_) => {
                    return refused(format!("checkpoint {} does not match the log", start.index));
                }
                None => {
                    return refused(format!(
                        "cannot save checkpoint {}: no segment begins there",
                        start.index
                    ));
                }
            }
            state.starts.insert(start.index, start);
        }
        self.submit();
        Ok(())
    }

    /// Writes the queued checkpoints whose segments exist on disk. The caller holds the flush lock.
    pub(super) fn write_starts(&self) -> Result<(), NoRoom> {
        loop {
            // Keep this a separate statement, so the state lock is released before the write.
            let next = self.state().next_start();
            let Some(start) = next else { return Ok(()) };
            let path = self.dir.join(file_name(start.index, "start"));
            match disk::try_replace(&*self.env.disk, &path, &start.encode()) {
                Ok(()) => {}
                Err(Failure::Full(_)) => return Err(NoRoom),
                Err(Failure::Final(err)) => {
                    self.poison(err);
                    return Ok(());
                }
            }
            let mut state = self.state();
            state.starts.remove(&start.index);
            // If the segment was purged in the meantime, the next recovery removes the file.
            if let Some(segment) = state.segments.iter().find(|s| s.first_index() == start.index) {
                segment.set_started();
            }
        }
    }

    /// Reads the newest checkpoint on disk. Blocks.
    pub fn newest_start(&self) -> Result<Option<StartPoint>, Error> {
        let newest = self.newest_start_position().map(|last| last.index.next());
        newest.map(|index| self.start_at(index)).transpose()
    }

    /// Reads the first segment's checkpoint. Returns `None` if the log starts at index 0. Blocks.
    pub fn oldest_start(&self) -> Result<Option<StartPoint>, Error> {
        let oldest = self.purged().map(|last| last.index.next());
        oldest.map(|index| self.start_at(index)).transpose()
    }

    /// The position of the entry just before the newest checkpoint. That entry was applied, so it
    /// is known to be committed. Does no I/O.
    #[must_use]
    pub fn newest_start_position(&self) -> Option<LogPosition> {
        let state = self.state();
        let newest = state.segments.iter().rev().find(|segment| segment.started())?;
        newest.head.frontier.last
    }

    /// Reads the checkpoint of the segment that starts at `index`. Blocks.
    ///
    /// # Errors
    /// [`Error::Gone`] if the segment was purged or its checkpoint removed, [`Error::Corrupt`] or
    /// [`Error::Io`].
    pub fn start_at(&self, index: LogIndex) -> Result<StartPoint, Error> {
        let path = self.dir.join(file_name(index, "start"));
        let bytes = match disk::read_all(&*self.env.disk, &path) {
            Ok(bytes) => Bytes::from(bytes),
            Err(err)
                if err.kind() == io::ErrorKind::NotFound
                    && (self.first_index() > index || self.starts_at(index)) =>
            {
                return Err(Error::Gone { index });
            }
            Err(err) if disk::is_unreadable(&err) => {
                let reason = format!("cannot be read: {err}");
                return Err(Error::Corrupt { path, position: 0, reason });
            }
            Err(err) => return Err(Error::io("read checkpoint", path)(err)),
        };
        match StartPoint::decode(&bytes) {
            Ok(start) if start.index == index => Ok(start),
            Ok(_) => Err(Error::Corrupt {
                path,
                position: 0,
                reason: "checkpoint has the wrong index".into(),
            }),
            Err(err) => Err(Error::Corrupt { path, position: 0, reason: err.to_string() }),
        }
    }
}

/// The start of a segment that either exists or is planned.
struct Boundary {
    frontier: Frontier,
    started: bool,
}

impl State {
    fn boundary(&self, index: LogIndex) -> Option<Boundary> {
        let planned = self.planned.iter().find(|frontier| frontier.next_index() == index);
        if let Some(frontier) = planned {
            return Some(Boundary { frontier: *frontier, started: false });
        }
        let segment = &self.segments[self.segment_of(index)?];
        (segment.first_index() == index)
            .then(|| Boundary { frontier: segment.head.frontier, started: segment.started() })
    }

    /// The first queued checkpoint, if it can be written. Its segment must have a written entry,
    /// which implies that all earlier segments are synced.
    fn next_start(&mut self) -> Option<StartPoint> {
        if self.poison.is_some() {
            return None;
        }
        let (first, written_end) = (self.first_index(), self.written.next_index());
        self.starts.retain(|index, _| *index >= first);
        let (index, start) = self.starts.iter().next()?;
        (*index < written_end).then(|| start.clone())
    }
}
