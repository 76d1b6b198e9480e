//! Kafka consumers that use the server-side protocol of KIP-848.

use std::collections::{BTreeMap, BTreeSet};

use tidelog_types::{ErrorCode, MemberId, Timestamp, TopicId};

use super::{ClassicConsumer, Protocol, range};
use crate::group::{Group, Join, Partition, Rejection, Topics, assign};

/// How the coordinator distributes partitions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Assignor {
    /// Balances the number of partitions per member and moves as few as possible: [`assign`].
    Uniform,
    /// Gives each member the same range of partitions in every topic.
    Range,
}

impl Assignor {
    /// All assignors.
    pub const ALL: &'static [Self] = &[Self::Uniform, Self::Range];

    /// The name in Kafka's `group.remote.assignor` setting.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Uniform => "uniform",
            Self::Range => "range",
        }
    }
}

/// The state that a Kafka consumer has in addition to its [`Member`](crate::group::Member).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KafkaConsumer {
    /// The assignor that the member asks for.
    pub assignor: Option<Assignor>,
    /// The client's address, for display.
    pub client_host: String,
    /// Whether this static member has stopped. It keeps its partitions until its session ends, so
    /// that it gets them back if it restarts with the same instance id.
    pub is_suspended: bool,
    /// Set if this member of a mixed group uses the classic protocol.
    pub classic: Option<ClassicConsumer>,
}

impl KafkaConsumer {
    pub(super) const fn new(assignor: Option<Assignor>, client_host: String) -> Self {
        Self { assignor, client_host, is_suspended: false, classic: None }
    }

    pub(super) fn from_classic(classic: ClassicConsumer) -> Self {
        let client_host = classic.settings.client_host.clone();
        Self { assignor: None, client_host, is_suspended: false, classic: Some(classic) }
    }
}

impl Group {
    /// Looks up a member that is a KIP-848 consumer, or a classic consumer in a mixed group.
    #[must_use]
    pub fn kafka_consumer(&self, id: &str) -> Option<&KafkaConsumer> {
        self.kafka_consumers()?.get(id)
    }

    /// The assignor that most members ask for. In a tie, it is [`Assignor::Uniform`].
    #[must_use]
    pub fn assignor(&self) -> Assignor {
        let consumers = || self.kafka_consumers().into_iter().flat_map(BTreeMap::values);
        let votes = |assignor| consumers().filter(|it| it.assignor == Some(assignor)).count();
        if votes(Assignor::Range) > votes(Assignor::Uniform) {
            Assignor::Range
        } else {
            Assignor::Uniform
        }
    }

    /// Computes the target assignment with the group's assignor. See [`assign`] for the arguments.
    pub(in crate::group) fn target(
        &self,
        subscribed: &BTreeMap<MemberId, BTreeSet<TopicId>>,
        partitions: &BTreeMap<TopicId, u32>,
        held: &BTreeMap<Partition, MemberId>,
    ) -> BTreeMap<Partition, MemberId> {
        match self.assignor() {
            Assignor::Uniform => assign(subscribed, partitions, held),
            Assignor::Range => {
                // Order static members by instance id, so that a restart moves no partition.
                let mut members: Vec<_> = subscribed.iter().collect();
                members.sort_by_key(|(id, _)| &self.members[*id].instance);
                range::assign(&members, partitions)
            }
        }
    }

    /// Drops the Kafka state of a member that is being removed.
    pub(in crate::group) fn remove_kafka_consumer(&mut self, id: &MemberId) {
        if let Protocol::Consumer(consumers) = &mut self.protocol {
            consumers.remove(id);
        }
    }

    /// Adds a Kafka consumer or updates its settings. Returns whether anything changed.
    pub(super) fn join_consumer(
        &mut self,
        join: &Join,
        topics: &Topics,
        consumer: KafkaConsumer,
        now: Timestamp,
    ) -> Result<bool, Rejection> {
        let merged = self.check_join(join, topics)?;
        let predecessor = self.same_instance(join);
        let predecessor = predecessor.and_then(|id| self.kafka_consumer(id.as_str()));
        // A static classic member stops without telling the coordinator, so it is just fenced.
        if predecessor.is_some_and(|other| !other.is_suspended && other.classic.is_none()) {
            let message = "another member with this instance id is still running";
            return Err(Rejection::new(ErrorCode::UnreleasedInstanceId, message));
        }
        // Record which assignor this consumer asks for before applying the join. The join runs the
        // assignor that most members ask for, and that count must include this consumer.
        let is_same = self.set_kafka_consumer(&join.member, consumer.clone()) == Some(consumer);
        Ok(self.admit(join, merged, now) || !is_same)
    }

    /// Stores a member's Kafka state, and returns the previous one.
    pub(super) fn set_kafka_consumer(
        &mut self,
        id: &MemberId,
        consumer: KafkaConsumer,
    ) -> Option<KafkaConsumer> {
        let mut consumers = match std::mem::take(&mut self.protocol) {
            Protocol::Consumer(consumers) => consumers,
            Protocol::Native | Protocol::Classic(_) => BTreeMap::new(),
        };
        let previous = consumers.insert(id.clone(), consumer);
        self.protocol = Protocol::Consumer(consumers);
        previous
    }

    /// Marks a static member as stopped, and releases the partitions that were revoked from it.
    pub(super) fn suspend_consumer(
        &mut self,
        id: &MemberId,
        now: Timestamp,
    ) -> Result<bool, Rejection> {
        let consumer = match &mut self.protocol {
            Protocol::Consumer(consumers) => consumers.get_mut(id),
            Protocol::Native | Protocol::Classic(_) => None,
        };
        let consumer = consumer.filter(|consumer| consumer.classic.is_none());
        let Some(consumer) = consumer else { return Err(self.unknown_member(id)) };
        let was_suspended = std::mem::replace(&mut consumer.is_suspended, true);
        Ok(self.acknowledge(id, &BTreeSet::new(), now)? || !was_suspended)
    }

    pub(super) const fn kafka_consumers(&self) -> Option<&BTreeMap<MemberId, KafkaConsumer>> {
        match &self.protocol {
            Protocol::Consumer(consumers) => Some(consumers),
            Protocol::Native | Protocol::Classic(_) => None,
        }
    }
}
