//! Compares two versions of the metadata, so that a broker's tasks visit only what has changed.
//!
//! A comparison skips the parts that both versions share. Unlike a list of [`Change`](crate::Change)s,
//! it is complete for a task that has missed versions, and after a snapshot was installed.

use std::collections::BTreeSet;

use tidelog_types::TopicId;

use crate::Machine;

impl Machine {
    /// The topics that were created, changed or removed since `before`, or whose queues were. Lists
    /// all topics after a change that can affect any, such as one of a broker or of a default.
    #[must_use]
    pub fn changed_topics(&self, before: &Self) -> BTreeSet<TopicId> {
        let mut changed = BTreeSet::new();
        changed.extend(self.topics.changed_since(&before.topics));
        changed.extend(self.queues.topics_changed_since(&before.queues));
        if !self.has_same_surroundings(before) {
            changed.extend(self.topics().map(|topic| topic.id));
        }
        changed
    }

    fn has_same_surroundings(&self, other: &Self) -> bool {
        self.feature_level == other.feature_level
            && self.brokers == other.brokers
            && self.configs == other.configs
            && self.mirrors == other.mirrors
            && self.tiering == other.tiering
    }
}
