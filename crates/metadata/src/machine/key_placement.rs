//! Tracks the topics whose keys are known to be in their partitions, so that a read by key needs to
//! ask only one partition.
//!
//! `key.hash` alone does not prove that. A topic can have records from before the config was set, and
//! a mirror copies records without checking them.

use tidelog_types::partitioner::{KEY_HASH_CONFIG, KeyHash};
use tidelog_types::{FeatureLevel, TopicId};

use crate::config_overrides::Catalog;
use crate::{Change, Machine, Outcome, Topic};

impl Topic {
    /// Whether producers choose among several partitions for a key.
    #[must_use]
    pub fn producers_place_keys(&self) -> bool {
        self.partitions.len() > 1 && !self.configs.is_versioned()
    }

    /// Whether reads by key depend on the partitions that producers choose.
    #[must_use]
    pub fn is_read_by_hash(&self) -> bool {
        self.producers_place_keys() && self.configs.key_config().is_some()
    }

    /// Whether the topic is indexed, enforces its `key.hash`, and has every stored key in its partition.
    #[must_use]
    pub const fn has_placed_keys(&self) -> bool {
        self.has_placed_keys
    }
}

impl Machine {
    /// Gives the default `key.hash` to an indexed topic that a client has just created. The topic is
    /// empty, so all its keys are placed.
    pub(crate) fn place_keys_of_new_topic(&mut self, id: TopicId, changes: &[Change]) {
        // A retry creates nothing, and the topic may have records by now.
        let is_new = changes.contains(&Change::TopicCreated(id));
        if !is_new || self.feature_level < FeatureLevel::SAFE_DEFAULTS {
            return;
        }
        let Some(topic) = self.topics.get_mut(&id).filter(|topic| topic.is_read_by_hash()) else {
            return;
        };
        if topic.configs.raw_value(KEY_HASH_CONFIG).is_none() {
            let change = [(KEY_HASH_CONFIG, Some(KeyHash::default().name()))].into_iter();
            topic.configs.change(Catalog::Kafka, change).expect("the config is valid");
        }
        topic.has_placed_keys = topic.configs.key_hash().is_some();
    }

    /// Records that `hash` has placed all keys of a topic, unless the topic has changed since the check.
    pub(crate) fn confirm_key_placement(
        &mut self,
        id: TopicId,
        hash: &str,
        changes: &mut Vec<Change>,
    ) -> Outcome {
        let is_checked = self.confirmable_hash(id).is_some_and(|own| own.name() == hash);
        if is_checked && let Some(topic) = self.topics.get_mut(&id) {
            topic.has_placed_keys = true;
            changes.push(Change::TopicConfig(id));
        }
        Outcome::ConfigsSet
    }

    /// The hash of an indexed topic that only lacks a check of its stored keys.
    #[must_use]
    pub fn confirmable_hash(&self, id: TopicId) -> Option<KeyHash> {
        let topic = self.changeable_topic(id).ok()?;
        let awaits_check = topic.is_read_by_hash()
            && !topic.has_placed_keys
            && self.feature_level >= FeatureLevel::SAFE_DEFAULTS
            && self.refuse_mirror(id).is_ok();
        topic.configs.key_hash().filter(|_| awaits_check)
    }

    /// Forgets that a topic's keys are placed.
    pub(crate) fn doubt_key_placement(&mut self, id: TopicId, changes: &mut Vec<Change>) {
        let was_placed = self.topic(id).is_some_and(Topic::has_placed_keys);
        if was_placed && let Some(topic) = self.topics.get_mut(&id) {
            topic.has_placed_keys = false;
            if !changes.contains(&Change::TopicConfig(id)) {
                changes.push(Change::TopicConfig(id));
            }
        }
    }
}
