//! Keeping the files of deleted segments for those that are begun next (decision record 0030).
//!
//! A log keeps no more of them than it has begun segments of late, so one that is not busy keeps none. And it keeps them
//! for a few rounds only: what was deleted is to leave the disk.

use std::collections::VecDeque;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use super::{Log, lock};
use crate::disk;
use crate::error::Error;
use crate::room::Failure;
use crate::segment::{Head, SPARE, Segment};

/// Rounds after which nothing of a deleted segment is left. Fewer: only the busiest logs recycle. More: deleted records
/// stay longer.
pub const SPARE_ROUNDS: usize = 6;

/// The files that a log keeps to write over.
#[derive(Debug, Default)]
pub(super) struct Spares {
    /// How many may be kept.
    max: usize,
    round: usize,
    /// Segments that were begun in the last rounds, by round modulo their number.
    begun: [usize; SPARE_ROUNDS],
    /// Oldest first.
    kept: VecDeque<Spare>,
    /// The round in which the file of the last segment became a spare, if it was one and may hold some of that time.
    taken: Option<usize>,
}

#[derive(Debug)]
struct Spare {
    path: PathBuf,
    round: usize,
}

impl Spares {
    /// Forgets all files: their directory is gone.
    pub(super) fn clear(&mut self) {
        self.kept.clear();
        self.taken = None;
    }

    fn wants_one(&self) -> bool {
        self.kept.len() < self.max.min(self.begun.iter().sum())
    }

    fn is_overdue(&self, round: usize) -> bool {
        self.max == 0 || self.round - round >= SPARE_ROUNDS
    }

    fn next_overdue(&mut self) -> Option<Spare> {
        let round = self.kept.front()?.round;
        self.is_overdue(round).then(|| self.kept.pop_front())?
    }

    fn is_taken_overdue(&self) -> bool {
        self.taken.is_some_and(|round| self.is_overdue(round))
    }
}

impl Log {
    /// Begins another round, in which up to `max` files of deleted segments are kept for new ones; before the first
    /// round none is. Whether [`Log::drop_spares`] has something to do. Memory only.
    pub fn age_spares(&self, max: usize) -> bool {
        let mut state = self.state();
        // Nothing more is done to its files: they wait for whoever opens it next.
        if state.poison.is_some() {
            return false;
        }
        let spares = &mut state.spares;
        spares.max = max;
        spares.round += 1;
        spares.begun[spares.round % SPARE_ROUNDS] = 0;
        let oldest = spares.kept.front();
        oldest.is_some_and(|oldest| spares.is_overdue(oldest.round)) || spares.is_taken_overdue()
    }

    /// Takes off the disk what is left of segments that were deleted [`SPARE_ROUNDS`] ago, or of all if none may be
    /// kept. Blocks.
    ///
    /// # Errors
    /// The disk.
    pub fn drop_spares(&self) -> Result<(), Error> {
        let _upkeep = lock(&self.upkeep);
        self.alive()?;
        self.remove_overdue().and_then(|()| self.cut_leftovers()).map_err(|err| {
            let poisoned = self.poisoned_by(err);
            self.forget_nothing();
            poisoned
        })
    }

    /// Not synced: a start removes all spares.
    fn remove_overdue(&self) -> io::Result<()> {
        loop {
            // A statement of its own: the lock must not be held while the file is removed.
            let next = self.state().spares.next_overdue();
            let Some(spare) = next else { return Ok(()) };
            disk::remove_if_there(&*self.env.disk, &spare.path)?;
        }
    }

    fn cut_leftovers(&self) -> io::Result<()> {
        let _turn = lock(&self.turn);
        let last = {
            let mut state = self.state();
            if !state.spares.is_taken_overdue() {
                return Ok(());
            }
            state.spares.taken = None;
            Arc::clone(state.last())
        };
        // Synced now: whoever closes the segment finds nothing to cut, and takes its length for durable.
        if last.holds_leftovers() && last.give_back_room()? {
            self.sync_segment(&last)?;
        }
        Ok(())
    }

    /// Takes the file of a segment that was purged out of the log, durably. Under the upkeep lock.
    pub(super) fn discard(&self, segment: &Arc<Segment>) -> io::Result<()> {
        let (disk, path) = (&*self.env.disk, segment.beside(SPARE));
        self.config.cache.forget_segment(segment);
        // Whoever still holds it may be reading, and is not to see its bytes change.
        let is_fit = Arc::strong_count(segment) == 1 && !segment.has_shown_damage();
        let is_wanted = is_fit && self.state().spares.wants_one();
        let is_kept = is_wanted
            && match disk.rename(&segment.path, &path).map_err(Failure::of_write) {
                Ok(()) => true,
                Err(Failure::Full(_)) => false,
                Err(Failure::Final(err)) => return Err(err),
            };
        if !is_kept {
            disk.remove_file(&segment.path)?;
        }
        // Before it is written over: no crash may bring it back under its old name.
        disk.sync_dir(&self.dir)?;
        if is_kept {
            let spares = &mut self.state().spares;
            spares.kept.push_back(Spare { path, round: spares.round });
        }
        Ok(())
    }

    /// Makes the file of the next segment, of a spare if there is one. Under the flush lock.
    pub(super) fn next_file(&self, path: PathBuf, head: Head) -> Result<Segment, Failure> {
        // The newest, so that those that are too many come of age.
        let spare = self.state().spares.kept.pop_back();
        let recycled = match &spare {
            Some(spare) => Segment::recycle(&self.env.disk, &spare.path, path.clone(), head)?,
            None => None,
        };
        let (segment, taken) = match recycled {
            Some(segment) => (segment, spare.map(|spare| spare.round)),
            None => (Segment::create(&self.env.disk, path, head)?, None),
        };
        let spares = &mut self.state().spares;
        spares.begun[spares.round % SPARE_ROUNDS] += 1;
        spares.taken = taken;
        Ok(segment)
    }
}
