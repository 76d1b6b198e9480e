//! The consumer group state that only Kafka clients need. "Native" members and commands are those
//! of Tidelog's own API.
//!
//! A group has one set of offsets and, while it has members, one rebalance protocol:
//!
//! - **Classic.** The members compute the assignment. The coordinator only relays their
//!   subscriptions and assignments as opaque bytes. [`ClassicGroup`] holds these members,
//!   separately from the native ones.
//! - **Server-assigned.** A Kafka consumer that uses KIP-848 is an ordinary
//!   [`Member`](super::Member), so it can share a group with native members. [`KafkaConsumer`]
//!   holds the few settings that only it has.
//!
//! A running group of Kafka consumers can change its protocol (`migration`). On the way it is a
//! *mixed* group: a server-assigned group in which some members are [`ClassicConsumer`]s.
//!
//! Every [`KafkaCommand`] needs the cluster's feature level to be `kafka` or higher. A group gets
//! the state in this module only when a Kafka client joins it. For all other groups, native
//! commands have the same effect as in releases without Kafka support.

mod classic;
mod command;
mod commit;
mod consumer;
pub mod consumer_protocol;
mod encoding;
mod migration;
mod mixed;
mod range;
mod rebalance;

use std::collections::BTreeMap;

use tidelog_types::{ErrorCode, LogIndex, MemberId, Timestamp};

pub use classic::{ClassicGroup, ClassicMember, ClassicSettings, Phase};
pub use command::KafkaCommand;
pub use consumer::{Assignor, KafkaConsumer};
pub use mixed::ClassicConsumer;
pub(super) use mixed::classic_members_running;
pub use rebalance::{CLASSIC_GROUP_BYTES_MAX, CLASSIC_MEMBER_BYTES_MAX, CLASSIC_PROTOCOLS_MAX};

use super::{Group, Outcome, Rejection};

/// The rebalance protocol of the group's current members or, if it is empty, of its last ones.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) enum Protocol {
    /// The coordinator assigns partitions, and all members use Tidelog's own API.
    #[default]
    Native,
    /// The coordinator assigns partitions. The map has those members that are Kafka consumers.
    Consumer(BTreeMap<MemberId, KafkaConsumer>),
    /// The group uses Kafka's classic protocol, in which the members assign the partitions. It
    /// cannot also have members that use Tidelog's own API.
    Classic(ClassicGroup),
}

impl Group {
    /// The classic members and their generation, if the group uses the classic protocol.
    #[must_use]
    pub const fn classic(&self) -> Option<&ClassicGroup> {
        match &self.protocol {
            Protocol::Classic(classic) => Some(classic),
            Protocol::Native | Protocol::Consumer(_) => None,
        }
    }

    /// The number of members, whichever protocol they use.
    #[must_use]
    pub fn member_count(&self) -> usize {
        self.members.len() + self.classic().map_or(0, |classic| classic.members.len())
    }

    /// Whether the coordinator, rather than a member, assigns the group's partitions. For an empty
    /// group, this is true if its last members were KIP-848 consumers.
    #[must_use]
    pub fn is_server_assigned(&self) -> bool {
        !self.members.is_empty() || matches!(self.protocol, Protocol::Consumer(_))
    }

    /// Whether the group has neither members nor offsets. Such a group is dropped immediately,
    /// unless it had Kafka members: then it stays until [`KafkaCommand::Forget`] drops it.
    #[must_use]
    pub fn is_vacant(&self) -> bool {
        self.member_count() == 0 && self.offsets.is_empty() && self.staged.is_empty()
    }

    /// Checks that the group can accept a member that uses server-side assignment. A classic group
    /// that has members needs [`KafkaCommand::Upgrade`] first.
    ///
    /// # Errors
    /// `INCONSISTENT_GROUP_PROTOCOL` if the group has classic members.
    pub fn check_no_classic_members(&self) -> Result<(), Rejection> {
        if self.member_count() == self.members.len() {
            return Ok(());
        }
        Err(classic_members_running())
    }

    /// Checks that the group's offsets can be reset. They cannot while it has classic members,
    /// because that protocol has no way to tell them about the reset.
    ///
    /// # Errors
    /// `NON_EMPTY_GROUP` if the group has classic members.
    pub fn check_seekable(&self) -> Result<(), Rejection> {
        self.check_no_classic_members().map_err(|_| kafka_members_running())
    }

    /// Executes the command, which is at `index` in the log. Returns its outcome and whether the group changed.
    pub(super) fn apply_kafka(
        &mut self,
        command: &KafkaCommand,
        index: LogIndex,
        now: Timestamp,
    ) -> Result<(Outcome, bool), Rejection> {
        let changed = match command {
            KafkaCommand::ClassicJoin { member, is_new, protocol_type, settings } => {
                self.join_classic(member, *is_new, protocol_type, settings)?
            }
            KafkaCommand::CompleteJoin { generation } => {
                self.classic_mut().is_some_and(|classic| classic.stop_waiting(*generation))
            }
            KafkaCommand::ClassicSync { member, generation, assignments, topics } => {
                let classic = self.classic_mut().ok_or_else(|| unknown_member(member.as_str()))?;
                let changed = classic.sync(member, *generation, assignments)?;
                if changed {
                    self.record_assignment(topics);
                }
                changed
            }
            KafkaCommand::ClassicLeave { members } => {
                self.classic_mut().is_some_and(|classic| classic.remove(members))
            }
            KafkaCommand::ConsumerJoin { join, topics, assignor, client_host } => {
                let consumer = KafkaConsumer::new(*assignor, client_host.clone());
                self.join_consumer(join, topics, consumer, now)?
            }
            KafkaCommand::ConsumerSuspend { member } => self.suspend_consumer(member, now)?,
            KafkaCommand::Commit { member, instance, generation, offsets } => {
                let (member, instance) = (member.as_ref(), instance.as_ref());
                return self.commit_kafka(member, instance, *generation, offsets, now);
            }
            KafkaCommand::Forget => {
                self.is_vacant() && std::mem::take(&mut self.protocol) != Protocol::Native
            }
            KafkaCommand::Upgrade { join, topics, assignor, client_host, searched } => {
                let consumer = KafkaConsumer::new(*assignor, client_host.clone());
                self.upgrade(join, consumer, (topics, searched), now)?
            }
            KafkaCommand::MixedJoin { member, is_new, settings, topics } => {
                self.join_mixed(member, *is_new, settings, topics, now)?
            }
            KafkaCommand::Downgrade => self.downgrade(),
            KafkaCommand::CountIdle { since, interval } => {
                self.count_idle(*since, *interval, index)
            }
            KafkaCommand::ExpireOffsets { mark } => self.expire_offsets(*mark),
        };
        debug_assert!(self.is_protocol_consistent(), "the command broke an invariant of the group");
        Ok((Outcome::Done, changed))
    }

    /// Checks the invariants of [`Protocol`].
    pub(super) fn is_protocol_consistent(&self) -> bool {
        match &self.protocol {
            Protocol::Native => true,
            Protocol::Consumer(kafka) => {
                kafka.keys().all(|id| self.members.contains_key(id))
                    && self.are_classic_consumers_consistent()
            }
            Protocol::Classic(classic) => self.members.is_empty() && classic.is_consistent(),
        }
    }

    const fn classic_mut(&mut self) -> Option<&mut ClassicGroup> {
        match &mut self.protocol {
            Protocol::Classic(classic) => Some(classic),
            Protocol::Native | Protocol::Consumer(_) => None,
        }
    }
}

/// The error for resetting offsets while Kafka consumers are running, which would not notice the
/// reset.
pub(super) fn kafka_members_running() -> Rejection {
    let message = "cannot reset offsets while Kafka consumers of the group are running: stop them \
                   first";
    Rejection::new(ErrorCode::NonEmptyGroup, message)
}

fn unknown_member(id: &str) -> Rejection {
    Rejection::new(ErrorCode::UnknownMemberId, format!("{id} is not a member of the group"))
}
