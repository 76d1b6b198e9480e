//! The formats of mirrors, in commands and in the metadata snapshot.
//!
//! ```text
//! change    tag u8 | fields in the order of the enum
//!             1 put   2 pause   3 resume   4 delete   5 create topic   6 adopt   7 promote
//!             8 copy security   9 record   10 reserve schema ids   11 drop queue   12 mark used
//!             13 inherit
//! settings  source_cluster text | topics text | groups text | 4 flags in the order of the struct
//! tables    list of (name text, settings, paused u8, finished u8, promoted list of text,
//!           copied security tables), by name
//!           list of (topic u128, mode u8, revision u64, mirror text, source_id u128, gap u64,
//!           gap_partitions u32), by topic
//! ```

use tidelog_types::{BrokerId, TopicId};

use super::{Mirror, MirrorChange, MirrorSettings, MirrorTables, Section, TopicMode};
use crate::DecodeError;
use crate::codec::{Reader, Writer};
use crate::metadata::security::{read_change, read_tables, write_change, write_tables};
use crate::partition::WriteMode;
use crate::queue::QueueId;

impl MirrorChange {
    pub(in crate::metadata) fn write(&self, writer: &mut Writer) {
        match self {
            Self::Put(settings) => settings.write(writer.tag(1)),
            Self::Pause => writer.u8(2),
            Self::Resume => writer.u8(3),
            Self::Delete => writer.u8(4),
            Self::CreateTopic { topic, source_id, name, partitions, configs, unreachable } => {
                writer.tag(5).u128(topic.0);
                writer.u128(*source_id);
                writer.text(name);
                writer.u32(*partitions);
                writer.list(configs.iter(), |writer, (key, value)| {
                    writer.text(key);
                    writer.text(value);
                });
                writer.list(unreachable.iter().map(|broker| broker.0), Writer::u32);
            }
            Self::Adopt(topics) => {
                writer.tag(6).list(topics.iter(), |writer, (topic, source_id)| {
                    writer.u128(topic.0);
                    writer.u128(*source_id);
                })
            }
            Self::Promote { topics, gap } => {
                writer.tag(7).list(topics.iter().map(|topic| topic.0), Writer::u128);
                writer.u64(*gap);
            }
            Self::CopySecurity(changes) => writer.tag(8).list(changes.iter(), write_change),
            Self::Record(section, changes) => {
                writer.tag(9).tag(*section as u8).list(changes.iter(), |writer, (key, value)| {
                    writer.text(key);
                    writer.option(value.as_deref(), Writer::text);
                })
            }
            Self::ReserveSchemaIds(last) => writer.tag(10).u32(*last),
            Self::DropQueue(id) => writer.tag(11).u64(id.0),
            Self::MarkUsed(topic) => writer.tag(12).u128(topic.0),
            Self::Inherit { source_cluster, is_first, changes } => {
                writer.tag(13).text(source_cluster);
                writer.flag(*is_first);
                writer.list(changes.iter(), write_change);
            }
        }
    }

    pub(in crate::metadata) fn read(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(match reader.u8()? {
            1 => Self::Put(MirrorSettings::read(reader)?),
            2 => Self::Pause,
            3 => Self::Resume,
            4 => Self::Delete,
            5 => Self::CreateTopic {
                topic: TopicId(reader.u128()?),
                source_id: reader.u128()?,
                name: reader.text()?,
                partitions: reader.u32()?,
                configs: reader.list(|reader| Ok((reader.text()?, reader.text()?)))?,
                unreachable: reader.list(|reader| reader.u32().map(BrokerId))?,
            },
            6 => Self::Adopt(reader.list(|reader| Ok((TopicId(reader.u128()?), reader.u128()?)))?),
            7 => Self::Promote {
                topics: reader.list(|reader| reader.u128().map(TopicId))?,
                gap: reader.u64()?,
            },
            8 => Self::CopySecurity(reader.list(read_change)?),
            9 => Self::Record(
                Section::read(reader)?,
                reader.list(|reader| Ok((reader.text()?, reader.option(Reader::text)?)))?,
            ),
            10 => Self::ReserveSchemaIds(reader.u32()?),
            11 => Self::DropQueue(QueueId(reader.u64()?)),
            12 => Self::MarkUsed(TopicId(reader.u128()?)),
            13 => Self::Inherit {
                source_cluster: reader.text()?,
                is_first: reader.flag()?,
                changes: reader.list(read_change)?,
            },
            _ => return Err(reader.malformed()),
        })
    }
}

impl MirrorSettings {
    fn write(&self, writer: &mut Writer) {
        for text in [&self.source_cluster, &self.topics, &self.groups] {
            writer.text(text);
        }
        for flag in
            [self.copies_schemas, self.copies_acls, self.copies_users, self.has_own_retention]
        {
            writer.flag(flag);
        }
    }

    fn read(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(Self {
            source_cluster: reader.text()?,
            topics: reader.text()?,
            groups: reader.text()?,
            copies_schemas: reader.flag()?,
            copies_acls: reader.flag()?,
            copies_users: reader.flag()?,
            has_own_retention: reader.flag()?,
        })
    }
}

impl MirrorTables {
    pub(in crate::metadata) fn write(&self, writer: &mut Writer) {
        writer.list(self.mirrors.iter(), |writer, (name, mirror)| {
            writer.text(name);
            mirror.settings.write(writer);
            writer.flag(mirror.is_paused);
            writer.flag(mirror.is_finished);
            writer.list(mirror.promoted.iter().map(|topic| topic.as_str()), Writer::text);
            write_tables(writer, &mirror.copied);
        });
        writer.list(self.topics.iter(), |writer, (id, mode)| {
            writer.u128(id.0);
            mode.mode.write(writer);
            writer.u64(mode.revision);
            writer.text(&mode.mirror);
            writer.u128(mode.source_id);
            writer.u64(mode.gap);
            writer.u32(mode.gap_partitions);
        });
    }

    pub(in crate::metadata) fn read(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(Self {
            mirrors: reader
                .ascending_by_key(|reader| Ok((reader.text()?, read_mirror(reader)?)))?,
            topics: reader
                .ascending_by_key(|reader| Ok((TopicId(reader.u128()?), read_mode(reader)?)))?,
        })
    }
}

fn read_mirror(reader: &mut Reader<'_>) -> Result<Mirror, DecodeError> {
    Ok(Mirror {
        settings: MirrorSettings::read(reader)?,
        is_paused: reader.flag()?,
        is_finished: reader.flag()?,
        promoted: reader.ascending(Reader::parse)?,
        copied: read_tables(reader)?,
    })
}

fn read_mode(reader: &mut Reader<'_>) -> Result<TopicMode, DecodeError> {
    Ok(TopicMode {
        mode: WriteMode::read(reader)?,
        revision: reader.u64()?,
        mirror: reader.text()?,
        source_id: reader.u128()?,
        gap: reader.u64()?,
        gap_partitions: reader.u32()?,
    })
}
