//! What a partition's state machine shares with its handle about the archive.

use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};

use tidelog_state::archive::Archive;
use tidelog_types::sync::MutexExt;
use tidelog_types::{LogIndex, Offset, canary};

/// The applied [`Archive`], and how far this replica has decided to evict.
#[derive(Debug, Default)]
pub(crate) struct Tier {
    /// Keeps the lock off the paths of partitions that never had an archive.
    has_archive: AtomicBool,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    archive: Archive,
    evicted_to: Offset,
    /// The end of the last segment that could not be repaired.
    damaged_to: Offset,
}

impl Tier {
    pub(crate) fn publish(&self, archive: &Archive) {
        if archive.revision != LogIndex::ZERO {
            self.state.locked().archive = *archive;
            self.has_archive.store(true, Ordering::Release);
        }
    }

    pub(crate) fn archive(&self) -> Option<Archive> {
        self.has_archive.load(Ordering::Acquire).then(|| self.state.locked().archive)
    }

    pub(crate) fn evicted_to(&self) -> Offset {
        self.state.locked().evicted_to
    }

    /// Lets the applier delete the segments below `end`, as far as the archive allows that now.
    pub(crate) fn evict_to(&self, end: Offset) {
        let mut state = self.state.locked();
        if !state.archive.is_closing
            && (end <= state.archive.evictable_end || canary!(EvictsBeforeUpload))
        {
            state.evicted_to = state.evicted_to.max(end);
        }
    }

    pub(crate) fn damaged_to(&self) -> Offset {
        self.state.locked().damaged_to
    }

    pub(crate) fn note_damage(&self, end: Offset) {
        let mut state = self.state.locked();
        state.damaged_to = state.damaged_to.max(end);
    }
}
