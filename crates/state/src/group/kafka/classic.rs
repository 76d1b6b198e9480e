//! The state of a group that uses Kafka's classic protocol. `rebalance.rs` changes it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use tidelog_types::{CollectTree, ErrorCode, InstanceId, MemberId};

use super::unknown_member;
use crate::group::{MEMBERS_MAX, Rejection};

/// The highest generation. Kafka's protocol has a signed 32-bit field for it.
pub(super) const GENERATION_MAX: u32 = i32::MAX as u32;

/// The phase of a rebalance in a group that uses Kafka's classic protocol.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Phase {
    /// The group has no members.
    #[default]
    Empty,
    /// The group waits for its members to send JoinGroup.
    Preparing,
    /// A generation has begun, and the group waits for its leader's assignment.
    Completing,
    /// The members have their assignments.
    Stable,
}

/// The settings that a classic member sends when it joins.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClassicSettings {
    /// The instance id of a static member.
    pub instance: Option<InstanceId>,
    /// The client's name, for display.
    pub client_id: String,
    /// The client's address, for display.
    pub client_host: String,
    /// The member expires if it sends no request for this long.
    pub session_timeout: Duration,
    /// How long a rebalance may wait for the member.
    pub rebalance_timeout: Duration,
    /// The protocols that the member supports, most preferred first, each with opaque metadata. For
    /// a consumer, these are its assignors and its subscription.
    pub protocols: Vec<(String, Bytes)>,
}

impl ClassicSettings {
    /// The member's metadata for a protocol, if it supports that protocol.
    #[must_use]
    pub fn metadata(&self, protocol: &str) -> Option<&Bytes> {
        self.protocols.iter().find(|(name, _)| name == protocol).map(|(_, metadata)| metadata)
    }

    /// The size of the protocols' names and metadata.
    pub(super) fn protocol_bytes(&self) -> usize {
        self.protocols.iter().map(|(name, metadata)| name.len() + metadata.len()).sum()
    }
}

/// A member of a classic group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClassicMember {
    /// The settings of its latest join.
    pub settings: ClassicSettings,
    /// The opaque assignment that the group's leader last computed for this member.
    pub assignment: Bytes,
    /// Whether the member has sent JoinGroup for the rebalance that is being prepared.
    pub has_joined: bool,
}

/// The members of a classic group. "Leader" here means the member that computes the assignment.
///
/// Invariants:
/// - The phase is `Empty` exactly if there are no members.
/// - All members support at least one common protocol.
/// - In `Completing` and `Stable`, the leader is a member, and all members support `protocol`.
/// - Each pair of generation and phase occurs only once, so it identifies a timer.
/// - An instance id belongs to at most one member.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClassicGroup {
    pub(super) phase: Phase,
    pub(super) generation: u32,
    pub(super) protocol_type: String,
    pub(super) protocol: Option<String>,
    pub(super) leader: Option<MemberId>,
    pub(super) members: BTreeMap<MemberId, ClassicMember>,
}

impl ClassicGroup {
    /// How far the group is in its rebalance.
    #[must_use]
    pub const fn phase(&self) -> Phase {
        self.phase
    }

    /// The group's generation id, which increases each time the join phase of a rebalance ends.
    #[must_use]
    pub const fn generation(&self) -> u32 {
        self.generation
    }

    /// The kind of group, such as `consumer` or `connect`.
    #[must_use]
    pub fn protocol_type(&self) -> &str {
        &self.protocol_type
    }

    /// The protocol (for consumers, the assignor) chosen for the current generation. `None` if that
    /// generation began without members.
    #[must_use]
    pub fn protocol(&self) -> Option<&str> {
        self.protocol.as_deref()
    }

    /// The member that computes the assignment.
    #[must_use]
    pub const fn leader(&self) -> Option<&MemberId> {
        self.leader.as_ref()
    }

    /// The members, sorted by id.
    pub fn members(&self) -> impl ExactSizeIterator<Item = (&MemberId, &ClassicMember)> {
        self.members.iter()
    }

    /// Looks up a member by id.
    #[must_use]
    pub fn member(&self, id: &str) -> Option<&ClassicMember> {
        self.members.get(id)
    }

    /// The member that has this instance id.
    #[must_use]
    pub fn static_member(&self, instance: &InstanceId) -> Option<&MemberId> {
        let mut members = self.members.iter();
        members.find(|(_, it)| it.settings.instance.as_ref() == Some(instance)).map(|(id, _)| id)
    }

    /// Whether this is the first rebalance after the group was empty. The coordinator cannot know
    /// how many members will join, so it waits until
    /// [`KafkaCommand::CompleteJoin`](super::KafkaCommand::CompleteJoin) ends the join phase.
    #[must_use]
    pub fn is_first_rebalance(&self) -> bool {
        self.phase == Phase::Preparing && self.protocol.is_none()
    }

    /// The longest rebalance timeout of any member.
    #[must_use]
    pub fn rebalance_timeout(&self) -> Duration {
        self.members.values().map(|it| it.settings.rebalance_timeout).max().unwrap_or_default()
    }

    /// Looks up the member that sent a request.
    ///
    /// # Errors
    /// `FENCED_INSTANCE_ID` if another member has the instance id, or else `UNKNOWN_MEMBER_ID`.
    pub fn identify(
        &self,
        id: &str,
        instance: Option<&InstanceId>,
    ) -> Result<&ClassicMember, Rejection> {
        let matches =
            |it: &&ClassicMember| instance.is_none() || it.settings.instance.as_ref() == instance;
        if let Some(member) = self.members.get(id).filter(matches) {
            return Ok(member);
        }
        if instance.is_some_and(|instance| self.static_member(instance).is_some()) {
            return Err(fenced_instance(id));
        }
        Err(unknown_member(id))
    }

    /// Checks the generation that a member sent.
    ///
    /// # Errors
    /// `ILLEGAL_GENERATION` unless it is the current one.
    pub fn check_generation(&self, generation: Option<u32>) -> Result<(), Rejection> {
        if generation == Some(self.generation) {
            return Ok(());
        }
        Err(illegal_generation(self.generation))
    }

    /// Whether every member supports the protocol.
    pub(super) fn all_support(&self, protocol: &str) -> bool {
        self.members.values().all(|member| member.settings.metadata(protocol).is_some())
    }

    /// Checks the invariants that commands rely on.
    pub(super) fn is_consistent(&self) -> bool {
        let instances = self.members.values().filter_map(|it| it.settings.instance.as_ref());
        let has_common_protocol = self.members.values().next().is_none_or(|first| {
            first.settings.protocols.iter().any(|(name, _)| self.all_support(name))
        });
        let has_generation = self.leader.is_some()
            && self.protocol().is_some_and(|protocol| self.all_support(protocol))
            && !self.members.values().any(|member| member.has_joined);
        (self.phase == Phase::Empty) == self.members.is_empty()
            && self.members.len() <= MEMBERS_MAX
            && self.generation <= GENERATION_MAX
            && instances.clone().count() == instances.collect_tree::<BTreeSet<_>>().len()
            && has_common_protocol
            && self.leader.as_ref().is_none_or(|leader| self.members.contains_key(leader))
            && (matches!(self.phase, Phase::Empty | Phase::Preparing) || has_generation)
    }
}

pub(super) fn fenced_instance(id: &str) -> Rejection {
    let message = format!("member {id} is fenced: another member has its instance id");
    Rejection::new(ErrorCode::FencedInstanceId, message)
}

pub(super) fn illegal_generation(current: u32) -> Rejection {
    let message = format!("the group is in generation {current}: rejoin it");
    Rejection::new(ErrorCode::IllegalGeneration, message)
}
