//! Tells a coordinator's leader which groups need attention. An abandoned group needs none until it
//! changes, or one of its topics does.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use tidelog_metadata::{Machine, Topic, TopicState};
use tidelog_raft::GroupChange;
use tidelog_state::group::Group;
use tidelog_types::{GroupName, TopicId, TopicName, Tree};

use crate::coordinator::resolve::compile;

/// An index of one coordinator's groups.
#[derive(Debug, Default)]
pub(super) struct Roster {
    /// The groups with running timeouts: those with members, and vacant ones.
    pub(super) timed: BTreeSet<GroupName>,
    /// The groups whose subscriptions and offsets must be matched against the topics.
    pub(super) unresolved: BTreeSet<GroupName>,
    /// The topics in which each group has offsets, and the reverse.
    topics_of: BTreeMap<GroupName, Vec<TopicId>>,
    groups_of: BTreeMap<TopicId, BTreeSet<GroupName>>,
    /// The metadata that the other groups agree with.
    metadata: Option<Arc<Machine>>,
}

impl Roster {
    /// Records a group's new state, which is `None` after its deletion.
    pub(super) fn observe(&mut self, name: &GroupName, group: Option<&Group>, change: GroupChange) {
        if group.is_some_and(|group| group.member_count() > 0 || group.is_vacant()) {
            self.timed.insert(name.clone());
        } else {
            self.timed.remove(name);
        }
        let mut topics = Vec::from_iter(
            group.into_iter().flat_map(Group::offsets).map(|((topic, _), _)| *topic),
        );
        topics.dedup();
        if self.set_topics(name, &topics) || change == GroupChange::Members {
            self.unresolved.insert(name.clone());
        }
    }

    /// Returns whether the topics have changed.
    fn set_topics(&mut self, name: &GroupName, topics: &[TopicId]) -> bool {
        if self.topics_of.get(name).map_or(&[][..], Vec::as_slice) == topics {
            return false;
        }
        for topic in self.topics_of.remove(name).unwrap_or_default() {
            let groups = self.groups_of.get_mut(&topic).expect("both indexes have the same pairs");
            groups.remove(name);
            if groups.is_empty() {
                self.groups_of.remove(&topic);
            }
        }
        for topic in topics {
            self.groups_of.entry(*topic).or_default().insert(name.clone());
            self.topics_of.entry(name.clone()).or_default().push(*topic);
        }
        true
    }

    /// Whether the last call of [`Self::follow`] had this version of the metadata.
    pub(super) fn has_followed(&self, machine: &Arc<Machine>) -> bool {
        self.metadata.as_ref().is_some_and(|known| Arc::ptr_eq(known, machine))
    }

    /// Marks the groups as unresolved whose topics were created, deleted or given more partitions, or can
    /// no longer be restored.
    pub(super) fn follow(
        &mut self,
        machine: &Arc<Machine>,
        find: impl Fn(&GroupName) -> Option<Arc<Group>>,
    ) {
        // Before the first call, no group has been resolved.
        let Some(before) = self.metadata.replace(Arc::clone(machine)) else { return };
        if !Arc::ptr_eq(before.tiering(), machine.tiering()) {
            let restorable = BTreeSet::from_items(machine.tiering().restorable());
            for id in before.tiering().restorable().filter(|id| !restorable.contains(id)) {
                self.unresolved.extend(self.groups_of.get(&id).into_iter().flatten().cloned());
            }
        }
        let mut names = Vec::new();
        for id in machine.changed_topics(&before) {
            let (old, new) = (before.topic(id), machine.topic(id));
            if live_partitions(old) != live_partitions(new) {
                names.extend(new.or(old).map(|topic| &topic.name));
                self.unresolved.extend(self.groups_of.get(&id).into_iter().flatten().cloned());
            }
        }
        if !names.is_empty() {
            let is_affected = |name: &&GroupName| {
                find(name).is_some_and(|group| subscribes_to_any(&group, &names))
            };
            self.unresolved.extend(self.timed.iter().filter(is_affected).cloned());
        }
    }
}

fn live_partitions(topic: Option<&Topic>) -> usize {
    topic.filter(|topic| topic.state == TopicState::Live).map_or(0, |topic| topic.partitions.len())
}

fn subscribes_to_any(group: &Group, topics: &[&TopicName]) -> bool {
    let mut patterns = group.patterns().into_iter().filter_map(|pattern| compile(pattern).ok());
    group.named_topics().into_iter().any(|named| topics.contains(&named))
        || patterns.any(|pattern| topics.iter().any(|topic| pattern.is_match(topic.as_str())))
}
