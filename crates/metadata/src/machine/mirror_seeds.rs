//! A *seed* is a diverged topic whose first records match the source's. A log cannot be truncated, so the
//! operator deletes the topic. Its replicas stay until the new copy has read those records from them.

use tidelog_types::{BrokerId, TopicId};

use crate::mirrors::Section;
use crate::{Machine, Topic, TopicState};

impl Machine {
    /// Whether an unfinished mirror may still read from this topic.
    #[must_use]
    pub fn is_seed(&self, topic: TopicId) -> bool {
        let mut unfinished = self.mirrors.all().iter().filter(|(_, mirror)| !mirror.is_finished);
        unfinished.any(|(name, _)| self.ledger(name).has(Section::Seeds, &topic.to_string()))
    }

    /// The deleted topic from which a mirror's new copy with the name `topic` can start.
    #[must_use]
    pub fn seed(&self, mirror: &str, topic: &str) -> Option<&Topic> {
        let ledger = self.ledger(mirror);
        let seeds =
            ledger.section(Section::Seeds).filter_map(|(id, _)| self.topic(id.parse().ok()?));
        seeds
            .filter(|seed| seed.state == TopicState::Deleting && seed.name.as_str() == topic)
            .max_by_key(|seed| seed.created)
    }

    /// Moves the partitions of a topic that was just created to the brokers of its seed.
    pub(super) fn place_beside_seed(
        &mut self,
        mirror: &str,
        id: TopicId,
        unreachable: &[BrokerId],
    ) {
        let new = &self.topics[&id];
        let Some(seed) = self.seed(mirror, new.name.as_str()) else { return };
        let is_suitable = |id: &BrokerId| {
            !unreachable.contains(id) && self.eligible_brokers().any(|broker| broker.id == *id)
        };
        let placed =
            Vec::from_iter(new.partitions.iter().zip(&seed.partitions).map(|(new, old)| {
                let fits = new.replicas.len() == old.replicas.len()
                    && old.replicas.iter().all(is_suitable);
                if fits {
                    self.new_partition(old.replicas.clone(), unreachable)
                } else {
                    new.clone()
                }
            }));
        let partitions = &mut self.topics.get_mut(&id).expect("it was just created").partitions;
        partitions[..placed.len()].clone_from_slice(&placed);
    }
}
