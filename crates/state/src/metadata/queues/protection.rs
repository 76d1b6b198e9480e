//! The topic config `queue.protection`, which makes retention spare the unfinished records of the
//! topic's queues.

use std::sync::Arc;

use tidelog_types::{FeatureLevel, TopicId, canary};

use crate::metadata::config_overrides::Catalog;
use crate::metadata::{Change, ConfigOverrides, Machine};
use crate::queue::{Queue, QueueId};

pub(in crate::metadata) const QUEUE_PROTECTION: &str = tidelog_types::queue::PROTECTION_CONFIG;

impl ConfigOverrides {
    /// The value of `queue.protection`, if it is set.
    #[must_use]
    pub fn queue_protection(&self) -> Option<bool> {
        self.further_text(QUEUE_PROTECTION).map(|value| value == "true")
    }

    /// Whether a topic with these configs protects `queue`. Without the config, it protects the
    /// queue that it was created for. A tool that replaces all configs with those that it knows
    /// then does no harm.
    pub(in crate::metadata) fn protects(&self, queue: &Queue) -> bool {
        match self.queue_protection().filter(|_| !canary!(ProtectionNeedsOwnership)) {
            Some(is_on) => is_on && !queue.is_guest,
            None => queue.owns_topic,
        }
    }
}

impl Machine {
    /// Whether retention keeps the unfinished records of `queue`.
    #[must_use]
    pub fn protects(&self, queue: &Queue) -> bool {
        self.topic(queue.topic).is_some_and(|topic| topic.configs.protects(queue))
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

    pub(in crate::metadata) fn mark_used(&mut self, topic: TopicId) {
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
        (self.feature_level >= FeatureLevel::FAILOVERS && is_own(new)).then_some(placeholder.id)
    }

    /// Sets the config on a topic that was created for a queue, unless it is set.
    pub(super) fn protect(&mut self, topic: TopicId) {
        let Some(topic) = self.topics.get_mut(&topic) else { return };
        if self.feature_level >= FeatureLevel::PROTECTION
            && topic.configs.queue_protection().is_none()
        {
            let change = [(QUEUE_PROTECTION, Some("true"))].into_iter();
            topic.configs.change(Catalog::Kafka, change).expect("the config is valid");
        }
    }

    /// Extends a topic's protection to all its queues, because a user who may alter the topic's
    /// configs has asked for that.
    pub(in crate::metadata) fn protect_guests(&mut self, topic: TopicId) {
        self.set_guests(topic, |_| false);
    }

    /// Gives the config to the topics that were created for a queue below the feature level
    /// `protection`. Their other queues stay unprotected.
    pub(in crate::metadata) fn migrate_protection(&mut self, changes: &mut Vec<Change>) {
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
