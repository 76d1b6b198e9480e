//! Changes the protocol of a group while its members keep running.
//!
//! ```text
//!           a KIP-848 consumer joins               the last classic member leaves
//! classic ────────────────────────────> mixed ────────────────────────────────────> KIP-848
//!         <────────────────────────────       <────────────────────────────────────
//!           the last KIP-848 consumer              a classic member joins
//!           has left
//! ```
//!
//! Only the two arrows on the left convert the group's state. `mixed.rs` serves the classic members
//! in between. Two things differ from Kafka:
//!
//! - After an upgrade, a member also owns the partitions that it claimed in its last join, not only
//!   its assignment. A cooperative consumer may still be revoking them.
//! - A downgrade waits until all members are in one generation. Otherwise the members of older
//!   generations would get `ILLEGAL_GENERATION`, and lose their partitions without a last commit.

use std::collections::{BTreeMap, BTreeSet};

use tidelog_types::{CollectTree, ErrorCode, MemberId, PartitionId, Timestamp, TopicName};

use super::consumer_protocol::{self, PROTOCOL_TYPE};
use super::mixed::by_partition;
use super::{ClassicConsumer, ClassicGroup, ClassicMember, KafkaConsumer, Phase, Protocol};
use crate::group::membership::check_settings;
use crate::group::{Group, Join, Ownership, Partition, Rejection, Topics};

/// The assignors that Kafka's clients ship. Some clients attach user data to their assignments, but
/// their consumers work without it.
const STANDARD_ASSIGNORS: [&str; 4] = ["range", "roundrobin", "sticky", "cooperative-sticky"];

/// What a classic member subscribes to and may be consuming.
struct Claims<'a> {
    join: Join,
    member: &'a ClassicMember,
    assigned: Vec<(&'a str, Vec<u32>)>,
    owned: Vec<(&'a str, Vec<u32>)>,
}

impl ClassicGroup {
    /// The topics that the members subscribe to or may be consuming. The leader looks them up for
    /// [`KafkaCommand::Upgrade`](super::KafkaCommand::Upgrade).
    ///
    /// # Errors
    /// `INCONSISTENT_GROUP_PROTOCOL` if the coordinator cannot assign partitions to these members.
    pub fn topics_in_use(&self) -> Result<BTreeSet<TopicName>, Rejection> {
        let mut names = BTreeSet::new();
        for claims in self.claims()? {
            let consumed = claims.assigned.iter().chain(&claims.owned);
            names.extend(consumed.filter_map(|(name, _)| TopicName::new(name).ok()));
            names.extend(claims.join.subscription.topics);
        }
        Ok(names)
    }

    fn claims(&self) -> Result<Vec<Claims<'_>>, Rejection> {
        if self.protocol_type != PROTOCOL_TYPE {
            let kind = &self.protocol_type;
            return Err(cannot_upgrade(&format!("they are of type {kind:?}, not consumers")));
        }
        self.members.iter().map(|(id, member)| self.claims_of(id, member)).collect()
    }

    fn claims_of<'a>(
        &self,
        id: &MemberId,
        member: &'a ClassicMember,
    ) -> Result<Claims<'a>, Rejection> {
        let protocol = self.protocol().unwrap_or_default();
        if consumer_protocol::has_user_data(&member.assignment)
            && !STANDARD_ASSIGNORS.contains(&protocol)
        {
            let reason = format!("their assignor {protocol:?} sends them data of its own");
            return Err(cannot_upgrade(&reason));
        }
        let malformed = || cannot_upgrade(&format!("member {id} does not use a consumer's format"));
        let join = member.settings.to_join(id).ok_or_else(malformed)?;
        check_settings(&join).map_err(|rejection| {
            cannot_upgrade(&format!("member {id} exceeds a limit ({})", rejection.message))
        })?;
        let assigned = match &*member.assignment {
            [] => Vec::new(),
            bytes => consumer_protocol::read_assignment(bytes).ok_or_else(malformed)?,
        };
        Ok(Claims { join, member, assigned, owned: member.settings.owned().ok_or_else(malformed)? })
    }
}

impl Group {
    /// Whether only classic members remain in this mixed group, and all have caught up. The leader
    /// then proposes [`KafkaCommand::Downgrade`](super::KafkaCommand::Downgrade).
    #[must_use]
    pub fn can_downgrade(&self) -> bool {
        self.has_only_classic_consumers()
            && !self.members.keys().any(|id| self.must_rejoin(id.as_str()))
    }

    /// Adds a KIP-848 consumer, after converting the group's classic members, if it has any.
    /// Returns whether anything changed.
    pub(super) fn upgrade(
        &mut self,
        join: &Join,
        consumer: KafkaConsumer,
        (topics, searched): (&Topics, &BTreeSet<TopicName>),
        now: Timestamp,
    ) -> Result<bool, Rejection> {
        let Some(classic) = self.classic().filter(|classic| !classic.members.is_empty()) else {
            return self.join_consumer(join, topics, consumer, now);
        };
        // A topic that the leader did not look up would count as deleted. Its partitions would
        // later be assigned while a classic member still consumes them.
        if !classic.topics_in_use()?.is_subset(searched) {
            let message = "the group's subscriptions changed while its protocol was being changed";
            return Err(Rejection::new(ErrorCode::CoordinatorLoadInProgress, message));
        }
        topics.check()?;
        // Convert a copy, because a rejected join must leave the group as it was.
        let mut mixed = self.clone();
        mixed.adopt(classic, topics)?;
        mixed.join_consumer(join, topics, consumer, now)?;
        *self = mixed;
        Ok(true)
    }

    /// Turns a mixed group into a classic one, and starts a rebalance that elects a leader. Returns
    /// whether the group was ready for that.
    pub(super) fn downgrade(&mut self) -> bool {
        if !self.can_downgrade() {
            return false;
        }
        let convert = |(id, consumer): (&MemberId, &ClassicConsumer)| {
            let settings = consumer.settings.clone();
            let assignment = consumer_protocol::encode_assignment(self, &consumer.assigned);
            (id.clone(), ClassicMember { settings, assignment, has_joined: false })
        };
        let mut classic = ClassicGroup {
            phase: Phase::Preparing,
            generation: self.mixed_generation(),
            protocol_type: PROTOCOL_TYPE.to_owned(),
            protocol: None,
            leader: None,
            members: self.classic_consumers().map(convert).collect_tree(),
        };
        classic.protocol = classic.elect_protocol();
        self.protocol = Protocol::Classic(classic);
        self.members.clear();
        self.topics = Topics::default();
        self.prune_names();
        true
    }

    /// Makes each classic member an ordinary member that owns what it may be consuming.
    fn adopt(&mut self, classic: &ClassicGroup, topics: &Topics) -> Result<(), Rejection> {
        let claims = classic.claims()?;
        self.topics = topics.clone();
        self.epoch = self.epoch.max(classic.generation);
        // The members may commit in their current generation, but in no earlier one.
        let ownership =
            Ownership { granted: classic.generation.saturating_sub(1), revoking: false };
        let mut owners = BTreeMap::new();
        for Claims { join, member, assigned, .. } in &claims {
            let assigned: BTreeSet<_> = existing(topics, assigned).collect_tree();
            if assigned.iter().any(|partition| owners.insert(*partition, &join.member).is_some()) {
                return Err(cannot_upgrade("their assignor gives a partition to several members"));
            }
            let (settings, generation) = (member.settings.clone(), classic.generation);
            let consumer = ClassicConsumer { settings, generation, assigned };
            self.set_kafka_consumer(&join.member, KafkaConsumer::from_classic(consumer));
            self.upsert_member(join);
        }
        // A claim is out of date if the partition has since been assigned to another member.
        for Claims { join, owned, .. } in &claims {
            for partition in existing(topics, owned) {
                owners.entry(partition).or_insert(&join.member);
            }
        }
        self.members.values_mut().for_each(|member| member.revision = 1);
        for (partition, owner) in owners {
            let member = self.members.get_mut(owner).expect("the member was just added");
            member.holdings.insert(partition, ownership);
        }
        Ok(())
    }
}

/// The listed partitions that exist.
fn existing<'a>(
    topics: &'a Topics,
    listed: &'a [(&'a str, Vec<u32>)],
) -> impl Iterator<Item = Partition> + 'a {
    by_partition(listed).filter_map(|(name, number)| {
        let (id, count) = topics.known.get(name)?;
        (number < *count).then_some((*id, PartitionId(number)))
    })
}

fn cannot_upgrade(reason: &str) -> Rejection {
    let message = format!(
        "the group's members use the classic protocol, and cannot change it while they run: \
         {reason}; stop them first, or use another group id"
    );
    Rejection::new(ErrorCode::InconsistentGroupProtocol, message)
}
