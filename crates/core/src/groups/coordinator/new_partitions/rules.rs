//! Decides which partitions are new to a group. No I/O.

use std::collections::BTreeMap;
use std::ops::Range;

use tidelog_metadata::Machine;
use tidelog_state::group::{AssignedTopics, Command, Group, OFFSETS_MAX, OffsetChange, Topics};
use tidelog_types::{GroupName, Offset, PartitionId, RaftGroupId, Timestamp, TopicId, TopicName};

use super::first_records::FirstRecord;
use crate::groups::COPIED;

/// A partition that may have been created while no member subscribed to its topic.
#[derive(Clone, Debug)]
pub(crate) struct Candidate {
    start: OffsetChange,
    /// A time at which the group is known to have been consuming already. The partition counts as
    /// new only if its first record was appended after this time. `None` if the partition is
    /// already known to be new.
    group_began_by: Option<Timestamp>,
}

impl Candidate {
    /// The name of the partition's topic.
    pub(crate) fn topic(&self) -> &TopicName {
        &self.start.name
    }

    /// The partition's Raft group.
    pub(crate) fn raft_group(&self) -> RaftGroupId {
        RaftGroupId::new(self.start.topic, self.start.partition)
    }

    /// The start offset to store, given the partition's first record. Returns `None` if the
    /// partition is not new, so that the member's own start policy (earliest, latest or a time)
    /// applies.
    pub(super) fn start(self, first: FirstRecord) -> Option<OffsetChange> {
        let offset = match first {
            FirstRecord::At(_, appended) if Some(appended) <= self.group_began_by => return None,
            FirstRecord::At(offset, _) | FirstRecord::Empty(offset) => offset,
            // The partition's leader did not respond, but that must not keep members from joining.
            // Start at offset 0: reading too much, or an out-of-range error, is better than
            // skipping records silently.
            FirstRecord::Unknown => Offset::ZERO,
        };
        Some(OffsetChange { offset, ..self.start })
    }
}

/// Returns a start offset for each partition that is in `current` but not yet in the group's state.
/// `current` must hold the topics that the group's own subscriptions match now.
pub(crate) fn added_while_subscribed(group: &Group, current: &Topics) -> Vec<OffsetChange> {
    let starts = current.known.iter().flat_map(|(name, (id, count))| {
        starts_at_zero(*id, name, listed_partitions(group, *id, name)..*count)
    });
    still_needed(group, starts)
}

/// The partitions that may have been added while the coordinator was not assigning them: those
/// beyond a classic group's last assignment, and in any other topic that has committed offsets but no
/// subscriber, those numbered above the highest committed partition.
pub(crate) fn added_to_committed_topics(machine: &Machine, group: &Group) -> Vec<Candidate> {
    let assigned = group.classic().map(|_| group.assigned_topics());
    let mut candidates =
        assigned.map(|assigned| added_since(assigned, machine, group)).unwrap_or_default();
    for (id, (highest, oldest_commit)) in commits_by_topic(group) {
        let Some(topic) = machine.topic(id) else { continue };
        let is_live = machine.topic_by_name(topic.name.as_str()).is_some_and(|live| live.id == id);
        let is_recorded = assigned.is_some_and(|assigned| assigned.contains_key(&topic.name));
        if is_live && !is_recorded && listed_partitions(group, id, &topic.name) == 0 {
            let added = highest.0.saturating_add(1)..topic.partitions.len() as u32;
            let candidate = |start| Candidate { start, group_began_by: oldest_commit };
            candidates.extend(starts_at_zero(id, &topic.name, added).map(candidate));
        }
    }
    candidates
}

/// The partitions that did not exist at a classic group's last assignment, and have no offset yet.
fn added_since(assigned: &AssignedTopics, machine: &Machine, group: &Group) -> Vec<Candidate> {
    let topics = assigned.iter().filter_map(|(name, seen)| {
        let topic = machine.topic_by_name(name.as_str())?;
        let first_new = seen.filter(|(id, _)| *id == topic.id).map_or(0, |(_, count)| count);
        Some(starts_at_zero(topic.id, name, first_new..topic.partitions.len() as u32))
    });
    let starts = still_needed(group, topics.flatten()).into_iter();
    starts.map(|start| Candidate { start, group_began_by: None }).collect()
}

/// The partitions of each topic that matches a joining member's pattern and was created after the
/// group's last commit.
///
/// Topics that the member subscribes to by name are left out. If such a topic has no committed
/// offsets, the subscription is usually new, so the member's own start policy (earliest, latest or
/// a time) applies.
pub(crate) fn matched_since_last_commit(
    machine: &Machine,
    group: &Group,
    joining: &Topics,
) -> Vec<Candidate> {
    let Some(last_commit) = group.offsets().map(|(_, committed)| committed.time).max() else {
        return Vec::new();
    };
    let matched = joining.matched.values().flatten();
    matched
        .filter_map(|name| machine.topic_by_name(name.as_str()))
        .filter(|topic| topic.created > last_commit && group.topic_name(topic.id).is_none())
        .flat_map(|topic| starts_at_zero(topic.id, &topic.name, 0..topic.partitions.len() as u32))
        .map(|start| Candidate { start, group_began_by: None })
        .collect()
}

/// Filters the start offsets in `starts` to those whose partitions still have no committed offset
/// and are not assigned yet. Returns no more than fit within the group's limit on committed
/// offsets.
pub(super) fn still_needed(
    group: &Group,
    starts: impl Iterator<Item = OffsetChange>,
) -> Vec<OffsetChange> {
    let is_needed = |start: &OffsetChange| {
        group.committed(start.topic, start.partition).is_none()
            && start.partition.0 >= listed_partitions(group, start.topic, &start.name)
    };
    starts.filter(is_needed).take(OFFSETS_MAX.saturating_sub(group.offsets().len())).collect()
}

/// The command that stores `offsets`.
pub(super) fn command(name: &GroupName, group: &Group, offsets: Vec<OffsetChange>) -> Command {
    // Running classic members rule out both a commit from outside and a reset.
    if group.classic().is_some_and(|classic| classic.members().len() > 0) {
        return Command::Restore { group: name.clone(), offsets };
    }
    if group.members().len() == 0 {
        return Command::Commit { group: name.clone(), committer: None, offsets };
    }
    // In a group with members, only members may commit, so use an offset reset (a seek) instead.
    // The coordinator applies each seek token only once. Derive the token from the group epoch and
    // the partitions, so that two tasks which store the same offsets send the same token.
    let mix = |token: u128, value: u128| (token ^ value).wrapping_mul(FNV_PRIME);
    let values = offsets.iter().flat_map(|start| [start.topic.0, start.partition.0.into()]);
    let token = values.fold(group.epoch().into(), mix);
    Command::Seek { group: name.clone(), token, offsets }
}

/// The multiplier of the 128-bit FNV hash.
const FNV_PRIME: u128 = (1 << 88) + 0x13b;

/// The topic's partition count as recorded in the group's state, or 0 if no member subscribes to
/// the topic.
fn listed_partitions(group: &Group, topic: TopicId, name: &TopicName) -> u32 {
    let listed = group.topics().known.get(name).filter(|(id, _)| *id == topic);
    listed.map_or(0, |(_, count)| *count)
}

/// The highest committed partition and the oldest commit time of each topic. That time is unknown if
/// an offset comes from another cluster.
fn commits_by_topic(group: &Group) -> BTreeMap<TopicId, (PartitionId, Option<Timestamp>)> {
    let mut topics = BTreeMap::new();
    for ((topic, partition), committed) in group.offsets() {
        let time = (committed.leader_epoch != COPIED).then_some(committed.time);
        let (highest, oldest) = topics.entry(*topic).or_insert((*partition, time));
        *highest = (*highest).max(*partition);
        *oldest = (*oldest).min(time);
    }
    topics
}

fn starts_at_zero(
    topic: TopicId,
    name: &TopicName,
    partitions: Range<u32>,
) -> impl Iterator<Item = OffsetChange> {
    partitions.map(move |partition| OffsetChange {
        topic,
        name: name.clone(),
        partition: PartitionId(partition),
        offset: Offset::ZERO,
        leader_epoch: None,
        metadata: String::new(),
    })
}

#[cfg(test)]
mod tests {
    use tidelog_state::group::{self, Committer, Join, Subscription, TIMEOUT_MIN};
    use tidelog_types::{LogIndex, LogPosition, MemberId, Term};

    use super::*;

    /// A coordinator with one group, whose only member subscribes to `orders`.
    struct Coordinator(group::Machine);

    impl Coordinator {
        fn joined(topics: Topics) -> Self {
            let join = Join {
                member: member(),
                instance: None,
                client_id: String::new(),
                subscription: Subscription { topics: [orders()].into(), pattern: None },
                session_timeout: TIMEOUT_MIN,
                rebalance_timeout: TIMEOUT_MIN,
            };
            let mut coordinator = Self(group::Machine::new());
            coordinator.apply(&Command::Join { group: name(), join, topics });
            coordinator
        }

        fn apply(&mut self, command: &Command) {
            let index = self.0.applied().map_or(LogIndex(0), |applied| applied.index.next());
            let position = LogPosition { term: Term(1), index };
            self.0.apply(position, command, Timestamp(0)).reply.unwrap();
        }

        fn group(&self) -> &Group {
            self.0.group("billing").unwrap()
        }

        fn added(&self, current: &Topics) -> Vec<u32> {
            let starts = added_while_subscribed(self.group(), current);
            starts.iter().map(|start| start.partition.0).collect()
        }
    }

    fn name() -> GroupName {
        "billing".parse().unwrap()
    }

    fn member() -> MemberId {
        "member".parse().unwrap()
    }

    fn orders() -> TopicName {
        "orders".parse().unwrap()
    }

    fn topics(id: u128, partitions: u32) -> Topics {
        Topics { known: [(orders(), (TopicId(id), partitions))].into(), ..Topics::default() }
    }

    #[test]
    fn added_partitions_and_created_topics_are_new() {
        let coordinator = Coordinator::joined(topics(300, 2));
        assert_eq!(coordinator.added(&topics(300, 2)), [] as [u32; 0]);
        assert_eq!(coordinator.added(&topics(300, 4)), [2, 3]);
        assert_eq!(coordinator.added(&topics(301, 2)), [0, 1], "the topic was re-created");
        assert_eq!(Coordinator::joined(Topics::default()).added(&topics(300, 1)), [0]);
    }

    #[test]
    fn a_late_copy_of_the_command_does_not_rewind_the_group() {
        let mut coordinator = Coordinator::joined(topics(300, 1));
        let starts = added_while_subscribed(coordinator.group(), &topics(300, 2));
        let [first, late] = [(); 2].map(|()| command(&name(), coordinator.group(), starts.clone()));
        coordinator.apply(&first);
        assert_eq!(coordinator.added(&topics(300, 2)), [] as [u32; 0]);

        coordinator.apply(&Command::Resolve { group: name(), topics: topics(300, 2) });
        let epoch = coordinator.group().member("member").unwrap().epoch;
        let committer = Some(Committer { member: member(), epoch });
        let offsets = vec![OffsetChange { offset: Offset(7), ..starts[0].clone() }];
        coordinator.apply(&Command::Commit { group: name(), committer, offsets });
        coordinator.apply(&late);
        let committed = coordinator.group().committed(TopicId(300), PartitionId(1));
        assert_eq!(committed.unwrap().offset, Offset(7));
    }

    #[test]
    fn a_candidate_is_new_unless_it_holds_a_record_older_than_the_group() {
        let start = |group_began_by: Option<i64>, first| {
            let start = starts_at_zero(TopicId(300), &orders(), 1..2).next().unwrap();
            let candidate = Candidate { start, group_began_by: group_began_by.map(Timestamp) };
            candidate.start(first).map(|start| start.offset.0)
        };
        assert_eq!(start(Some(100), FirstRecord::At(Offset(5), Timestamp(100))), None);
        assert_eq!(start(Some(100), FirstRecord::At(Offset(5), Timestamp(101))), Some(5));
        assert_eq!(start(None, FirstRecord::At(Offset(5), Timestamp(1))), Some(5));
        assert_eq!(start(Some(100), FirstRecord::Empty(Offset(9))), Some(9));
        assert_eq!(start(Some(100), FirstRecord::Unknown), Some(0));
    }
}
