//! The snapshot format of a coordinator.

use std::collections::BTreeMap;

use tidelog_types::MemberId;

use super::consumer_group::{LastSeek, Revocation};
use super::kafka::Protocol;
use super::{
    Committed, GROUPS_MAX, Group, Machine, Member, OFFSET_METADATA_BYTES_MAX, Ownership, Partition,
    REPLACED_MAX,
};
use crate::codec::{self, DecodeError, Reader, Stored, TAGGED, Timeout, Writer};

/// The newest snapshot version that this build reads and writes.
pub const VERSION: u8 = TAGGED;

stored! {
    struct Machine { applied, retired_epoch, groups, transactions since 3, ended since 3 }
        check |machine| machine.groups.len() <= GROUPS_MAX;
    struct Group {
        epoch, topics, names, members & revocations as Members, offsets, seek, protocol since 2,
        staged since 3, idle since 4; 1 => assigned_topics needs SAFE_DEFAULTS,
    } check |group| !group.is_unused() && group.is_consistent();
    struct Member {
        instance, client_id, subscription, session_timeout as Timeout,
        rebalance_timeout as Timeout, epoch, revision, replaced as Replaced,
    } derived { holdings, revoking_since };
    struct Revocation { to, since, fenced };
    struct Committed { offset, leader_epoch, metadata, time } check |committed| {
        committed.offset.to_wire() >= 0 && committed.metadata.len() <= OFFSET_METADATA_BYTES_MAX
    };
    struct LastSeek { token, before };
}

pub(super) fn encode(machine: &Machine) -> Vec<u8> {
    codec::encode(legacy_version(machine), machine)
}

pub(super) fn decode(bytes: &[u8]) -> Result<Machine, DecodeError> {
    codec::decode("group snapshot", 4, bytes)
}

/// The lowest version that can hold the machine's state, so that older builds can read it.
fn legacy_version(machine: &Machine) -> u8 {
    let groups = || machine.groups.values();
    if groups().any(|group| group.idle.is_some() || group.classic_consumers().next().is_some()) {
        return 4;
    }
    let has_staged = groups().any(|group| !group.staged.is_empty());
    if has_staged || !machine.transactions.is_empty() || !machine.ended.is_empty() {
        return 3;
    }
    if groups().any(|group| group.protocol != Protocol::Native) { 2 } else { 1 }
}

/// A map of the members. Each is followed by a map of its [`Holdings`].
struct Members;

/// For each partition: the epoch in which it was granted, and its revocation.
type Holdings = BTreeMap<Partition, (u32, Option<Revocation>)>;
type Revocations = BTreeMap<Partition, Revocation>;

impl Members {
    fn write(writer: &mut Writer, members: &BTreeMap<MemberId, Member>, revocations: &Revocations) {
        writer.length(members.len());
        for (id, member) in members {
            writer.write(id).write(member).length(member.holdings.len());
            for (partition, ownership) in &member.holdings {
                writer
                    .write(partition)
                    .write(&ownership.granted)
                    .option(revocations.get(partition));
            }
        }
    }

    fn read(
        reader: &mut Reader<'_>,
    ) -> Result<(BTreeMap<MemberId, Member>, Revocations), DecodeError> {
        let (mut members, mut revocations) = (BTreeMap::new(), Revocations::new());
        for (id, (mut member, holdings)) in reader.read::<BTreeMap<_, (Member, Holdings)>>()? {
            let revoked = holdings.values().filter_map(|(_, revocation)| revocation.as_ref());
            member.revoking_since = revoked.map(|revocation| revocation.since).min();
            for (partition, (granted, revocation)) in holdings {
                let revoking = revocation.is_some();
                member.holdings.insert(partition, Ownership { granted, revoking });
                revocations.extend(revocation.map(|revocation| (partition, revocation)));
            }
            members.insert(id, member);
        }
        Ok((members, revocations))
    }
}

/// A list of member ids whose count is a `u8`.
struct Replaced;

impl Replaced {
    fn write(writer: &mut Writer, members: &[MemberId]) {
        writer.write(&(members.len() as u8));
        members.iter().for_each(|member| member.write(writer));
    }

    fn read(reader: &mut Reader<'_>) -> Result<Vec<MemberId>, DecodeError> {
        let count = reader.read_if(|count: &mut u8| usize::from(*count) <= REPLACED_MAX)?;
        (0..count).map(|_| reader.read()).collect()
    }
}
