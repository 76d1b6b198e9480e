//! The topics by id, in a persistent map: a copy is free, and shares the topics that don't change.

use std::ops::Index;
use std::sync::Arc;

use imbl::OrdMap;
use tidelog_state::codec::ByKey;
use tidelog_types::TopicId;

use crate::differences::differing;
use crate::{Partition, Topic};

/// All topics, including those being deleted.
///
/// Invariant: `partitions` is the sum of their partition counts.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct TopicTable {
    by_id: OrdMap<TopicId, Arc<Topic>>,
    partitions: usize,
}

stored! {
    struct TopicTable { by_id as ByKey } derived { partitions } check |table| {
        table.partitions = table.values().map(|topic| topic.partitions.len()).sum();
        true
    };
}

impl TopicTable {
    pub(crate) fn len(&self) -> usize {
        self.by_id.len()
    }

    pub(crate) const fn partitions(&self) -> usize {
        self.partitions
    }

    pub(crate) fn get(&self, id: &TopicId) -> Option<&Topic> {
        self.by_id.get(id).map(Arc::as_ref)
    }

    /// Only [`Self::add_partitions`] may change the number of partitions.
    pub(crate) fn get_mut(&mut self, id: &TopicId) -> Option<&mut Topic> {
        self.by_id.get_mut(id).map(Arc::make_mut)
    }

    pub(crate) fn values(&self) -> impl ExactSizeIterator<Item = &Topic> {
        self.by_id.values().map(Arc::as_ref)
    }

    pub(crate) fn ids_where(&self, is_wanted: impl Fn(&Topic) -> bool) -> Vec<TopicId> {
        self.values().filter(|topic| is_wanted(topic)).map(|topic| topic.id).collect()
    }

    pub(crate) fn insert(&mut self, topic: Topic) {
        self.partitions += topic.partitions.len();
        let replaced = self.by_id.insert(topic.id, Arc::new(topic));
        assert!(replaced.is_none(), "a new topic has an unused id");
    }

    pub(crate) fn add_partitions(&mut self, id: TopicId, new: Vec<Partition>) {
        self.partitions += new.len();
        self.get_mut(&id).expect("the topic exists").partitions.extend(new);
    }

    pub(crate) fn remove(&mut self, id: &TopicId) {
        self.partitions -= self.by_id.remove(id).map_or(0, |topic| topic.partitions.len());
    }

    pub(crate) fn changed_since<'a>(
        &'a self,
        before: &'a Self,
    ) -> impl Iterator<Item = TopicId> + 'a {
        differing(&before.by_id, &self.by_id).map(|topic| topic.id)
    }
}

impl Index<&TopicId> for TopicTable {
    type Output = Topic;

    fn index(&self, id: &TopicId) -> &Topic {
        self.get(id).expect("the topic exists")
    }
}
