//! Classic consumers in a group whose partitions the coordinator assigns: a *mixed* group.
//!
//! Each classic consumer is an ordinary [`Member`], so the usual reconciliation keeps a partition
//! from having two owners. As in KIP-848, the classic requests stand in for its heartbeat:
//!
//! | Request | Meaning in a mixed group |
//! |---|---|
//! | JoinGroup | Updates the subscription, releases revoked partitions and fixes the assignment. |
//! | SyncGroup | Fetches that assignment. No member is the leader. |
//! | Heartbeat | Fails with `REBALANCE_IN_PROGRESS` if that assignment is out of date. |
//!
//! `migration.rs` turns a classic group into a mixed one, and back.

use std::collections::BTreeSet;

use tidelog_types::{
    CollectTree, ErrorCode, InstanceId, MemberId, PartitionId, Timestamp, TopicId, TopicName,
};

use super::classic::{GENERATION_MAX, fenced_instance, illegal_generation};
use super::consumer_protocol::{self, PROTOCOL_TYPE};
use super::rebalance::{check_compatible, inconsistent};
use super::{ClassicSettings, KafkaConsumer, unknown_member};
use crate::group::{
    Group, Join, Member, OffsetChange, Partition, Rejection, Subscription, TIMEOUT_MAX,
    TIMEOUT_MIN, Topics,
};

/// The state that a member of a mixed group has if it uses the classic protocol.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClassicConsumer {
    /// The settings of its latest join.
    pub settings: ClassicSettings,
    /// The generation of its latest join. Members join one at a time, so their generations differ.
    pub generation: u32,
    /// The partitions that SyncGroup returns in this generation.
    pub assigned: BTreeSet<(TopicId, PartitionId)>,
}

impl ClassicConsumer {
    /// Checks the generation that the member sent.
    ///
    /// # Errors
    /// `ILLEGAL_GENERATION` unless it is that of the member's latest join.
    pub fn check_generation(&self, generation: Option<u32>) -> Result<(), Rejection> {
        if generation == Some(self.generation) {
            return Ok(());
        }
        Err(illegal_generation(self.generation))
    }

    /// Checks the generation of a commit. A cooperative consumer also commits while its join is in
    /// flight, so an older generation is accepted for partitions that it has owned ever since.
    pub(super) fn check_commit(
        &self,
        member: &Member,
        generation: Option<u32>,
        offsets: &[OffsetChange],
    ) -> Result<(), Rejection> {
        let has_owned_since = |generation: u32, change: &OffsetChange| {
            member.holdings.get(&change.key()).is_some_and(|held| held.granted < generation)
        };
        match generation.filter(|generation| *generation < self.generation) {
            Some(older) if offsets.iter().all(|change| has_owned_since(older, change)) => Ok(()),
            _ => self.check_generation(generation),
        }
    }
}

impl ClassicSettings {
    /// The member's subscription, or `None` unless its metadata is that of a consumer.
    #[must_use]
    pub fn subscription(&self) -> Option<Subscription> {
        let names = consumer_protocol::read_subscription(&self.protocols.first()?.1)?;
        // As in Kafka, an invalid name is just a topic that does not exist.
        let topics = names.into_iter().filter_map(|name| TopicName::new(name).ok()).collect_tree();
        Some(Subscription { topics, pattern: None })
    }

    /// The partitions that the member still owned when it joined. An eager consumer has none.
    pub(super) fn owned(&self) -> Option<Vec<(&str, Vec<u32>)>> {
        consumer_protocol::read_owned(&self.protocols.first()?.1)
    }

    /// The same settings, for a member whose partitions the coordinator assigns.
    pub(super) fn to_join(&self, id: &MemberId) -> Option<Join> {
        Some(Join {
            member: id.clone(),
            instance: self.instance.clone(),
            client_id: self.client_id.clone(),
            subscription: self.subscription()?,
            session_timeout: self.session_timeout,
            rebalance_timeout: self.rebalance_timeout.clamp(TIMEOUT_MIN, TIMEOUT_MAX),
        })
    }
}

impl Group {
    /// The members of a mixed group that use the classic protocol, sorted by id.
    pub fn classic_consumers(&self) -> impl Iterator<Item = (&MemberId, &ClassicConsumer)> {
        let consumers = self.kafka_consumers().into_iter().flatten();
        consumers.filter_map(|(id, consumer)| Some((id, consumer.classic.as_ref()?)))
    }

    /// Looks up the classic member of a mixed group that sent a request.
    ///
    /// # Errors
    /// `FENCED_INSTANCE_ID` if another member has the instance id, or else `UNKNOWN_MEMBER_ID`.
    pub fn identify_classic_consumer(
        &self,
        id: &str,
        instance: Option<&InstanceId>,
    ) -> Result<&ClassicConsumer, Rejection> {
        let classic = self.kafka_consumer(id).and_then(|consumer| consumer.classic.as_ref());
        let matches = |classic: &&ClassicConsumer| {
            instance.is_none() || classic.settings.instance.as_ref() == instance
        };
        classic.filter(matches).ok_or_else(|| {
            let has_instance = |member: &Member| member.instance.as_ref() == instance;
            let is_taken = instance.is_some() && self.members.values().any(has_instance);
            if is_taken { fenced_instance(id) } else { unknown_member(id) }
        })
    }

    /// Whether a classic member of a mixed group has to join again: to gain or release partitions,
    /// or to reach the common generation in which the group becomes classic again.
    #[must_use]
    pub fn must_rejoin(&self, id: &str) -> bool {
        let classic = self.kafka_consumer(id).and_then(|consumer| consumer.classic.as_ref());
        let Some((member, classic)) = self.members.get(id).zip(classic) else { return false };
        member.revoking_since.is_some()
            || !member.holdings.keys().eq(&classic.assigned)
            || (classic.generation != self.mixed_generation() && self.has_only_classic_consumers())
    }

    /// Applies a classic member's join to a mixed group. Returns whether anything changed.
    pub(super) fn join_mixed(
        &mut self,
        id: &MemberId,
        is_new: bool,
        settings: &ClassicSettings,
        topics: &Topics,
        now: Timestamp,
    ) -> Result<bool, Rejection> {
        if self.members.is_empty() {
            // The group has emptied or become classic since the leader proposed this command.
            return self.join_classic(id, is_new, PROTOCOL_TYPE, settings);
        }
        settings.check(PROTOCOL_TYPE)?;
        let mut settings = settings.clone();
        if !is_new {
            let known = self.identify_classic_consumer(id.as_str(), settings.instance.as_ref())?;
            settings.instance.clone_from(&known.settings.instance);
        }
        let (join, owned) = settings.to_join(id).zip(settings.owned()).ok_or_else(|| {
            inconsistent("the member's metadata is not a consumer's subscription")
        })?;
        self.check_mixed_admission(&join, &settings)?;
        let merged = self.check_join(&join, topics)?;
        let owned = self.holdings_among(id, &owned);

        // The member asks for no assignor. Drop its vote, if any, before the assignor runs.
        let before = self.set_kafka_consumer(id, KafkaConsumer::new(None, String::new()));
        let admitted = self.admit(&join, merged, now);
        let released = self.acknowledge(id, &owned, now)?;
        let kept = self.members[id].holdings.iter().filter(|(_, held)| !held.revoking);
        let assigned = kept.map(|(partition, _)| *partition).collect_tree();
        let classic = ClassicConsumer { settings, generation: self.mixed_generation(), assigned };
        let consumer = KafkaConsumer::from_classic(classic);
        let is_same = before.as_ref() == Some(&consumer);
        self.set_kafka_consumer(id, consumer);
        Ok(admitted || released || !is_same)
    }

    /// The generation of a classic member that joins now. It is higher than the epoch in which any
    /// partition was granted, and equals the group epoch that Kafka's clients see.
    pub(super) fn mixed_generation(&self) -> u32 {
        self.epoch.saturating_add(1).min(GENERATION_MAX)
    }

    /// Whether this is a mixed group that its last KIP-848 consumer has left.
    pub(super) fn has_only_classic_consumers(&self) -> bool {
        let is_classic = |id: &MemberId| {
            self.kafka_consumer(id.as_str()).is_some_and(|consumer| consumer.classic.is_some())
        };
        !self.members.is_empty() && self.members.keys().all(is_classic)
    }

    /// Checks that the classic members could still form a classic group if this member joined.
    fn check_mixed_admission(
        &self,
        join: &Join,
        settings: &ClassicSettings,
    ) -> Result<(), Rejection> {
        if self.members.keys().any(|id| self.kafka_consumer(id.as_str()).is_none()) {
            return Err(inconsistent("it has members that use Tidelog's own API"));
        }
        let replaced = self.same_instance(join);
        let stays = |id: &MemberId| *id != join.member && Some(id) != replaced.as_ref();
        let others = self.classic_consumers().filter(|(id, _)| stays(id));
        check_compatible(&Vec::from_iter(others.map(|(_, other)| &other.settings)), settings)
    }

    /// The member's partitions that `listed` names.
    fn holdings_among(&self, id: &MemberId, listed: &[(&str, Vec<u32>)]) -> BTreeSet<Partition> {
        let listed: BTreeSet<_> = by_partition(listed).collect_tree();
        let is_listed = |(topic, partition): &Partition| {
            self.names.get(topic).is_some_and(|name| listed.contains(&(name.as_str(), partition.0)))
        };
        let member = self.members.get(id).into_iter();
        member.flat_map(|member| member.holdings.keys().copied()).filter(is_listed).collect_tree()
    }

    /// Checks the invariants that let the classic members form a classic group again.
    pub(super) fn are_classic_consumers_consistent(&self) -> bool {
        let Some((_, first)) = self.classic_consumers().next() else { return true };
        let all_support = |name: &str| {
            self.classic_consumers().all(|(_, classic)| classic.settings.metadata(name).is_some())
        };
        let is_member = |(id, classic): (&MemberId, &ClassicConsumer)| {
            self.members.get(id).is_some_and(|member| member.instance == classic.settings.instance)
                && classic.generation <= self.mixed_generation()
        };
        self.kafka_consumers().is_some_and(|consumers| consumers.len() == self.members.len())
            && self.classic_consumers().all(is_member)
            && first.settings.protocols.iter().any(|(name, _)| all_support(name))
    }
}

/// Lists each topic name with each of its partition numbers.
pub(super) fn by_partition<'a>(
    topics: &'a [(&'a str, Vec<u32>)],
) -> impl Iterator<Item = (&'a str, u32)> {
    topics.iter().flat_map(|(name, numbers)| numbers.iter().map(move |number| (*name, *number)))
}

/// The error for a member of Tidelog's own API that joins a group with classic members.
pub(in crate::group) fn classic_members_running() -> Rejection {
    let message = "the group has members that use Kafka's classic protocol: stop them first, or \
                   use another group id";
    Rejection::new(ErrorCode::InconsistentGroupProtocol, message)
}
