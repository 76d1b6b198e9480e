//! Remembers the damage that this replica has found. The partition's leader replicates it.

use std::collections::BTreeMap;
use std::ops::Range;

use tidelog_state::archive::Damage;
use tidelog_types::Offset;
use tidelog_types::sync::MutexExt;

use super::RemoteLog;
use crate::Error;

/// The most errors that a replica remembers.
const ERRORS_MAX: usize = 256;

/// The damaged offsets, and the errors that name some of their objects.
#[derive(Debug, Default)]
pub(super) struct Findings {
    offsets: Damage,
    /// By the first offset of the object, or of the read.
    errors: BTreeMap<Offset, Error>,
}

impl RemoteLog {
    /// Remembers that `offsets` cannot be read, if `err` is damage.
    pub fn note_damage(&self, offsets: Range<Offset>, err: &Error) {
        if err.is_damage() {
            let mut findings = self.findings.locked();
            findings.errors.insert(offsets.start, err.clone());
            if findings.errors.len() > ERRORS_MAX {
                findings.errors.pop_first();
            }
            findings.offsets = findings.offsets.with([offsets]);
        }
    }

    /// Remembers the damage that another replica has found.
    pub fn note_reported_damage(&self, damage: &Damage) {
        let mut findings = self.findings.locked();
        findings.offsets = findings.offsets.with(damage.iter());
    }

    /// All damage that has been noted, and not forgotten.
    #[must_use]
    pub fn damage(&self) -> Damage {
        self.findings.locked().offsets
    }

    /// The error for the first damaged object within `offsets`, if this replica has seen it.
    #[must_use]
    pub fn damage_in(&self, offsets: Range<Offset>) -> Option<Error> {
        let findings = self.findings.locked();
        let first = findings.offsets.within(offsets).iter().next()?;
        let noted = findings.offsets.iter().find(|range| range.contains(&first.start))?;
        let at_start = findings.errors.range(noted.start..=first.start).next_back();
        at_start.or_else(|| findings.errors.range(first).next()).map(|(_, err)| err.clone())
    }

    /// Forgets the damage in `offsets`, because they are intact, or because the leader knows it.
    pub fn forget_damage(&self, offsets: Range<Offset>) {
        let mut findings = self.findings.locked();
        if findings.offsets.overlaps(offsets.clone()) {
            findings.errors.retain(|offset, _| !offsets.contains(offset));
            findings.offsets = findings.offsets.without(offsets);
            if findings.offsets.is_empty() {
                self.problem.locked().take_if(|(err, _)| err.is_damage());
            }
        }
    }
}
