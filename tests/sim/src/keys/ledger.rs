//! Checks one key as a register. Its versions order all operations, so no search is needed: the
//! operations are linearizable exactly if that order agrees with real time.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// What the clients did with one key.
#[derive(Debug, Default)]
pub(super) struct Ledger {
    /// Every append that was started, by its unique value.
    pub(super) writes: BTreeMap<String, Write>,
    pub(super) sightings: Vec<Sighting>,
}

#[derive(Debug)]
pub(super) struct Write {
    pub(super) invoked: Duration,
    pub(super) expected: Option<u64>,
}

/// An operation that completed, and the version that it reported.
#[derive(Debug)]
pub(super) struct Sighting {
    pub(super) invoked: Duration,
    pub(super) completed: Duration,
    pub(super) version: u64,
    pub(super) seen: Seen,
}

#[derive(Debug)]
pub(super) enum Seen {
    Read(Option<String>),
    /// A read with the token of the write that had the version `written`.
    AfterWrite {
        value: Option<String>,
        written: u64,
    },
    Written(String),
    Refused(String),
}

impl Ledger {
    /// The first violation of each invariant, given the key's final versions and values.
    pub(super) fn violations(
        &self,
        history: &[(u64, String)],
        keeps_ids: bool,
    ) -> Vec<(&'static str, String)> {
        let is_behind = |it: &&Sighting| matches!(it.seen, Seen::AfterWrite { written, .. } if it.version < written);
        let found = [
            ("versions_are_dense", self.misplaced(history)),
            ("appends_stand_once", self.miscounted(history, keeps_ids)),
            ("keys_are_linearizable", self.invented(history).or_else(|| self.stale(history))),
            (
                "tokens_see_their_writes",
                self.sightings.iter().find(is_behind).map(|it| format!("{it:?}")),
            ),
        ];
        found.into_iter().filter_map(|(invariant, what)| Some((invariant, what?))).collect()
    }

    fn misplaced(&self, history: &[(u64, String)]) -> Option<String> {
        let fits = |(before, (version, value)): &(u64, &(u64, String))| {
            let write = self.writes.get(value);
            *version == before + 1
                && write.is_some_and(|it| it.expected.is_none_or(|it| it == *before))
        };
        let (before, record) = (0..).zip(history).find(|it| !fits(it))?;
        Some(format!("{record:?} follows version {before}, from {:?}", self.writes.get(&record.1)))
    }

    fn miscounted(&self, history: &[(u64, String)], keeps_ids: bool) -> Option<String> {
        let mut values = BTreeSet::new();
        let repeated = history.iter().filter(|(_, value)| !values.insert(value)).last();
        let is_wrong = |it: &&Sighting| match &it.seen {
            Seen::Written(value) => value_at(history, it.version) != Some(value),
            Seen::Refused(value) => {
                self.writes[value].expected == Some(it.version)
                    || (keeps_ids && values.contains(value))
            }
            _ => false,
        };
        let wrong = self
            .sightings
            .iter()
            .find(is_wrong)
            .map(|it| format!("the history contradicts {it:?}"));
        wrong.or(repeated.filter(|_| keeps_ids).map(|record| format!("{record:?} is a repeat")))
    }

    /// A state that the key never had, or not yet.
    fn invented(&self, history: &[(u64, String)]) -> Option<String> {
        let is_real = |it: &&Sighting| {
            let stored = value_at(history, it.version);
            let had_begun = stored
                .and_then(|value| self.writes.get(value))
                .is_some_and(|write| write.invoked <= it.completed);
            let is_same = match &it.seen {
                Seen::Read(value) | Seen::AfterWrite { value, .. } => value.as_ref() == stored,
                _ => true,
            };
            is_same && (it.version == 0 || had_begun)
        };
        self.sightings
            .iter()
            .find(|it| !is_real(it))
            .map(|it| format!("the key was never as in {it:?}"))
    }

    fn stale(&self, history: &[(u64, String)]) -> Option<String> {
        let newest_before = |time| {
            self.sightings.iter().filter(|it| it.completed < time).map(|it| it.version).max()
        };
        let mut ordered =
            self.sightings.iter().filter(|it| !matches!(it.seen, Seen::AfterWrite { .. }));
        let stale = ordered.find(|it| Some(it.version) < newest_before(it.invoked));
        let stale = stale.map(|it| {
            format!("{it:?} began after version {:?} was seen", newest_before(it.invoked))
        });
        // This also covers the appends whose outcome is unknown.
        let began = |value| self.writes.get(value).map_or(Duration::ZERO, |write| write.invoked);
        let late = || {
            history.iter().find(|(version, value)| Some(*version) <= newest_before(began(value)))
        };
        stale
            .or_else(|| late().map(|record| format!("{record:?} began after its version was seen")))
    }
}

fn value_at(history: &[(u64, String)], version: u64) -> Option<&String> {
    history.get(version.checked_sub(1)? as usize).map(|(_, value)| value)
}
