//! The format of the commands in the metadata log.
//!
//! ```text
//! version u8 = 1 | tag u8 | body, fields in the order of the enum
//!   1 form cluster      4 create topic     7 report leaders
//!   2 register broker   5 delete topic     8 report deleted
//!   3 renew broker      6 set configs      9 allocate producer ids
//!   10 add partitions   11 move partitions    12 report members
//!   13 report left        14 drain broker       15 remove broker
//!   16 finalize upgrade   17 form cluster at a level above the first: cluster, level, brokers
//!   18 join broker      19 create assigned (target 0: new topic, 1: existing topic)
//!   20 change security (see `security/encoding.rs`)
//!   21 change queues (see `queues/encoding.rs`)
//!   22 change schemas (see `schemas/encoding.rs`)
//!   23 change mirror (see `mirrors/encoding.rs`)
//!   24 set read-only
//!   25 change tiering (see `tiering/encoding.rs`)
//! ```
//!
//! A broker's software version is encoded as an extra address; see `software.rs`.

use tidelog_types::{
    BrokerId, FeatureLevel, Incarnation, NodeId, PartitionId, RaftGroupId, Term, TopicId,
};

use super::security::{read_change, write_change};
use super::{
    Address, AssignmentTarget, BrokerSpec, ClusterId, Command, ConfigChange, ConfigScope,
    LeaderReport, MembersReport, MirrorChange, PartitionMove, QueueChange, SchemaChange, Software,
    TieringChange,
};
use crate::DecodeError;
use crate::codec::{Reader, Writer};

const VERSION: u8 = 1;

impl Command {
    /// Encodes the command for the Raft log.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let mut writer = Writer::new(VERSION);
        write_command(&mut writer, self);
        writer.finish()
    }

    /// The inverse of [`Command::encode`].
    ///
    /// # Errors
    /// If the bytes are malformed or have a newer format version.
    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        Reader::new("metadata command", VERSION, bytes)?.read_all(read_command)
    }
}

fn write_command(writer: &mut Writer, command: &Command) {
    match command {
        Command::FormCluster { cluster, level, brokers } => {
            // At the lowest feature level, use the encoding without a level field, so that older
            // brokers can read the command.
            let has_level = *level != FeatureLevel::FIRST;
            writer.u8(if has_level { 17 } else { 1 });
            writer.u128(cluster.0);
            if has_level {
                writer.u32(level.0);
            }
            writer.list(brokers.iter(), write_broker);
        }
        Command::RegisterBroker { broker } => write_broker(writer.tag(2), broker),
        Command::RenewBroker { broker, token } => {
            writer.tag(3).u32(broker.0);
            writer.u128(*token);
        }
        Command::CreateTopic {
            topic,
            name,
            partitions,
            replication_factor,
            configs,
            rotation,
            unreachable,
        } => {
            writer.tag(4).u128(topic.0);
            writer.text(name);
            writer.option(*partitions, Writer::u32);
            writer.option(*replication_factor, Writer::u32);
            write_configs(writer, configs);
            writer.u32(*rotation);
            write_broker_ids(writer, unreachable);
        }
        Command::DeleteTopic { topic } => writer.tag(5).u128(topic.0),
        Command::SetConfigs { scope, changes } => {
            writer.u8(6);
            let topic = match scope {
                ConfigScope::Cluster => None,
                ConfigScope::Topic(topic) => Some(topic.0),
            };
            writer.option(topic, Writer::u128);
            writer.list(changes.iter(), |writer, change| {
                writer.text(&change.key);
                writer.option(change.value.as_deref(), Writer::text);
            });
        }
        Command::ReportLeaders { reports } => {
            writer.tag(7).list(reports.iter(), |writer, report| {
                write_group(writer, report.group);
                writer.u64(report.term.0);
                writer.u64(report.leader.to_u64());
            });
        }
        Command::ReportDeleted { node, topics } => {
            writer.tag(8).u64(node.to_u64());
            writer.list(topics.iter(), |writer, topic| writer.u128(topic.0));
        }
        Command::AllocateProducerIds { broker } => writer.tag(9).u32(broker.0),
        Command::AddPartitions { topic, partitions, rotation, unreachable } => {
            writer.tag(10).u128(topic.0);
            writer.u32(*partitions);
            writer.u32(*rotation);
            write_broker_ids(writer, unreachable);
        }
        Command::MovePartitions { moves } => {
            writer.tag(11).list(moves.iter(), |writer, one| {
                write_group(writer, one.group);
                write_broker_ids(writer, &one.replicas);
            });
        }
        Command::ReportMembers { reports } => {
            writer.tag(12).list(reports.iter(), |writer, report| {
                write_group(writer, report.group);
                writer.position(report.at);
                writer.list(report.voters.iter(), |writer, node| writer.u64(node.to_u64()));
                writer.u32(report.revision);
            });
        }
        Command::ReportLeft { node, groups } => {
            writer.tag(13).u64(node.to_u64());
            writer.list(groups.iter(), |writer, group| write_group(writer, *group));
        }
        Command::DrainBroker { broker, draining } => {
            writer.tag(14).u32(broker.0);
            writer.flag(*draining);
        }
        Command::RemoveBroker { broker } => writer.tag(15).u32(broker.0),
        Command::FinalizeUpgrade { level } => writer.tag(16).u32(level.0),
        Command::JoinBroker { token } => writer.tag(18).u128(*token),
        Command::CreateAssigned { topic, target, assignments, unreachable } => {
            writer.tag(19).u128(topic.0);
            write_target(writer, target);
            writer.list(assignments.iter(), |writer, replicas| write_broker_ids(writer, replicas));
            write_broker_ids(writer, unreachable);
        }
        Command::ChangeSecurity { changes } => writer.tag(20).list(changes.iter(), write_change),
        Command::ChangeQueues { change } => change.write(writer.tag(21)),
        Command::ChangeSchemas { change } => change.write(writer.tag(22)),
        Command::ChangeMirror { name, change } => {
            writer.tag(23).text(name);
            change.write(writer);
        }
        Command::SetReadOnly { topics, is_read_only } => {
            writer.tag(24).list(topics.iter().map(|topic| topic.0), Writer::u128);
            writer.flag(*is_read_only);
        }
        Command::ChangeTiering { change } => change.write(writer.tag(25)),
    }
}

fn read_command(reader: &mut Reader<'_>) -> Result<Command, DecodeError> {
    Ok(match reader.u8()? {
        1 => Command::FormCluster {
            cluster: ClusterId(reader.u128()?),
            level: FeatureLevel::FIRST,
            brokers: reader.list(read_broker)?,
        },
        2 => Command::RegisterBroker { broker: read_broker(reader)? },
        3 => Command::RenewBroker { broker: BrokerId(reader.u32()?), token: reader.u128()? },
        4 => Command::CreateTopic {
            topic: TopicId(reader.u128()?),
            name: reader.text()?,
            partitions: reader.option(Reader::u32)?,
            replication_factor: reader.option(Reader::u32)?,
            configs: read_configs(reader)?,
            rotation: reader.u32()?,
            unreachable: read_broker_ids(reader)?,
        },
        5 => Command::DeleteTopic { topic: TopicId(reader.u128()?) },
        6 => Command::SetConfigs {
            scope: match reader.option(Reader::u128)? {
                None => ConfigScope::Cluster,
                Some(topic) => ConfigScope::Topic(TopicId(topic)),
            },
            changes: reader.list(|reader| {
                Ok(ConfigChange { key: reader.text()?, value: reader.option(Reader::text)? })
            })?,
        },
        7 => Command::ReportLeaders { reports: reader.list(read_report)? },
        8 => Command::ReportDeleted {
            node: NodeId::from_u64(reader.u64()?),
            topics: reader.list(|reader| reader.u128().map(TopicId))?,
        },
        9 => Command::AllocateProducerIds { broker: BrokerId(reader.u32()?) },
        10 => Command::AddPartitions {
            topic: TopicId(reader.u128()?),
            partitions: reader.u32()?,
            rotation: reader.u32()?,
            unreachable: read_broker_ids(reader)?,
        },
        11 => Command::MovePartitions {
            moves: reader.list(|reader| {
                let group = read_group(reader)?;
                let replicas = read_broker_ids(reader)?;
                Ok(PartitionMove { group, replicas })
            })?,
        },
        12 => Command::ReportMembers { reports: reader.list(read_members)? },
        13 => Command::ReportLeft {
            node: NodeId::from_u64(reader.u64()?),
            groups: reader.list(read_group)?,
        },
        14 => Command::DrainBroker { broker: BrokerId(reader.u32()?), draining: reader.flag()? },
        15 => Command::RemoveBroker { broker: BrokerId(reader.u32()?) },
        16 => Command::FinalizeUpgrade { level: FeatureLevel(reader.u32()?) },
        17 => Command::FormCluster {
            cluster: ClusterId(reader.u128()?),
            level: read_raised_level(reader)?,
            brokers: reader.list(read_broker)?,
        },
        18 => Command::JoinBroker { token: reader.u128()? },
        19 => Command::CreateAssigned {
            topic: TopicId(reader.u128()?),
            target: read_target(reader)?,
            assignments: reader.list(read_broker_ids)?,
            unreachable: read_broker_ids(reader)?,
        },
        20 => Command::ChangeSecurity { changes: reader.list(read_change)? },
        21 => Command::ChangeQueues { change: QueueChange::read(reader)? },
        22 => Command::ChangeSchemas { change: SchemaChange::read(reader)? },
        23 => Command::ChangeMirror { name: reader.text()?, change: MirrorChange::read(reader)? },
        24 => Command::SetReadOnly {
            topics: reader.list(|reader| reader.u128().map(TopicId))?,
            is_read_only: reader.flag()?,
        },
        25 => Command::ChangeTiering { change: TieringChange::read(reader)? },
        _ => return Err(reader.malformed()),
    })
}

fn write_target(writer: &mut Writer, target: &AssignmentTarget) {
    match target {
        AssignmentTarget::NewTopic { name, configs } => {
            writer.tag(0).text(name);
            write_configs(writer, configs);
        }
        AssignmentTarget::ExistingTopic { first_partition } => writer.tag(1).u32(*first_partition),
    }
}

fn read_target(reader: &mut Reader<'_>) -> Result<AssignmentTarget, DecodeError> {
    match reader.u8()? {
        0 => {
            Ok(AssignmentTarget::NewTopic { name: reader.text()?, configs: read_configs(reader)? })
        }
        1 => Ok(AssignmentTarget::ExistingTopic { first_partition: reader.u32()? }),
        _ => Err(reader.malformed()),
    }
}

fn write_configs(writer: &mut Writer, configs: &[(String, String)]) {
    writer.list(configs.iter(), |writer, (key, value)| {
        writer.text(key);
        writer.text(value);
    });
}

fn read_configs(reader: &mut Reader<'_>) -> Result<Vec<(String, String)>, DecodeError> {
    reader.list(|reader| Ok((reader.text()?, reader.text()?)))
}

fn write_broker_ids(writer: &mut Writer, brokers: &[BrokerId]) {
    writer.list(brokers.iter(), |writer, broker| writer.u32(broker.0));
}

fn read_broker_ids(reader: &mut Reader<'_>) -> Result<Vec<BrokerId>, DecodeError> {
    reader.list(|reader| reader.u32().map(BrokerId))
}

fn write_group(writer: &mut Writer, group: RaftGroupId) {
    writer.u128(group.topic.0);
    writer.u32(group.partition.0);
}

fn read_group(reader: &mut Reader<'_>) -> Result<RaftGroupId, DecodeError> {
    Ok(RaftGroupId::new(TopicId(reader.u128()?), PartitionId(reader.u32()?)))
}

fn read_members(reader: &mut Reader<'_>) -> Result<MembersReport, DecodeError> {
    Ok(MembersReport {
        group: read_group(reader)?,
        at: reader.position()?,
        voters: reader.list(|reader| reader.u64().map(NodeId::from_u64))?,
        revision: reader.u32()?,
    })
}

fn read_report(reader: &mut Reader<'_>) -> Result<LeaderReport, DecodeError> {
    Ok(LeaderReport {
        group: read_group(reader)?,
        term: Term(reader.u64()?),
        leader: NodeId::from_u64(reader.u64()?),
    })
}

fn write_broker(writer: &mut Writer, broker: &BrokerSpec) {
    writer.u32(broker.id.0);
    writer.u32(broker.incarnation.0);
    write_registration(writer, broker.rack.as_deref(), &broker.addresses, broker.software.as_ref());
}

fn read_broker(reader: &mut Reader<'_>) -> Result<BrokerSpec, DecodeError> {
    let id = BrokerId(reader.u32()?);
    let incarnation = Incarnation(reader.u32()?);
    let (rack, addresses, software) = read_registration(reader)?;
    Ok(BrokerSpec { id, incarnation, rack, addresses, software })
}

/// Reads a feature level, and rejects the lowest level. That level is encoded by leaving the field
/// out, and must not have a second encoding.
pub(super) fn read_raised_level(reader: &mut Reader<'_>) -> Result<FeatureLevel, DecodeError> {
    let level = FeatureLevel(reader.u32()?);
    if level == FeatureLevel::FIRST { Err(reader.malformed()) } else { Ok(level) }
}

pub(super) fn write_registration(
    writer: &mut Writer,
    rack: Option<&str>,
    addresses: &[Address],
    software: Option<&Software>,
) {
    writer.option(rack, Writer::text);
    let software = software.map(Software::to_address);
    let addresses: Vec<&Address> = addresses.iter().chain(&software).collect();
    writer.list(addresses.into_iter(), |writer, address| {
        writer.text(&address.listener);
        writer.text(&address.host);
        writer.u32(u32::from(address.port));
    });
}

/// A broker's rack, addresses and software.
type Registration = (Option<String>, Vec<Address>, Option<Software>);

pub(super) fn read_registration(reader: &mut Reader<'_>) -> Result<Registration, DecodeError> {
    let rack = reader.option(Reader::text)?;
    let mut addresses = reader.list(|reader| {
        let (listener, host) = (reader.text()?, reader.text()?);
        let port = u16::try_from(reader.u32()?).map_err(|_| reader.malformed())?;
        Ok(Address { listener, host, port })
    })?;
    // A broker's software version is encoded as an extra, last address. If the last address doesn't
    // parse as a version, keep it as an ordinary address, as older builds do.
    let software = match addresses.last().and_then(Software::from_address) {
        None => None,
        software => {
            addresses.pop();
            software
        }
    };
    Ok((rack, addresses, software))
}
