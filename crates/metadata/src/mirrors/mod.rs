//! Mirrors of other clusters, and the write modes of topics. The tables hold no address and no
//! secret: a mirror's name refers to a file on each broker.
//!
//! `change` has the commands, `encoding` has the formats, and `ledger` holds what mirrors have learned.

pub(crate) mod change;
mod encoding;
pub(crate) mod ledger;

use std::collections::{BTreeMap, BTreeSet};

use tidelog_state::partition::WriteMode;
use tidelog_types::{TopicId, TopicName};

pub use self::change::MirrorChange;
pub(crate) use self::ledger::Ledgers;
pub use self::ledger::{Ledger, Section};
use crate::SecurityTables;

/// The maximum number of mirrors in a cluster.
pub const MIRRORS_MAX: usize = 16;

/// All mirrors, and the topics whose write mode was ever set.
///
/// Invariants: every topic is live, and one in mode `Mirror` names an existing mirror.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MirrorTables {
    pub(crate) mirrors: BTreeMap<String, Mirror>,
    pub(crate) topics: BTreeMap<TopicId, TopicMode>,
}

inventory!(MirrorTables {
    Mirrors: mirrors;
    WriteModes: topics;
});

/// What a mirror copies.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MirrorSettings {
    /// The id of the source cluster. A source with another id is refused.
    pub source_cluster: String,
    /// A regular expression for the whole names of the topics.
    pub topics: String,
    /// The same for the consumer groups. An empty one matches none.
    pub groups: String,
    /// Whether schemas are copied.
    pub copies_schemas: bool,
    /// Whether ACLs are copied.
    pub copies_acls: bool,
    /// Whether users, tokens and quotas are copied.
    pub copies_users: bool,
    /// Whether the topics apply their own retention, instead of following the source's log start.
    pub has_own_retention: bool,
    /// A regular expression for the topics to leave out. An empty one matches none.
    pub excluded_topics: String,
}

inventory!(MirrorSettings {
    Mirrors: source_cluster, topics, groups, copies_schemas, copies_acls, copies_users,
        has_own_retention, excluded_topics;
});

/// A mirror.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Mirror {
    /// What it copies.
    pub settings: MirrorSettings,
    /// Whether an operator has paused it.
    pub is_paused: bool,
    /// Whether its last topic was promoted. It then no longer contacts its source.
    pub is_finished: bool,
    /// The promoted topics, which are not copied again even if they are deleted here.
    pub promoted: BTreeSet<TopicName>,
    /// The users, tokens, ACLs and quotas that it has copied. It deletes them when the source does.
    pub copied: SecurityTables,
}

inventory!(Mirror {
    Mirrors: is_paused, is_finished, promoted, copied;
} nested: settings);

/// The write mode that a topic's partitions should have.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TopicMode {
    /// The mode.
    pub mode: WriteMode,
    /// Rises with every change.
    pub revision: u64,
    /// The mirror that copies or has copied the topic, or an empty string.
    pub mirror: String,
    /// The topic's id at that mirror's source, or 0 if the source has no topic ids.
    pub source_id: u128,
    /// The offset gap of the failover that promoted the topic, or 0.
    pub(crate) gap: u64,
    /// The partition count at that time.
    pub(crate) gap_partitions: u32,
    /// The id of the cluster whose promotion has made the topic read-only, or an empty string.
    pub promoted_by: String,
}

inventory!(TopicMode {
    WriteModes: mode, revision, promoted_by;
    Mirrors: mirror, source_id;
    Offsets: gap, gap_partitions;
});

impl Mirror {
    /// Whether brokers copy from the source now.
    #[must_use]
    pub const fn is_running(&self) -> bool {
        !self.is_paused && !self.is_finished
    }
}

impl TopicMode {
    /// How many offsets a partition skips when it stops being a mirror.
    #[must_use]
    pub const fn gap(&self, partition: u32) -> u64 {
        if partition < self.gap_partitions { self.gap } else { 0 }
    }
}

impl MirrorTables {
    /// Whether the cluster has no mirror, and no topic with a write mode.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.mirrors.is_empty() && self.topics.is_empty()
    }

    /// The mirrors, by name.
    #[must_use]
    pub const fn all(&self) -> &BTreeMap<String, Mirror> {
        &self.mirrors
    }

    /// The write mode of a topic, if one was ever set.
    #[must_use]
    pub fn mode(&self, topic: TopicId) -> Option<&TopicMode> {
        self.topics.get(&topic)
    }

    /// The mirror that copies a topic now, with its name.
    #[must_use]
    pub fn copying(&self, topic: TopicId) -> Option<(&String, &Mirror)> {
        let mode = self.mode(topic).filter(|mode| mode.mode == WriteMode::Mirror)?;
        self.mirrors.get_key_value(&mode.mirror)
    }

    /// The topics that a mirror copies or has copied.
    pub fn topics_of<'a>(
        &'a self,
        name: &'a str,
    ) -> impl Iterator<Item = (TopicId, &'a TopicMode)> {
        self.topics
            .iter()
            .filter(move |(_, mode)| mode.mirror == name)
            .map(|(id, mode)| (*id, mode))
    }

    /// The topics of a mirror that have not been promoted.
    #[must_use]
    pub fn unpromoted(&self, name: &str) -> Vec<TopicId> {
        let topics = self.topics_of(name).filter(|(_, mode)| mode.mode == WriteMode::Mirror);
        topics.map(|(id, _)| id).collect()
    }
}
