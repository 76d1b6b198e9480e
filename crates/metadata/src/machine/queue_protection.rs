//! Decides whose unfinished records retention spares.
//!
//! | The topic's `queue.protection` | Protected queues |
//! |---|---|
//! | `true` | all but the guests |
//! | `false` | none |
//! | not set | the topic's owner, and the queues [with safe defaults](Queue::has_safe_defaults) that are not guests, unless a user has limited the topic's own retention |

use std::collections::BTreeMap;
use std::sync::Arc;

use tidelog_state::queue::{Queue, QueueId};
use tidelog_types::{CollectTree, FeatureLevel, TopicId, canary};

use crate::config_overrides::Catalog;
use crate::config_spec::QUEUE_PROTECTION;
use crate::machine::queue_readers::own_limit;
use crate::{Change, ConfigKey, ConfigOverrides, Machine, Topic, TopicConfig};

const LIMITS: [ConfigKey; 2] = [ConfigKey::RetentionMs, ConfigKey::RetentionBytes];

impl ConfigOverrides {
    /// The value of `queue.protection`, if it is set.
    #[must_use]
    pub fn queue_protection(&self) -> Option<bool> {
        self.raw_value(QUEUE_PROTECTION).map(|value| value == "true")
    }

    /// Whether a topic with these configs protects `queue` from everything but its own retention. An
    /// owner needs no config, so a tool that replaces all configs with those that it knows does no harm.
    pub(crate) fn protects(&self, queue: &Queue) -> bool {
        match self.queue_protection().filter(|_| !canary!(ProtectionNeedsOwnership)) {
            Some(is_on) => is_on && !queue.is_guest,
            None if canary!(ProtectionNeedsOwnership) => queue.owns_topic,
            None => queue.owns_topic || (queue.has_safe_defaults && !queue.is_guest),
        }
    }

    /// Whether a limit that a user has set on the topic is all that keeps it from protecting `queue`.
    fn limits(&self, queue: &Queue) -> bool {
        LIMITS.into_iter().any(|key| self.has_users_limit(queue, key))
            && self.protects_by_default(queue)
    }

    fn protects_by_default(&self, queue: &Queue) -> bool {
        self.queue_protection().is_none() && !queue.owns_topic && self.protects(queue)
    }

    fn has_users_limit(&self, queue: &Queue, key: ConfigKey) -> bool {
        own_limit(self, key).is_some_and(|limit| {
            queue.source_defaults.get(key.name()) != Some(&limit.unsigned_abs())
        })
    }
}

impl Machine {
    /// Whether retention keeps the unfinished records of `queue`.
    #[must_use]
    pub fn protects(&self, queue: &Queue) -> bool {
        self.topic(queue.topic)
            .is_some_and(|Topic { configs, .. }| configs.protects(queue) && !configs.limits(queue))
    }

    /// Why the topic can delete unfinished records of `queue`, and how to prevent that.
    #[must_use]
    pub fn unprotected_reason(&self, queue: &Queue) -> Option<&'static str> {
        if self.topic_config(queue.topic)?.compaction.is_some() {
            Some("its topic is compacted")
        } else if self.protects(queue) {
            None
        } else if queue.is_guest {
            Some(
                "its creator could not alter the topic's configs: have a user who can set \
                 queue.protection=true on the topic",
            )
        } else if self.topic(queue.topic)?.configs.limits(queue) {
            Some(
                "its topic has its own retention.ms or retention.bytes: remove that, or set \
                 queue.protection=true",
            )
        } else {
            Some("its topic does not have queue.protection=true")
        }
    }

    /// The value that a new queue gets for [`Queue::has_safe_defaults`].
    #[must_use]
    pub fn gives_safe_defaults(&self, new: &Queue) -> bool {
        self.feature_level >= FeatureLevel::SAFE_DEFAULTS
            && !new.is_of_share_group()
            && !new.is_placeholder()
    }

    /// Whether a topic is compacted, and no user has accepted that for queues with
    /// `queue.protection=false`.
    #[must_use]
    pub fn refuses_new_queues(&self, id: TopicId) -> bool {
        self.topic_config(id).is_some_and(|config| config.compaction.is_some())
            && self.topic(id).is_some_and(|topic| topic.configs.queue_protection() != Some(false))
    }

    /// Removes an inherited limit from a topic whose own limit leaves a queue unprotected. A user who
    /// has set `retention.bytes` has not asked for jobs to be dropped after the default `retention.ms`.
    pub(crate) fn spare_queues(&self, topic: &Topic, mut config: TopicConfig) -> TopicConfig {
        let configs = &topic.configs;
        for queue in self.queues.on_topic(topic.id).filter(|queue| configs.limits(queue)) {
            config.retention.take_if(|_| !configs.has_users_limit(queue, ConfigKey::RetentionMs));
            config
                .retention_bytes
                .take_if(|_| !configs.has_users_limit(queue, ConfigKey::RetentionBytes));
        }
        config
    }

    /// The [`Queue::source_defaults`] of a copy of `queue` in another cluster.
    #[must_use]
    pub fn defaults_to_export(&self, queue: &Queue) -> BTreeMap<String, u64> {
        let configs = self.topic(queue.topic).map(|topic| &topic.configs);
        let Some(configs) = configs.filter(|configs| configs.protects_by_default(queue)) else {
            return BTreeMap::new();
        };
        let config = TopicConfig::resolve(&self.configs, configs);
        let limits = [config.retention.map(|age| age.as_millis() as u64), config.retention_bytes];
        let inherited =
            LIMITS.into_iter().zip(limits).filter(|(key, _)| !configs.has_users_limit(queue, *key));
        inherited.filter_map(|(key, limit)| Some((key.name().to_owned(), limit?))).collect_tree()
    }

    /// The queues on a topic whose unfinished records retention keeps.
    pub fn protected_queues(&self, topic: TopicId) -> impl Iterator<Item = &Arc<Queue>> {
        self.queues.on_topic(topic).filter(|queue| self.protects(queue))
    }

    /// Whether a topic has `queue.protection`, but has never had a queue of its own. All its
    /// records are then unfinished.
    #[must_use]
    pub fn awaits_first_queue(&self, topic: TopicId) -> bool {
        self.has_protection(topic)
            && !self.queues.used_topics.contains(&topic)
            && !self.queues.on_topic(topic).any(|queue| is_own(queue))
    }

    /// Remembers that `queue`, which is being deleted, has used its topic.
    pub(super) fn note_use(&mut self, queue: &Queue) {
        if is_own(queue) {
            self.mark_used(queue.topic);
        }
    }

    pub(crate) fn mark_used(&mut self, topic: TopicId) {
        if self.has_protection(topic) {
            self.queues_mut().used_topics.insert(topic);
        }
    }

    /// The protected topics that have outlived a queue, which may have finished their records.
    pub fn used_topics(&self) -> impl Iterator<Item = TopicId> {
        self.queues.used_topics.iter().copied()
    }

    /// The [placeholder](Queue::is_placeholder) that ends when `new` is created.
    #[must_use]
    pub fn placeholder_for(&self, new: &Queue) -> Option<QueueId> {
        let placeholder = self.queues.on_topic(new.topic).find(|queue| queue.is_placeholder())?;
        (self.keeps_mirror_ledgers() && is_own(new)).then_some(placeholder.id)
    }

    /// Sets the config on a topic that was created for a queue, unless it is set.
    pub(super) fn protect(&mut self, topic: TopicId) {
        let protects = self.protects_queue_topics();
        let Some(topic) = self.topics.get_mut(&topic) else { return };
        if protects && topic.configs.queue_protection().is_none() {
            let change = [(QUEUE_PROTECTION, Some("true"))].into_iter();
            topic.configs.change(Catalog::Kafka, change).expect("the config is valid");
        }
    }

    /// Extends a topic's protection to all its queues, because a user who may alter the topic's
    /// configs has asked for that.
    pub(crate) fn protect_guests(&mut self, topic: TopicId) {
        self.set_guests(topic, |_| false);
    }

    /// Gives the config to the topics that were created for a queue below the feature level
    /// `protection`. Their other queues stay unprotected.
    pub(crate) fn migrate_protection(&mut self, changes: &mut Vec<Change>) {
        let owners = self.queues.all().filter(|queue| queue.owns_topic);
        for topic in Vec::from_iter(owners.map(|queue| queue.topic)) {
            self.protect(topic);
            self.set_guests(topic, |queue| !queue.owns_topic);
            changes.push(Change::TopicConfig(topic));
        }
    }

    fn has_protection(&self, topic: TopicId) -> bool {
        self.topic(topic).is_some_and(|topic| topic.configs.queue_protection() == Some(true))
    }

    fn set_guests(&mut self, topic: TopicId, is_guest: impl Fn(&Queue) -> bool) {
        let changed = self.queues.on_topic(topic).filter(|queue| queue.is_guest != is_guest(queue));
        for id in Vec::from_iter(changed.map(|queue| queue.id)) {
            let queue = self.queues_mut().queues.get_mut(&id).expect("the queue was just found");
            Arc::make_mut(queue).is_guest ^= true;
        }
    }
}

/// Whether a queue does a topic's work, instead of only reading along.
fn is_own(queue: &Queue) -> bool {
    !queue.is_guest && !queue.is_of_share_group()
}
