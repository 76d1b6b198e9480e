//! A group's Kafka state in a snapshot. `encoding.rs` shows the settings and the assignor.
//!
//! ```text
//! protocol     0 (native), 1 | consumers, or 2 | classic
//! consumers    list, by id, of (id text, assignor, client_host text, is_suspended u8,
//!              since version 4: option mixed)
//!   mixed      settings | generation u32 | assigned list of (topic u128, partition u32), ascending
//! classic      phase u8 | generation u32 | protocol_type text | protocol option text
//!              | leader option text | members
//!   phase      0 empty, 1 preparing, 2 completing, 3 stable
//!   members    list, by id, of (id text, settings, assignment bytes, has_joined u8)
//! ```

use tidelog_types::MemberId;

use super::encoding::{read_assignor, read_bytes, read_settings, write_assignor, write_settings};
use super::{ClassicConsumer, ClassicGroup, ClassicMember, KafkaConsumer, Phase, Protocol};
use crate::DecodeError;
use crate::codec::{Reader, Writer};
use crate::group::encoding::{read_partitions, write_partition};

pub(in crate::group) fn write_protocol(writer: &mut Writer, protocol: &Protocol, version: u8) {
    match protocol {
        Protocol::Native => writer.u8(0),
        Protocol::Consumer(consumers) => {
            writer.u8(1);
            writer.list(consumers.iter(), |writer, (id, consumer)| {
                writer.text(id.as_str());
                write_assignor(writer, consumer.assignor);
                writer.text(&consumer.client_host);
                writer.flag(consumer.is_suspended);
                if version >= 4 {
                    writer.option(consumer.classic.as_ref(), write_mixed);
                }
            });
        }
        Protocol::Classic(classic) => {
            writer.u8(2);
            write_classic(writer, classic);
        }
    }
}

pub(in crate::group) fn read_protocol(reader: &mut Reader<'_>) -> Result<Protocol, DecodeError> {
    Ok(match reader.u8()? {
        0 => Protocol::Native,
        1 => Protocol::Consumer(
            reader.ascending_by_key(|reader| Ok((reader.parse()?, read_consumer(reader)?)))?,
        ),
        2 => Protocol::Classic(read_classic(reader)?),
        _ => return Err(reader.malformed()),
    })
}

fn read_consumer(reader: &mut Reader<'_>) -> Result<KafkaConsumer, DecodeError> {
    Ok(KafkaConsumer {
        assignor: read_assignor(reader)?,
        client_host: reader.text()?,
        is_suspended: reader.flag()?,
        classic: if reader.version() >= 4 { reader.option(read_mixed)? } else { None },
    })
}

fn write_mixed(writer: &mut Writer, consumer: &ClassicConsumer) {
    write_settings(writer, &consumer.settings);
    writer.u32(consumer.generation);
    writer.list(consumer.assigned.iter(), write_partition);
}

fn read_mixed(reader: &mut Reader<'_>) -> Result<ClassicConsumer, DecodeError> {
    Ok(ClassicConsumer {
        settings: read_settings(reader)?,
        generation: reader.u32()?,
        assigned: read_partitions(reader)?,
    })
}

fn write_classic(writer: &mut Writer, classic: &ClassicGroup) {
    writer.u8(match classic.phase {
        Phase::Empty => 0,
        Phase::Preparing => 1,
        Phase::Completing => 2,
        Phase::Stable => 3,
    });
    writer.u32(classic.generation);
    writer.text(&classic.protocol_type);
    writer.option(classic.protocol(), Writer::text);
    writer.option(classic.leader().map(MemberId::as_str), Writer::text);
    writer.list(classic.members(), |writer, (id, member)| {
        writer.text(id.as_str());
        write_settings(writer, &member.settings);
        writer.blob(&member.assignment);
        writer.flag(member.has_joined);
    });
}

fn read_classic(reader: &mut Reader<'_>) -> Result<ClassicGroup, DecodeError> {
    Ok(ClassicGroup {
        phase: match reader.u8()? {
            0 => Phase::Empty,
            1 => Phase::Preparing,
            2 => Phase::Completing,
            3 => Phase::Stable,
            _ => return Err(reader.malformed()),
        },
        generation: reader.u32()?,
        protocol_type: reader.text()?,
        protocol: reader.option(Reader::text)?,
        leader: reader.option(Reader::parse)?,
        members: reader.ascending_by_key(|reader| Ok((reader.parse()?, read_member(reader)?)))?,
    })
}

fn read_member(reader: &mut Reader<'_>) -> Result<ClassicMember, DecodeError> {
    Ok(ClassicMember {
        settings: read_settings(reader)?,
        assignment: read_bytes(reader)?,
        has_joined: reader.flag()?,
    })
}
