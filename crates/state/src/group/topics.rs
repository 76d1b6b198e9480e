//! The existing topics that a group's members subscribe to, by name or by pattern.

use std::collections::{BTreeMap, BTreeSet};

use tidelog_types::{CollectTree, ErrorCode, TopicId, TopicName};

use super::{Rejection, Subscription};
use crate::{PARTITIONS_MAX, TOPICS_MAX};

/// The existing topics that a group's subscriptions select, by name or by pattern.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Topics {
    /// The id and partition count of each subscribed topic that exists.
    pub known: BTreeMap<TopicName, (TopicId, u32)>,
    /// The topics that each pattern matches.
    pub matched: BTreeMap<String, BTreeSet<TopicName>>,
}

/// The id and partition count that each subscribed topic had at a classic group's last assignment.
/// `None` if the topic did not exist then.
pub type AssignedTopics = BTreeMap<TopicName, Option<(TopicId, u32)>>;

impl Topics {
    /// Fails if this lists more topics or partitions than a cluster can have.
    pub(super) fn check(&self) -> Result<(), Rejection> {
        let partitions: u64 = self.known.values().map(|(_, count)| u64::from(*count)).sum();
        let counts = [
            ("topics", self.known.len() as u64, TOPICS_MAX),
            ("partitions", partitions, PARTITIONS_MAX),
        ];
        match counts.into_iter().find(|(_, count, max)| *count > *max as u64) {
            None => Ok(()),
            Some((what, count, max)) => {
                let message =
                    format!("the group subscribes to {count} {what}, but the limit is {max}");
                Err(Rejection::new(ErrorCode::InvalidRequest, message))
            }
        }
    }

    /// Merges in `newer`, the topics that a joining member's subscription resolved to.
    pub(super) fn merge(&mut self, mut newer: Self) {
        newer.keep_partitions(self);
        self.known.append(&mut newer.known);
        self.matched.append(&mut newer.matched);
    }

    /// Raises each topic's partition count to its count in `earlier`, if that is higher. Topics
    /// never lose partitions, so a lower count means that the broker that built the command had
    /// stale metadata.
    pub(super) fn keep_partitions(&mut self, earlier: &Self) {
        for (name, (id, partitions)) in &mut self.known {
            if let Some((_, had)) = earlier.known.get(name).filter(|(known, _)| known == id) {
                *partitions = (*partitions).max(*had);
            }
        }
    }

    /// Drops the topics and patterns that none of the subscriptions uses.
    pub(super) fn retain_subscribed<'a>(
        &mut self,
        subscriptions: impl Iterator<Item = &'a Subscription> + Clone,
    ) {
        let patterns: BTreeSet<_> = subscriptions
            .clone()
            .filter_map(|subscription| subscription.pattern.as_ref())
            .collect_tree();
        self.matched.retain(|pattern, _| patterns.contains(pattern));
        let named: BTreeSet<_> =
            subscriptions.flat_map(|subscription| &subscription.topics).collect_tree();
        let matched: BTreeSet<_> = self.matched.values().flatten().collect_tree();
        self.known.retain(|name, _| named.contains(name) || matched.contains(name));
    }

    /// Whether the subscription includes the topic, by name or by pattern.
    pub(super) fn subscribed(&self, subscription: &Subscription, topic: &TopicName) -> bool {
        let pattern = subscription.pattern.as_ref();
        let matched = pattern.and_then(|pattern| self.matched.get(pattern));
        subscription.topics.contains(topic) || matched.is_some_and(|names| names.contains(topic))
    }

    /// The ids of the existing topics that the subscription includes.
    pub(super) fn ids(&self, subscription: &Subscription) -> BTreeSet<TopicId> {
        let pattern = subscription.pattern.as_ref();
        let matched = pattern.and_then(|pattern| self.matched.get(pattern)).into_iter().flatten();
        let names = subscription.topics.iter().chain(matched);
        names.filter_map(|name| self.known.get(name)).map(|(id, _)| *id).collect_tree()
    }
}
