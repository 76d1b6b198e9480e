//! A consumer group.

use std::collections::{BTreeMap, BTreeSet};

use tidelog_types::{
    CollectTree, MemberId, PartitionId, ProducerId, Timestamp, TopicId, TopicName,
};

use super::kafka::Protocol;
use super::staged::Staged;
use super::{AssignedTopics, Committed, Idle, MEMBERS_MAX, Member, Partition, Phase, Topics};

/// The state of a consumer group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum State {
    /// The group has no members.
    Empty,
    /// A rebalance is in progress: some member has yet to release a revoked partition.
    Reconciling,
    /// Every member owns exactly the partitions assigned to it.
    Stable,
}

/// A consumer group.
///
/// Invariants:
/// - A partition has at most one owner. Each new owner gets the partition in a higher group epoch
///   than any in which an earlier owner held it.
/// - `revocations` lists exactly the partitions that their owners have been asked to release. Every
///   other owned partition belongs to the member that the assignor chose for it.
/// - Every partition with a subscriber has an owner.
/// - `topics` contains only topics that a member subscribes to, by name or by pattern.
/// - `names` lists exactly the topics that are in `topics`, have an owned partition or have a
///   committed offset.
/// - An instance id belongs to at most one member.
/// - `idle` is set only while the group has neither members nor staged offsets.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Group {
    pub(super) epoch: u32,
    pub(super) members: BTreeMap<MemberId, Member>,
    pub(super) topics: Topics,
    pub(super) names: BTreeMap<TopicId, TopicName>,
    pub(super) revocations: BTreeMap<Partition, Revocation>,
    pub(super) offsets: BTreeMap<Partition, Committed>,
    pub(super) seek: Option<LastSeek>,
    pub(super) protocol: Protocol,
    /// The offsets of open transactions.
    pub(super) staged: BTreeMap<ProducerId, Staged>,
    pub(super) idle: Option<Idle>,
    /// Outlives the classic members, so that a stopped group recognizes added partitions too.
    pub(super) assigned_topics: AssignedTopics,
}

inventory!(Group {
    GroupOffsets: names;
    GroupMembers: epoch, members, topics, revocations, seek, protocol, idle, assigned_topics;
    Producers: staged;
} nested: offsets);

/// A partition that its owner has been asked to release.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Revocation {
    /// The next owner. `None` if no other member subscribes to the topic.
    pub(super) to: Option<MemberId>,
    /// When the partition was revoked.
    pub(super) since: Timestamp,
    /// Whether the partition's offset was reset (a seek) after the revocation began. The owner's
    /// commits for it are then rejected; see [`Group::is_fenced`].
    pub(super) fenced: bool,
}

/// The group's most recent seek (offset reset), kept so that a retry returns the same result.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct LastSeek {
    pub(super) token: u128,
    /// The offsets before the seek.
    pub(super) before: Vec<Option<Committed>>,
}

impl Group {
    /// The group epoch, which increases with every command that changes partition ownership.
    #[must_use]
    pub const fn epoch(&self) -> u32 {
        self.epoch
    }

    /// The state of the group.
    #[must_use]
    pub fn state(&self) -> State {
        let is_settled = self.classic().is_none_or(|classic| classic.phase() == Phase::Stable);
        match (self.member_count() == 0, is_settled && self.revocations.is_empty()) {
            (true, _) => State::Empty,
            (false, false) => State::Reconciling,
            (false, true) => State::Stable,
        }
    }

    /// The members whose partitions the coordinator assigns, sorted by id. See also
    /// [`Group::classic`].
    pub fn members(&self) -> impl ExactSizeIterator<Item = (&MemberId, &Member)> {
        self.members.iter()
    }

    /// Looks up a member by id.
    #[must_use]
    pub fn member(&self, id: &str) -> Option<&Member> {
        self.members.get(id)
    }

    /// The member that replaced the static member `id` by joining with the same instance id, if
    /// any.
    #[must_use]
    pub fn successor(&self, id: &str) -> Option<&MemberId> {
        let replaced = |member: &Member| member.replaced.iter().any(|other| other.as_str() == id);
        self.members.iter().find(|(_, member)| replaced(member)).map(|(id, _)| id)
    }

    /// The existing topics that the members subscribe to, by name or by pattern, as of the last
    /// command that updated this list.
    #[must_use]
    pub const fn topics(&self) -> &Topics {
        &self.topics
    }

    /// The topics as they were when classic members last assigned their partitions.
    #[must_use]
    pub const fn assigned_topics(&self) -> &AssignedTopics {
        &self.assigned_topics
    }

    /// Records the topics of a classic assignment. A topic that no member subscribes to at the
    /// moment stays while it has offsets, because its subscribers may only be restarting.
    pub(super) fn record_assignment(&mut self, topics: &AssignedTopics) {
        let names = &self.names;
        self.assigned_topics.retain(|_, seen| seen.is_some_and(|(id, _)| names.contains_key(&id)));
        self.assigned_topics.extend(topics.clone());
    }

    /// The topic patterns of all members.
    #[must_use]
    pub fn patterns(&self) -> BTreeSet<&str> {
        let subscriptions = self.members.values().map(|member| &member.subscription);
        subscriptions.filter_map(|subscription| subscription.pattern.as_deref()).collect_tree()
    }

    /// The topics that members subscribe to by name, whether or not they exist.
    #[must_use]
    pub fn named_topics(&self) -> BTreeSet<&TopicName> {
        self.members.values().flat_map(|member| &member.subscription.topics).collect_tree()
    }

    /// The name of a topic that has a subscriber, an owned partition or a committed offset.
    #[must_use]
    pub fn topic_name(&self, topic: TopicId) -> Option<&TopicName> {
        self.names.get(&topic)
    }

    /// The topics that have a subscriber, an owned partition or a committed offset.
    pub fn topic_ids(&self) -> impl Iterator<Item = TopicId> {
        let classic = self.assigned_topics.values().flatten().map(|(id, _)| *id);
        let has_members = self.classic().is_some_and(|classic| classic.members().len() > 0);
        let unnamed = classic.filter(move |id| has_members && !self.names.contains_key(id));
        self.names.keys().copied().chain(unnamed)
    }

    /// The committed offset of a partition.
    #[must_use]
    pub fn committed(&self, topic: TopicId, partition: PartitionId) -> Option<&Committed> {
        self.offsets.get(&(topic, partition))
    }

    /// All committed offsets, by topic and partition.
    pub fn offsets(&self) -> impl ExactSizeIterator<Item = (&(TopicId, PartitionId), &Committed)> {
        self.offsets.iter()
    }

    /// The member that will get a revoked partition once its owner releases it.
    #[must_use]
    pub fn next_owner(&self, topic: TopicId, partition: PartitionId) -> Option<&MemberId> {
        self.revocations.get(&(topic, partition))?.to.as_ref()
    }

    /// Whether a member subscribes to the topic, by name or by its pattern.
    #[must_use]
    pub fn subscribes(&self, topic: &TopicName) -> bool {
        self.members.values().any(|member| self.topics.subscribed(&member.subscription, topic))
    }

    /// Creates an empty group that starts at `epoch`.
    pub(super) fn at(epoch: u32) -> Self {
        Self { epoch, ..Self::default() }
    }

    /// Whether the group can be dropped: it has no members, no offsets and no state left by Kafka
    /// clients.
    pub(super) fn is_unused(&self) -> bool {
        self.is_vacant() && self.protocol == Protocol::Native
    }

    /// Whether the owner's commits for this partition must be rejected, because the partition's
    /// offset was reset while the partition was being revoked. The partition is no longer in the
    /// owner's assignment, so the owner cannot learn the new offset.
    pub(super) fn is_fenced(&self, topic: TopicId, partition: PartitionId) -> bool {
        self.revocations.get(&(topic, partition)).is_some_and(|revocation| revocation.fenced)
    }

    /// The member that currently owns each partition. Partitions without an owner are left out.
    pub(super) fn owners(&self) -> BTreeMap<Partition, MemberId> {
        let held = |(id, member): (&MemberId, &Member)| {
            let id = id.clone();
            member.holdings.keys().map(|key| (*key, id.clone())).collect::<Vec<_>>()
        };
        self.members.iter().flat_map(held).collect_tree()
    }

    /// The existing topics that each member subscribes to.
    pub(super) fn subscribed_topics(&self) -> BTreeMap<MemberId, BTreeSet<TopicId>> {
        let topics = |member: &Member| self.topics.ids(&member.subscription);
        self.members.iter().map(|(id, member)| (id.clone(), topics(member))).collect_tree()
    }

    /// Checks the invariants that commands rely on. Decoding a snapshot establishes them, and every
    /// command preserves them.
    pub(super) fn is_consistent(&self) -> bool {
        let owners = self.owners();
        let members = || self.members.values();
        let held = members().map(|member| member.holdings.len()).sum::<usize>();
        let instances: Vec<_> = members().filter_map(|member| member.instance.as_ref()).collect();
        let unique: BTreeSet<_> = instances.iter().collect_tree();
        let has_valid_successor =
            |(key, revocation): (&Partition, &Revocation)| match &revocation.to {
                Some(to) => self.members.contains_key(to) && owners.get(key) != Some(to),
                None => true,
            };
        let epochs_ascend = |member: &Member| {
            let granted = member.holdings.values().all(|holding| holding.granted <= member.epoch);
            granted && member.epoch <= self.epoch && member.revision > 0
        };
        self.members.len() <= MEMBERS_MAX
            && self.is_protocol_consistent()
            && (self.idle.is_none() || self.is_abandoned())
            && self.topics.check().is_ok()
            && held == owners.len()
            && unique.len() == instances.len()
            && members().all(epochs_ascend)
            && self.revocations.iter().all(has_valid_successor)
            && self.used_topics().iter().eq(self.names.keys())
    }
}
