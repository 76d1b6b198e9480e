//! The rebalance of a classic group.
//!
//! ```text
//!        first join             all have joined,              the leader sends
//!                               or the timer ends             the assignment
//! Empty ───────────> Preparing ──────────────────> Completing ───────────────> Stable
//!                        ^       generation + 1         │                        │
//!                        └──────────────────────────────┴────────────────────────┘
//!                          a member joins, leaves, expires or changes its metadata
//! ```
//!
//! Kafka keeps a rebalance in the coordinator's memory and logs only its result. Here every step is
//! a command, so the next coordinator leader continues a rebalance where the last one stopped.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use tidelog_types::{CollectTree, ErrorCode, MemberId};

use super::classic::GENERATION_MAX;
use super::{ClassicGroup, ClassicMember, ClassicSettings, Phase, Protocol};
use crate::group::{CLIENT_ID_BYTES_MAX, Group, MEMBERS_MAX, Rejection, TIMEOUT_MAX, TIMEOUT_MIN};

/// The maximum number of protocols that a classic member can offer.
pub const CLASSIC_PROTOCOLS_MAX: usize = 32;
/// The maximum size of a classic member's protocols and their metadata.
pub const CLASSIC_MEMBER_BYTES_MAX: usize = 1 << 20;
/// The maximum total size of the protocol metadata of a classic group's members. The same limit
/// applies separately to the total size of their assignments.
pub const CLASSIC_GROUP_BYTES_MAX: usize = 7 << 20;

impl Group {
    /// Applies a classic member's join. Returns whether anything changed.
    pub(super) fn join_classic(
        &mut self,
        id: &MemberId,
        is_new: bool,
        protocol_type: &str,
        settings: &ClassicSettings,
    ) -> Result<bool, Rejection> {
        settings.check(protocol_type)?;
        if !self.members.is_empty() {
            return Err(inconsistent("its members use server-side assignment"));
        }
        if let Some(classic) = self.classic_mut() {
            return classic.join(id, is_new, protocol_type, settings);
        }
        let mut classic = ClassicGroup::default();
        classic.join(id, is_new, protocol_type, settings)?;
        self.protocol = Protocol::Classic(classic);
        Ok(true)
    }
}

impl ClassicSettings {
    /// Checks the settings against the limits that apply to each member.
    ///
    /// # Errors
    /// If the session timeout is out of range, there is no protocol, or a field is too large.
    pub fn check(&self, protocol_type: &str) -> Result<(), Rejection> {
        if !(TIMEOUT_MIN..=TIMEOUT_MAX).contains(&self.session_timeout) {
            let (min, max) = (TIMEOUT_MIN.as_millis(), TIMEOUT_MAX.as_millis());
            let given = self.session_timeout.as_millis();
            let message = format!("session timeout must be {min} to {max} ms, not {given}");
            return Err(Rejection::new(ErrorCode::InvalidSessionTimeout, message));
        }
        if protocol_type.is_empty() || self.protocols.is_empty() {
            return Err(inconsistent("the request has no protocol type or lists no protocols"));
        }
        let sizes = [
            ("bytes of protocol type", protocol_type.len(), CLIENT_ID_BYTES_MAX),
            ("bytes of client id", self.client_id.len(), CLIENT_ID_BYTES_MAX),
            ("bytes of client host", self.client_host.len(), CLIENT_ID_BYTES_MAX),
            ("protocols", self.protocols.len(), CLASSIC_PROTOCOLS_MAX),
            ("bytes of metadata", self.protocol_bytes(), CLASSIC_MEMBER_BYTES_MAX),
        ];
        match sizes.into_iter().find(|(_, size, max)| size > max) {
            None => Ok(()),
            Some((what, size, max)) => {
                let message = format!("the member has {size} {what}, but the limit is {max}");
                Err(Rejection::new(ErrorCode::InvalidRequest, message))
            }
        }
    }
}

impl ClassicGroup {
    fn join(
        &mut self,
        id: &MemberId,
        is_new: bool,
        protocol_type: &str,
        settings: &ClassicSettings,
    ) -> Result<bool, Rejection> {
        let instance = settings.instance.as_ref();
        // Find the existing member that this join overwrites. A rejoining member overwrites itself.
        // A new static member overwrites the member that has the same instance id.
        let previous = if is_new && !self.members.contains_key(id) {
            instance.and_then(|instance| self.static_member(instance)).cloned()
        } else {
            let known = self.identify(id.as_str(), instance)?;
            if self.is_repeated_join(id, known, settings) {
                return Ok(false);
            }
            Some(id.clone())
        };
        self.check_admission(previous.as_ref(), protocol_type, settings)?;

        protocol_type.clone_into(&mut self.protocol_type);
        self.replace_member(previous.as_ref(), id, settings);
        let is_takeover = previous.is_some_and(|previous| previous != *id);
        if is_takeover && self.phase == Phase::Stable && self.elect_protocol() == self.protocol {
            // A restarted static member continues with its predecessor's assignment (KIP-345).
            return Ok(true);
        }
        self.phase = Phase::Preparing;
        self.members.entry(id.clone()).and_modify(|member| member.has_joined = true);
        self.complete_if_all_joined();
        Ok(true)
    }

    /// Whether this join is a retry by a member that missed the previous response. A retry needs no
    /// rebalance. A join by the leader of a stable group is never a retry, because the leader
    /// rejoins to start a rebalance, for example when a topic has gained partitions.
    fn is_repeated_join(
        &self,
        id: &MemberId,
        known: &ClassicMember,
        new: &ClassicSettings,
    ) -> bool {
        known.settings.protocols == new.protocols
            && match self.phase {
                Phase::Empty | Phase::Preparing => known.has_joined,
                Phase::Completing => true,
                Phase::Stable => self.leader.as_ref() != Some(id),
            }
    }

    /// Checks that a member with these settings is compatible with the other members and within the
    /// group's limits. Ignores `previous`, the member that it replaces.
    fn check_admission(
        &self,
        previous: Option<&MemberId>,
        protocol_type: &str,
        settings: &ClassicSettings,
    ) -> Result<(), Rejection> {
        let others = self.members.iter().filter(|(id, _)| Some(*id) != previous);
        let others: Vec<_> = others.map(|(_, member)| &member.settings).collect();
        if !self.members.is_empty() && protocol_type != self.protocol_type {
            return Err(inconsistent("its members have another protocol type"));
        }
        check_compatible(&others, settings)
    }

    /// Stores the member. It inherits the assignment, instance id and leadership of `previous`.
    fn replace_member(
        &mut self,
        previous: Option<&MemberId>,
        id: &MemberId,
        new: &ClassicSettings,
    ) {
        let mut member =
            ClassicMember { settings: new.clone(), assignment: Bytes::new(), has_joined: false };
        if let Some(old) = previous.and_then(|previous| self.members.remove(previous)) {
            member.assignment = old.assignment;
            member.settings.instance = old.settings.instance;
            if self.leader.as_ref() == previous {
                self.leader = Some(id.clone());
            }
        }
        self.members.insert(id.clone(), member);
    }

    /// Removes members and rebalances. Returns whether any of them existed.
    pub(super) fn remove(&mut self, ids: &BTreeSet<MemberId>) -> bool {
        if !self.retain(|id, _| !ids.contains(id)) {
            return false;
        }
        self.phase = Phase::Preparing;
        // The rebalance may have been waiting only for the removed members.
        self.complete_if_all_joined();
        true
    }

    /// Ends the join phase of a rebalance, and removes the dynamic members that have not rejoined.
    /// Static members stay until their sessions expire. Returns whether anything changed.
    pub(super) fn stop_waiting(&mut self, generation: u32) -> bool {
        if (self.phase, self.generation) != (Phase::Preparing, generation) {
            return false;
        }
        let removed = self.retain(|_, it| it.has_joined || it.settings.instance.is_some());
        // Keep waiting if only static members remain and none of them has rejoined. The new
        // generation would have no leader to compute the assignment.
        let completes = self.members.is_empty() || self.members.values().any(|it| it.has_joined);
        if completes {
            self.begin_generation();
        }
        removed || completes
    }

    /// Stores the leader's assignment. Returns whether the group was waiting for it.
    pub(super) fn sync(
        &mut self,
        id: &MemberId,
        generation: u32,
        assignments: &BTreeMap<MemberId, Bytes>,
    ) -> Result<bool, Rejection> {
        self.identify(id.as_str(), None)?;
        self.check_generation(Some(generation))?;
        if self.phase != Phase::Completing || self.leader.as_ref() != Some(id) {
            return Ok(false);
        }
        let (bytes, max) =
            (assignments.values().map(Bytes::len).sum::<usize>(), CLASSIC_GROUP_BYTES_MAX);
        if bytes > max {
            let message = format!("the assignments have {bytes} bytes, but the limit is {max}");
            return Err(Rejection::new(ErrorCode::InvalidRequest, message));
        }
        for (id, member) in &mut self.members {
            member.assignment = assignments.get(id).cloned().unwrap_or_default();
        }
        self.phase = Phase::Stable;
        Ok(true)
    }

    /// Removes the members that `keep` rejects. Returns whether there were any.
    fn retain(&mut self, keep: impl Fn(&MemberId, &ClassicMember) -> bool) -> bool {
        let before = self.members.len();
        self.members.retain(|id, member| keep(id, member));
        self.leader.take_if(|leader| !self.members.contains_key(leader));
        self.members.len() < before
    }

    fn complete_if_all_joined(&mut self) {
        let all_joined = self.members.values().all(|member| member.has_joined);
        if self.members.is_empty() || (all_joined && !self.is_first_rebalance()) {
            self.begin_generation();
        }
    }

    fn begin_generation(&mut self) {
        self.generation = self.generation % GENERATION_MAX + 1;
        self.protocol = self.elect_protocol();
        let joined = |id: &&MemberId| self.members[*id].has_joined;
        self.leader = self.leader.iter().chain(self.members.keys()).find(joined).cloned();
        self.members.values_mut().for_each(|member| member.has_joined = false);
        self.phase = if self.members.is_empty() { Phase::Empty } else { Phase::Completing };
    }

    /// Chooses the protocol for the next generation. Each member votes for its most preferred
    /// protocol among those that all members support.
    pub(super) fn elect_protocol(&self) -> Option<String> {
        let offered = self.members.values().next()?.settings.protocols.iter();
        let common = offered.map(|(name, _)| name).filter(|name| self.all_support(name));
        let mut votes: BTreeMap<&String, usize> = common.map(|name| (name, 0)).collect_tree();
        for member in self.members.values() {
            let mut preferred = member.settings.protocols.iter().map(|(name, _)| name);
            if let Some(name) = preferred.find(|name| votes.contains_key(name)) {
                *votes.entry(name).or_default() += 1;
            }
        }
        votes.into_iter().min_by_key(|(_, votes)| Reverse(*votes)).map(|(name, _)| name.clone())
    }
}

/// Checks that a member shares a protocol with the other classic members, and that all of them are
/// within the limits of a classic group.
pub(super) fn check_compatible(
    others: &[&ClassicSettings],
    settings: &ClassicSettings,
) -> Result<(), Rejection> {
    let is_common = |name: &str| others.iter().all(|other| other.metadata(name).is_some());
    if !settings.protocols.iter().any(|(name, _)| is_common(name)) {
        return Err(inconsistent("its members support none of this member's protocols"));
    }
    let bytes: usize = others.iter().map(|other| other.protocol_bytes()).sum();
    let limit = if others.len() >= MEMBERS_MAX {
        format!("{MEMBERS_MAX} members")
    } else if bytes + settings.protocol_bytes() > CLASSIC_GROUP_BYTES_MAX {
        format!("{CLASSIC_GROUP_BYTES_MAX} bytes of member metadata")
    } else {
        return Ok(());
    };
    let message = format!("the group is at its limit of {limit}");
    Err(Rejection::new(ErrorCode::GroupMaxSizeReached, message))
}

pub(super) fn inconsistent(reason: &str) -> Rejection {
    Rejection::new(ErrorCode::InconsistentGroupProtocol, format!("cannot join the group: {reason}"))
}
