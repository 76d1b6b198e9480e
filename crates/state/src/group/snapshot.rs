//! The snapshot format of a coordinator.
//!
//! ```text
//! version u8 = 1 to 4
//! applied      option (term u64, index u64)
//! retired_epoch u32
//! groups       list, by id, of (id text, epoch u32, topics, names, members, offsets, seek,
//!              protocol, staged, idle)
//!   topics     as in a command
//!   names      list of (topic u128, name text), by topic
//!   members    list, by id, of (id text, instance option text, client_id text, subscription,
//!              session_timeout_ms u32, rebalance_timeout_ms u32, epoch u32, revision u64,
//!              replaced (count u8, text ...), holdings)
//!   holdings   list of (topic u128, partition u32, granted u32, revocation option), ascending
//!   revocation to option text | since i64 | fenced u8
//!   offsets    list of (topic u128, partition u32, committed), ascending
//!   committed  offset u64 | leader_epoch option i32 | metadata text | time i64
//!   seek       option (token u128, before list of option committed)
//!   protocol   since version 2, see `kafka/snapshot.rs`
//!   staged     since version 3: list, by producer, of (producer i64, number u32, list of (offset
//!              as in a command, may_decrease u8, epoch u32))
//!   idle       since version 4: option (mark u64, time_ms u64)
//! since version 3:
//! table        see `transaction/encoding.rs`
//! ended        list of (producer i64, epoch i16, number u32, order u64), by producer
//! ```
//!
//! Version 4 is written only if a group is mixed or its idle time is being counted, version 3 only
//! if there is state from transactions, and version 2 only if there is state from Kafka clients.
//! So older brokers can still read the snapshots during an upgrade.

use std::collections::BTreeMap;
use std::sync::Arc;

use tidelog_types::{GroupName, InstanceId, MemberId, Offset, Timestamp, TopicId};

use super::consumer_group::{LastSeek, Revocation};
use super::encoding::{
    read_partition, read_subscription, read_timeout, read_topics, write_partition,
    write_subscription, write_timeout, write_topics,
};
use super::idle::{read_idle, write_idle};
use super::kafka::Protocol;
use super::kafka::snapshot::{read_protocol, write_protocol};
use super::staged::{read_staged, write_staged};
use super::{
    Committed, GROUPS_MAX, Group, Machine, Member, OFFSET_METADATA_BYTES_MAX, Ownership, Partition,
    REPLACED_MAX,
};
use crate::DecodeError;
use crate::codec::{Reader, Writer};
use crate::transaction::{Ended, Table};

/// The newest snapshot version that this build reads and writes.
pub const VERSION: u8 = 4;

/// The lowest version that can hold the machine's state.
fn version(machine: &Machine) -> u8 {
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

pub(super) fn encode(machine: &Machine) -> Vec<u8> {
    let version = version(machine);
    let mut writer = Writer::new(version);
    writer.option(machine.applied, Writer::position);
    writer.u32(machine.retired_epoch);
    writer.list(machine.groups.iter(), |writer, (name, group)| {
        writer.text(name.as_str());
        write_group(writer, group);
        if version >= 2 {
            write_protocol(writer, &group.protocol, version);
        }
        if version >= 3 {
            write_staged(writer, &group.staged);
        }
        if version >= 4 {
            writer.option(group.idle, write_idle);
        }
    });
    if version >= 3 {
        machine.transactions.write(&mut writer);
        machine.ended.write(&mut writer);
    }
    writer.finish()
}

pub(super) fn decode(bytes: &[u8]) -> Result<Machine, DecodeError> {
    let mut reader = Reader::new("group snapshot", VERSION, bytes)?;
    let applied = reader.option(Reader::position)?;
    let retired_epoch = reader.u32()?;
    let groups: BTreeMap<GroupName, _> =
        reader.ascending_by_key(|reader| Ok((reader.parse()?, Arc::new(read_group(reader)?))))?;
    let (transactions, ended) = match reader.version() {
        3.. => (Table::read(&mut reader)?, Ended::read(&mut reader)?),
        _ => Default::default(),
    };
    let malformed = reader.malformed();
    reader.finish()?;
    if groups.len() > GROUPS_MAX
        || !groups.values().all(|group| !group.is_unused() && group.is_consistent())
    {
        return Err(malformed);
    }
    Ok(Machine { applied, groups, retired_epoch, transactions, ended })
}

fn write_group(writer: &mut Writer, group: &Group) {
    writer.u32(group.epoch);
    write_topics(writer, &group.topics);
    writer.list(group.names.iter(), |writer, (topic, name)| {
        writer.u128(topic.0);
        writer.text(name.as_str());
    });
    writer.list(group.members.iter(), |writer, (id, member)| {
        writer.text(id.as_str());
        write_member(writer, member, &group.revocations);
    });
    writer.list(group.offsets.iter(), |writer, (partition, committed)| {
        write_partition(writer, partition);
        write_committed(writer, committed);
    });
    writer.option(group.seek.as_ref(), |writer, seek| {
        writer.u128(seek.token);
        writer.list(seek.before.iter(), |writer, before| {
            writer.option(before.as_ref(), write_committed);
        });
    });
}

fn read_group(reader: &mut Reader<'_>) -> Result<Group, DecodeError> {
    let epoch = reader.u32()?;
    let topics = read_topics(reader)?;
    let names = reader.ascending_by_key(|reader| Ok((TopicId(reader.u128()?), reader.parse()?)))?;
    let mut revocations = BTreeMap::new();
    let members = reader
        .ascending_by_key(|reader| Ok((reader.parse()?, read_member(reader, &mut revocations)?)))?;
    let offsets =
        reader.ascending_by_key(|reader| Ok((read_partition(reader)?, read_committed(reader)?)))?;
    let seek = reader.option(|reader| {
        let token = reader.u128()?;
        Ok(LastSeek { token, before: reader.list(|reader| reader.option(read_committed))? })
    })?;
    let protocol = if reader.version() >= 2 { read_protocol(reader)? } else { Protocol::Native };
    let staged = if reader.version() >= 3 { read_staged(reader)? } else { BTreeMap::new() };
    let idle = if reader.version() >= 4 { reader.option(read_idle)? } else { None };
    Ok(Group { epoch, members, topics, names, revocations, offsets, seek, protocol, staged, idle })
}

fn write_member(
    writer: &mut Writer,
    member: &Member,
    revocations: &BTreeMap<Partition, Revocation>,
) {
    writer.option(member.instance.as_ref().map(InstanceId::as_str), Writer::text);
    writer.text(&member.client_id);
    write_subscription(writer, &member.subscription);
    write_timeout(writer, member.session_timeout);
    write_timeout(writer, member.rebalance_timeout);
    writer.u32(member.epoch);
    writer.u64(member.revision);
    writer.u8(member.replaced.len() as u8);
    member.replaced.iter().for_each(|replaced| writer.text(replaced.as_str()));
    writer.list(member.holdings.iter(), |writer, (partition, holding)| {
        write_partition(writer, partition);
        writer.u32(holding.granted);
        writer.option(revocations.get(partition), |writer, revocation| {
            writer.option(revocation.to.as_ref().map(MemberId::as_str), Writer::text);
            writer.i64(revocation.since.0);
            writer.flag(revocation.fenced);
        });
    });
}

fn read_member(
    reader: &mut Reader<'_>,
    revocations: &mut BTreeMap<Partition, Revocation>,
) -> Result<Member, DecodeError> {
    let instance = reader.option(Reader::parse)?;
    let client_id = reader.text()?;
    let subscription = read_subscription(reader)?;
    let session_timeout = read_timeout(reader)?;
    let rebalance_timeout = read_timeout(reader)?;
    let epoch = reader.u32()?;
    let revision = reader.u64()?;
    let replaced = usize::from(reader.u8()?);
    if replaced > REPLACED_MAX {
        return Err(reader.malformed());
    }
    let replaced = (0..replaced).map(|_| reader.parse()).collect::<Result<_, _>>()?;
    let mut revoking_since: Option<Timestamp> = None;
    let holdings = reader.ascending_by_key(|reader| {
        let partition = read_partition(reader)?;
        let granted = reader.u32()?;
        let revocation = reader.option(read_revocation)?;
        let revoking = revocation.is_some();
        if let Some(revocation) = revocation {
            revoking_since =
                Some(revoking_since.map_or(revocation.since, |since| since.min(revocation.since)));
            revocations.insert(partition, revocation);
        }
        Ok((partition, Ownership { granted, revoking }))
    })?;
    Ok(Member {
        instance,
        client_id,
        subscription,
        session_timeout,
        rebalance_timeout,
        epoch,
        revision,
        holdings,
        revoking_since,
        replaced,
    })
}

fn read_revocation(reader: &mut Reader<'_>) -> Result<Revocation, DecodeError> {
    let to = reader.option(Reader::parse)?;
    let since = Timestamp(reader.i64()?);
    Ok(Revocation { to, since, fenced: reader.flag()? })
}

fn write_committed(writer: &mut Writer, committed: &Committed) {
    writer.u64(committed.offset.0);
    writer.option(committed.leader_epoch, Writer::i32);
    writer.text(&committed.metadata);
    writer.i64(committed.time.0);
}

fn read_committed(reader: &mut Reader<'_>) -> Result<Committed, DecodeError> {
    let committed = Committed {
        offset: Offset(reader.u64()?),
        leader_epoch: reader.option(Reader::i32)?,
        metadata: reader.text()?,
        time: Timestamp(reader.i64()?),
    };
    let allowed =
        committed.offset.to_wire() >= 0 && committed.metadata.len() <= OFFSET_METADATA_BYTES_MAX;
    if allowed { Ok(committed) } else { Err(reader.malformed()) }
}
