//! The sticky assignor, which balances the number of partitions per member.
//!
//! 1. Each member keeps the partitions that it owns, if it still subscribes to their topics.
//! 2. Each unowned partition goes to the subscriber with the fewest partitions. Topics with the
//!    fewest subscribers go first, because they leave the least choice.
//! 3. Partitions move from the most loaded member to the least loaded one, until no partition can
//!    go to a member that has at least two fewer partitions than its owner.
//!
//! Step 3 leaves a balanced assignment unchanged. If all subscriptions are identical, it only takes
//! partitions from members that have more than their even share, and takes no more than the excess.
//! It also spreads each topic across the members: a move takes a partition of the topic in which
//! the old owner's partition count exceeds the new owner's by the most.
//!
//! Members with identical subscriptions form a *class* and are handled together. The running time
//! grows with the number of classes, not with the number of members times the number of topics.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap};

use tidelog_types::{CollectTree, MemberId, PartitionId, TopicId, Tree};

use super::Partition;

/// The maximum number of a member's topics to compare when choosing which partition to move.
const TOPICS_COMPARED: usize = 32;

/// The maximum number of equally loaded members to compare when assigning an unowned partition.
const MEMBERS_COMPARED: usize = 64;

/// Computes the target owner of every partition that has a subscriber.
///
/// `members` gives each member's subscribed topics, `partitions` each topic's partition count, and
/// `held` the current owners. A partition counts as unowned if its owner is not in `members` or no
/// longer subscribes to the topic.
#[must_use]
pub fn assign(
    members: &BTreeMap<MemberId, BTreeSet<TopicId>>,
    partitions: &BTreeMap<TopicId, u32>,
    held: &BTreeMap<Partition, MemberId>,
) -> BTreeMap<Partition, MemberId> {
    let mut assignment = Assignment::new(members, partitions);
    let free = assignment.keep(members, partitions, held);
    assignment.assign_unowned(free);
    assignment.balance();
    assignment.finish(members)
}

/// An assignment being computed. Topics, members and classes are referred to by their index in
/// these vectors. Topics and members are sorted by id.
struct Assignment {
    topics: Vec<Topic>,
    classes: Vec<Class>,
    members: Vec<Load>,
}

struct Topic {
    id: TopicId,
    /// The classes (sets of members with identical subscriptions) that subscribe to this topic.
    classes: Vec<usize>,
    subscribers: usize,
}

/// A set of members with identical subscriptions.
struct Class {
    topics: BTreeSet<usize>,
    /// (partition count, member) for each member, least loaded first.
    by_load: BTreeSet<(usize, usize)>,
}

/// The partitions assigned to one member.
#[derive(Default)]
struct Load {
    class: usize,
    total: usize,
    partitions: BTreeMap<usize, Vec<u32>>,
    /// For each topic in which the member has partitions, the pair (number of those partitions,
    /// topic). The topic with the fewest comes first.
    by_count: BTreeSet<(usize, usize)>,
}

impl Load {
    fn count(&self, topic: usize) -> usize {
        self.partitions.get(&topic).map_or(0, Vec::len)
    }
}

impl Assignment {
    fn new(
        members: &BTreeMap<MemberId, BTreeSet<TopicId>>,
        partitions: &BTreeMap<TopicId, u32>,
    ) -> Self {
        let new_topic = |id: &TopicId| Topic { id: *id, classes: Vec::new(), subscribers: 0 };
        let mut topics: Vec<Topic> = partitions.keys().map(new_topic).collect();
        let mut classes: Vec<Class> = Vec::new();
        let mut numbers: BTreeMap<&BTreeSet<TopicId>, usize> = BTreeMap::new();
        let mut loads = Vec::with_capacity(members.len());
        for subscribed in members.values() {
            let class = *numbers.entry(subscribed).or_insert_with(|| {
                let number = |id| topics.binary_search_by_key(id, |topic| topic.id).ok();
                let subscribed: BTreeSet<usize> =
                    subscribed.iter().filter_map(number).collect_tree();
                subscribed.iter().for_each(|topic| topics[*topic].classes.push(classes.len()));
                classes.push(Class { topics: subscribed, by_load: BTreeSet::new() });
                classes.len() - 1
            });
            classes[class].by_load.insert((0, loads.len()));
            loads.push(Load { class, ..Load::default() });
        }
        for topic in &mut topics {
            topic.subscribers =
                topic.classes.iter().map(|class| classes[*class].by_load.len()).sum();
        }
        Self { topics, classes, members: loads }
    }

    /// Step 1 of the assignment: leaves partitions with their current owners where possible.
    /// Returns the remaining partitions of subscribed topics, which still need an owner.
    fn keep(
        &mut self,
        members: &BTreeMap<MemberId, BTreeSet<TopicId>>,
        partitions: &BTreeMap<TopicId, u32>,
        held: &BTreeMap<Partition, MemberId>,
    ) -> Vec<(usize, u32)> {
        let numbers: BTreeMap<&MemberId, usize> = members.keys().zip(0..).collect_tree();
        let mut free = Vec::new();
        for (topic, count) in partitions.values().enumerate() {
            if self.topics[topic].subscribers == 0 {
                continue;
            }
            for partition in 0..*count {
                let owner = held.get(&(self.topics[topic].id, PartitionId(partition)));
                match owner.and_then(|owner| numbers.get(owner)) {
                    Some(owner) if self.subscribes(*owner, topic) => {
                        self.give(*owner, topic, partition);
                    }
                    _ => free.push((topic, partition)),
                }
            }
        }
        free
    }

    /// Step 2: gives each unowned partition to its least loaded subscriber.
    fn assign_unowned(&mut self, mut free: Vec<(usize, u32)>) {
        free.sort_by_key(|(topic, partition)| {
            (self.topics[*topic].subscribers, *topic, *partition)
        });
        for (topic, partition) in free {
            let classes = self.topics[topic].classes.iter().map(|class| &self.classes[*class]);
            let least = classes.clone().filter_map(Class::load_min).min();
            let with_least = classes.flat_map(|class| {
                let ascending = class.by_load.iter();
                ascending.take_while(|(load, _)| Some(*load) == least).map(|(_, member)| *member)
            });
            let taker = with_least
                .take(MEMBERS_COMPARED)
                .min_by_key(|member| (self.members[*member].count(topic), *member));
            self.give(taker.expect("free partitions have a subscriber"), topic, partition);
        }
    }

    /// Step 3: moves partitions until no partition can go to a member that has at least two fewer
    /// partitions than its owner. This terminates because each move lowers the sum of the squares
    /// of the members' partition counts.
    fn balance(&mut self) {
        let mut moved = true;
        while moved {
            moved = false;
            let mut givers: BTreeSet<(usize, usize)> =
                self.members.iter().enumerate().map(|(n, member)| (member.total, n)).collect_tree();
            while let Some((load, giver)) = givers.pop_last() {
                if givers.first().is_none_or(|(least, _)| *least + 2 > load) {
                    break;
                }
                let Some((taker, topic)) = self.find_move(giver) else { continue };
                let partition = self.take(giver, topic);
                givers.remove(&(self.members[taker].total, taker));
                self.give(taker, topic, partition);
                givers.insert((self.members[taker].total, taker));
                givers.insert((self.members[giver].total, giver));
                moved = true;
            }
        }
    }

    /// Finds a member that can take a partition from `giver`, and returns it with the partition's
    /// topic. The member must subscribe to that topic and have at least two fewer partitions than
    /// `giver`. The least loaded such member is chosen.
    fn find_move(&self, giver: usize) -> Option<(usize, usize)> {
        let limit = self.members[giver].total.checked_sub(2)?;
        let takers = self.classes.iter().enumerate().filter_map(|(number, class)| {
            let (load, member) = *class.by_load.first()?;
            (load <= limit).then_some((load, member, number))
        });
        // The least loaded candidate can almost always take a partition, so popping from a heap is
        // cheaper than sorting all candidates.
        let mut takers: BinaryHeap<_> = takers.map(Reverse).collect();
        while let Some(Reverse((_, taker, class))) = takers.pop() {
            if let Some(topic) = self.find_topic(giver, taker, class) {
                return Some((taker, topic));
            }
        }
        None
    }

    /// Picks the topic of the partition to move from `giver` to `taker`. Among the topics that
    /// `taker` subscribes to, it is the one in which `giver`'s partition count exceeds `taker`'s by
    /// the most.
    fn find_topic(&self, giver: usize, taker: usize, class: usize) -> Option<usize> {
        let descending = self.members[giver].by_count.iter().rev();
        let fitting = descending.filter(|(_, topic)| self.classes[class].topics.contains(topic));
        let surplus = |topic| {
            let count = |member: usize| self.members[member].count(topic) as isize;
            count(giver) - count(taker)
        };
        fitting
            .take(TOPICS_COMPARED)
            .map(|(_, topic)| *topic)
            .max_by_key(|topic| (surplus(*topic), Reverse(*topic)))
    }

    fn subscribes(&self, member: usize, topic: usize) -> bool {
        self.classes[self.members[member].class].topics.contains(&topic)
    }

    fn give(&mut self, member: usize, topic: usize, partition: u32) {
        let load = &mut self.members[member];
        let by_load = &mut self.classes[load.class].by_load;
        by_load.remove(&(load.total, member));
        load.total += 1;
        by_load.insert((load.total, member));

        let partitions = load.partitions.entry(topic).or_default();
        load.by_count.remove(&(partitions.len(), topic));
        partitions.push(partition);
        load.by_count.insert((partitions.len(), topic));
    }

    fn take(&mut self, member: usize, topic: usize) -> u32 {
        let load = &mut self.members[member];
        let by_load = &mut self.classes[load.class].by_load;
        by_load.remove(&(load.total, member));
        load.total -= 1;
        by_load.insert((load.total, member));

        let partitions = load.partitions.get_mut(&topic).expect("the member has this topic");
        load.by_count.remove(&(partitions.len(), topic));
        let partition = partitions.pop().expect("the member has this topic");
        if !partitions.is_empty() {
            load.by_count.insert((partitions.len(), topic));
        }
        partition
    }

    fn finish(
        self,
        members: &BTreeMap<MemberId, BTreeSet<TopicId>>,
    ) -> BTreeMap<Partition, MemberId> {
        let mut pairs = Vec::new();
        for (id, load) in members.keys().zip(&self.members) {
            for (topic, partitions) in &load.partitions {
                let topic = self.topics[*topic].id;
                let partitions = partitions.iter();
                pairs.extend(partitions.map(|number| ((topic, PartitionId(*number)), id.clone())));
            }
        }
        let count = pairs.len();
        let assignment = BTreeMap::from_items(pairs);
        assert_eq!(assignment.len(), count, "no partition is assigned twice");
        assignment
    }
}

impl Class {
    fn load_min(&self) -> Option<usize> {
        self.by_load.first().map(|(load, _)| *load)
    }
}
