//! What each mirror has learned about its source. A failover needs that while the source is gone, and a
//! deletion can be followed only for what is known to be a copy.

use std::collections::BTreeMap;

use imbl::OrdMap;

use super::MIRRORS_MAX;
use crate::SecurityTables;

/// The entries of one mirror. The state machine does not interpret them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Ledger {
    entries: OrdMap<(Section, String), String>,
    pub(crate) last_schema_id: u32,
}

inventory!(Ledger {
    Mirrors: entries, last_schema_id;
});

/// A part of a ledger. Each variant says what its keys are, and its values unless they are empty.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Section {
    /// The copied consumer groups.
    Groups,
    /// The copied queues, as a JSON array of namespace and name.
    Queues,
    /// The copied exchanges, in the same way.
    Exchanges,
    /// The share groups whose configs were copied.
    ShareGroups,
    /// The copied versions of subjects, as `VERSION ID SUBJECT`, and their copied settings, as
    /// `settings SUBJECT`.
    SchemaVersions,
    /// What was not copied, as `STEP DESCRIPTION`, with the details as JSON.
    LeftOut,
    /// The items to which an operator has consented.
    Accepted,
    /// `TOPIC GROUP`, with a JSON object of the offsets to which a failover can rewind each partition.
    Rewinds,
    /// The ids of the rejoined topics, with the time of their rejoin in milliseconds.
    Rejoined,
    /// The ids of the topics with records that only this cluster has, with a JSON array of their ends.
    OwnRecords,
    /// The names of the topics that must be copied again, with a JSON object of the configs that they keep.
    OwnConfigs,
    /// The ids of the copies whose originals are read-only, and that stay so when they are promoted.
    ReadOnly,
    /// The ids of the diverged topics whose first records match the source's, with the details as JSON.
    Seeds,
}

/// The ledgers of a cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Ledgers {
    pub(crate) by_mirror: BTreeMap<String, Ledger>,
    /// At most one for each source, oldest first.
    handoffs: Vec<Handoff>,
}

inventory!(Ledgers {
    Mirrors: handoffs;
} nested: by_mirror);

/// What the next mirror of a source treats as its own copies: those of a deleted mirror, or what that
/// source once copied from this cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Handoff {
    pub(crate) source_cluster: String,
    pub(crate) copied: SecurityTables,
    pub(crate) ledger: Ledger,
}

encode_and_decode!(Ledger, "mirror ledger");

stored! {
    struct Ledgers { by_mirror, handoffs };
    struct Ledger { last_schema_id, entries };
    struct Handoff { source_cluster, copied, ledger };
    type Section as u8 = |section| *section as u8, |tag| Self::ALL.get(usize::from(tag)).copied();
}

impl Section {
    /// All sections, in the order of their tags.
    pub const ALL: &[Self] = &[
        Self::Groups,
        Self::Queues,
        Self::Exchanges,
        Self::ShareGroups,
        Self::SchemaVersions,
        Self::LeftOut,
        Self::Accepted,
        Self::Rewinds,
        Self::Rejoined,
        Self::OwnRecords,
        Self::OwnConfigs,
        Self::ReadOnly,
        Self::Seeds,
    ];
}

impl Ledger {
    /// Looks up an entry.
    #[must_use]
    pub fn get(&self, section: Section, key: &str) -> Option<&str> {
        self.entries.get(&(section, key.to_owned())).map(String::as_str)
    }

    /// Whether an entry exists.
    #[must_use]
    pub fn has(&self, section: Section, key: &str) -> bool {
        self.get(section, key).is_some()
    }

    /// The keys and values of a section, in order.
    pub fn section(&self, section: Section) -> impl Iterator<Item = (&str, &str)> {
        let entries = self.entries.range((section, String::new())..);
        entries.map_while(move |((of, key), value)| (*of == section).then_some((&**key, &**value)))
    }

    /// The highest schema id that the source is known to have used.
    #[must_use]
    pub const fn last_schema_id(&self) -> u32 {
        self.last_schema_id
    }

    /// Sets entries, or removes those without a value.
    pub fn apply(&mut self, section: Section, changes: &[(String, Option<String>)]) {
        for (key, value) in changes {
            match value {
                Some(value) => self.entries.insert((section, key.clone()), value.clone()),
                None => self.entries.remove(&(section, key.clone())),
            };
        }
    }

    /// Only the sections that list copies.
    #[must_use]
    pub fn copies(&self) -> Self {
        let entries = self.entries.range(..(Section::LeftOut, String::new()));
        Self {
            entries: entries.map(|(key, value)| (key.clone(), value.clone())).collect(),
            ..*self
        }
    }
}

impl Ledgers {
    pub(crate) fn of(&mut self, mirror: &str) -> &mut Ledger {
        self.by_mirror.entry(mirror.to_owned()).or_default()
    }

    pub(crate) fn take_handoff(&mut self, source_cluster: &str) -> Option<Handoff> {
        self.handoffs.extract_if(.., |handoff| handoff.source_cluster == source_cluster).next()
    }

    pub(crate) fn put_handoff(&mut self, mut handoff: Handoff) {
        if let Some(earlier) = self.take_handoff(&handoff.source_cluster) {
            let mut copied = earlier.copied;
            copied.overlay(&handoff.copied);
            if copied.check_limits().is_ok() {
                handoff.copied = copied;
            }
            handoff.ledger.entries.extend(earlier.ledger.entries);
        } else if self.handoffs.len() >= MIRRORS_MAX {
            self.handoffs.remove(0);
        }
        self.handoffs.push(handoff);
    }
}
