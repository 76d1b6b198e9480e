//! Remembers the damage that only a download shows, so that it stays an alarm and a check finds it again.

use std::ops::Range;

use tidelog_types::Offset;
use tidelog_types::sync::MutexExt;

use super::RemoteLog;
use crate::Error;

/// The most damaged offsets that a replica remembers.
const DAMAGED_MAX: usize = 256;

#[doc(hidden)]
impl RemoteLog {
    /// Remembers that `offset` cannot be read, if `err` is damage.
    pub fn note_damage(&self, offset: Offset, err: &Error) {
        let mut damaged = self.damaged.locked();
        if err.is_damage() && damaged.len() < DAMAGED_MAX {
            damaged.insert(offset, err.clone());
        }
    }

    /// The first known damage within `offsets`.
    #[must_use]
    pub fn damage_in(&self, offsets: Range<Offset>) -> Option<Error> {
        let damaged = self.damaged.locked();
        damaged.iter().find(|(offset, _)| offsets.contains(offset)).map(|(_, err)| err.clone())
    }

    /// Records that `offsets` have been verified.
    pub fn note_intact(&self, offsets: Range<Offset>) {
        let mut damaged = self.damaged.locked();
        let known = damaged.len();
        damaged.retain(|offset, _| !offsets.contains(offset));
        if known > 0 && damaged.is_empty() {
            self.problem.locked().take_if(|(err, _)| err.is_damage());
        }
    }
}
