//! What happens to a queue's own topic once something else reads it.
//!
//! A topic that is created for a queue starts out *private*: it keeps finished records only briefly, and
//! is deleted with its queue. Both would cost another reader its records. So a topic becomes *shared* when
//! it gets such a reader, and stays shared. It then has the default retention, and outlives the queue.

use std::sync::Arc;

use tidelog_state::queue::Queue;
use tidelog_types::{FeatureLevel, TopicId};

use crate::config_overrides::Catalog;
use crate::queues::limits::QUEUE_TOPIC_RETENTION;
use crate::{Change, ConfigKey, ConfigOverrides, ConfigValue, Machine};

impl Machine {
    /// Whether deleting `queue` also deletes its topic.
    #[must_use]
    pub fn deletes_topic_with(&self, queue: &Queue) -> bool {
        is_sole_reader(queue)
            && self.queues.on_topic(queue.topic).all(|other| other.id == queue.id)
            && self.check_deletable(queue.topic).is_ok()
    }

    /// Whether a topic belongs to a queue, and [`ShareTopics`](crate::queues::QueueChange::ShareTopics) would
    /// share it.
    #[must_use]
    pub fn is_private_to_queue(&self, topic: TopicId) -> bool {
        self.feature_level >= FeatureLevel::SAFE_DEFAULTS
            && self.queues.on_topic(topic).any(|queue| is_sole_reader(queue))
            && self.refuse_restoring(topic).is_ok()
    }

    /// Shares a topic, if it is private.
    pub(super) fn share_topic(&mut self, topic: TopicId, changes: &mut Vec<Change>) {
        if !self.is_private_to_queue(topic) {
            return;
        }
        let owners = self.queues.on_topic(topic).filter(|queue| is_sole_reader(queue));
        let mut lifts_retention = false;
        for id in Vec::from_iter(owners.map(|queue| queue.id)) {
            let queue = self.queues_mut().queues.get_mut(&id).expect("the queue was just found");
            Arc::make_mut(queue).shares_topic = true;
            lifts_retention |= queue.has_safe_defaults;
        }
        // A mirror's copy gets its configs from its source.
        if lifts_retention && self.mirrors().copying(topic).is_none() {
            self.lift_retention(topic, changes);
        }
    }

    /// Removes the limits that the topic got from its queue, unless a user has changed them.
    fn lift_retention(&mut self, id: TopicId, changes: &mut Vec<Change>) {
        for (key, limit) in QUEUE_TOPIC_RETENTION {
            let is_default_shorter = own_limit(&self.configs, key).is_some_and(|max| max < limit);
            let Some(topic) = self.topics.get_mut(&id) else { return };
            if own_limit(&topic.configs, key) == Some(limit) && !is_default_shorter {
                let removal = [(key.name(), None)].into_iter();
                topic.configs.change(Catalog::Kafka, removal).expect("the config is known");
            }
        }
        changes.push(Change::TopicConfig(id));
    }
}

/// The value of a retention config, if `configs` sets it to a limit.
pub(super) fn own_limit(configs: &ConfigOverrides, key: ConfigKey) -> Option<i64> {
    match configs.find(key) {
        Some(ConfigValue::Number(limit @ 0..)) => Some(limit),
        _ => None,
    }
}

const fn is_sole_reader(queue: &Queue) -> bool {
    queue.owns_topic && !queue.shares_topic
}
