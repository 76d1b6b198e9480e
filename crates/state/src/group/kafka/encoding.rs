//! The encoding of a [`KafkaCommand`]. `../command.rs` shows the parts that native commands share.
//!
//! ```text
//! tag u8 | body, fields in the order of the enum
//!   1 classic join     5 consumer join       9 upgrade      13 expire offsets
//!   2 complete join    6 consumer suspend   10 mixed join
//!   3 classic sync     7 commit             11 downgrade
//!   4 classic leave    8 forget             12 count idle
//!
//! settings     instance option text | client_id text | client_host text | session_timeout_ms u32
//!              | rebalance_timeout_ms u32 | protocols list of (name text, metadata bytes)
//! assignments  list of (member text, assignment bytes), by member
//! assignor     u8: 0 none, 1 uniform, 2 range
//! searched     list of text, ascending
//! interval     milliseconds u64
//! bytes        length u32 | bytes
//! ```

use std::time::Duration;

use bytes::Bytes;
use tidelog_types::{InstanceId, LogIndex, MemberId, TopicName};

use super::{Assignor, ClassicSettings, KafkaCommand};
use crate::DecodeError;
use crate::codec::{Reader, Writer};
use crate::group::command::{read_join, read_offset, write_join, write_offset};
use crate::group::encoding::{read_timeout, read_topics, write_timeout, write_topics};
use crate::group::idle::millis;

pub(in crate::group) fn write_command(writer: &mut Writer, command: &KafkaCommand) {
    match command {
        KafkaCommand::ClassicJoin { member, is_new, protocol_type, settings } => {
            writer.u8(1);
            writer.text(member.as_str());
            writer.flag(*is_new);
            writer.text(protocol_type);
            write_settings(writer, settings);
        }
        KafkaCommand::CompleteJoin { generation } => {
            writer.u8(2);
            writer.u32(*generation);
        }
        KafkaCommand::ClassicSync { member, generation, assignments } => {
            writer.u8(3);
            writer.text(member.as_str());
            writer.u32(*generation);
            writer.list(assignments.iter(), |writer, (member, assignment)| {
                writer.text(member.as_str());
                writer.blob(assignment);
            });
        }
        KafkaCommand::ClassicLeave { members } => {
            writer.u8(4);
            writer.list(members.iter().map(MemberId::as_str), Writer::text);
        }
        KafkaCommand::ConsumerJoin { join, topics, assignor, client_host } => {
            writer.u8(5);
            write_join(writer, join);
            write_topics(writer, topics);
            write_assignor(writer, *assignor);
            writer.text(client_host);
        }
        KafkaCommand::ConsumerSuspend { member } => {
            writer.u8(6);
            writer.text(member.as_str());
        }
        KafkaCommand::Commit { member, instance, generation, offsets } => {
            writer.u8(7);
            writer.option(member.as_ref().map(MemberId::as_str), Writer::text);
            writer.option(instance.as_ref().map(InstanceId::as_str), Writer::text);
            writer.option(*generation, Writer::u32);
            writer.list(offsets.iter(), write_offset);
        }
        KafkaCommand::Forget => writer.u8(8),
        KafkaCommand::Upgrade { join, topics, assignor, client_host, searched } => {
            writer.u8(9);
            write_join(writer, join);
            write_topics(writer, topics);
            write_assignor(writer, *assignor);
            writer.text(client_host);
            writer.list(searched.iter().map(TopicName::as_str), Writer::text);
        }
        KafkaCommand::MixedJoin { member, is_new, settings, topics } => {
            writer.u8(10);
            writer.text(member.as_str());
            writer.flag(*is_new);
            write_settings(writer, settings);
            write_topics(writer, topics);
        }
        KafkaCommand::Downgrade => writer.u8(11),
        KafkaCommand::CountIdle { since, interval } => {
            writer.u8(12);
            writer.option(since.map(|mark| mark.0), Writer::u64);
            writer.u64(millis(*interval));
        }
        KafkaCommand::ExpireOffsets { mark } => writer.tag(13).u64(mark.0),
    }
}

pub(in crate::group) fn read_command(reader: &mut Reader<'_>) -> Result<KafkaCommand, DecodeError> {
    Ok(match reader.u8()? {
        1 => KafkaCommand::ClassicJoin {
            member: reader.parse()?,
            is_new: reader.flag()?,
            protocol_type: reader.text()?,
            settings: read_settings(reader)?,
        },
        2 => KafkaCommand::CompleteJoin { generation: reader.u32()? },
        3 => KafkaCommand::ClassicSync {
            member: reader.parse()?,
            generation: reader.u32()?,
            assignments: reader
                .ascending_by_key(|reader| Ok((reader.parse()?, read_bytes(reader)?)))?,
        },
        4 => KafkaCommand::ClassicLeave { members: reader.ascending(Reader::parse)? },
        5 => KafkaCommand::ConsumerJoin {
            join: read_join(reader)?,
            topics: read_topics(reader)?,
            assignor: read_assignor(reader)?,
            client_host: reader.text()?,
        },
        6 => KafkaCommand::ConsumerSuspend { member: reader.parse()? },
        7 => KafkaCommand::Commit {
            member: reader.option(Reader::parse)?,
            instance: reader.option(Reader::parse)?,
            generation: reader.option(Reader::u32)?,
            offsets: reader.list(read_offset)?,
        },
        8 => KafkaCommand::Forget,
        9 => KafkaCommand::Upgrade {
            join: read_join(reader)?,
            topics: read_topics(reader)?,
            assignor: read_assignor(reader)?,
            client_host: reader.text()?,
            searched: reader.ascending(Reader::parse)?,
        },
        10 => KafkaCommand::MixedJoin {
            member: reader.parse()?,
            is_new: reader.flag()?,
            settings: read_settings(reader)?,
            topics: read_topics(reader)?,
        },
        11 => KafkaCommand::Downgrade,
        12 => KafkaCommand::CountIdle {
            since: reader.option(Reader::u64)?.map(LogIndex),
            interval: Duration::from_millis(reader.u64()?),
        },
        13 => KafkaCommand::ExpireOffsets { mark: LogIndex(reader.u64()?) },
        _ => return Err(reader.malformed()),
    })
}

pub(super) fn write_settings(writer: &mut Writer, settings: &ClassicSettings) {
    writer.option(settings.instance.as_ref().map(InstanceId::as_str), Writer::text);
    writer.text(&settings.client_id);
    writer.text(&settings.client_host);
    write_timeout(writer, settings.session_timeout);
    write_timeout(writer, settings.rebalance_timeout);
    writer.list(settings.protocols.iter(), |writer, (name, metadata)| {
        writer.text(name);
        writer.blob(metadata);
    });
}

pub(super) fn read_settings(reader: &mut Reader<'_>) -> Result<ClassicSettings, DecodeError> {
    Ok(ClassicSettings {
        instance: reader.option(Reader::parse)?,
        client_id: reader.text()?,
        client_host: reader.text()?,
        session_timeout: read_timeout(reader)?,
        rebalance_timeout: read_timeout(reader)?,
        protocols: reader.list(|reader| Ok((reader.text()?, read_bytes(reader)?)))?,
    })
}

pub(super) fn write_assignor(writer: &mut Writer, assignor: Option<Assignor>) {
    writer.u8(match assignor {
        None => 0,
        Some(Assignor::Uniform) => 1,
        Some(Assignor::Range) => 2,
    });
}

pub(super) fn read_assignor(reader: &mut Reader<'_>) -> Result<Option<Assignor>, DecodeError> {
    match reader.u8()? {
        0 => Ok(None),
        1 => Ok(Some(Assignor::Uniform)),
        2 => Ok(Some(Assignor::Range)),
        _ => Err(reader.malformed()),
    }
}

pub(super) fn read_bytes(reader: &mut Reader<'_>) -> Result<Bytes, DecodeError> {
    reader.blob().map(Bytes::copy_from_slice)
}
