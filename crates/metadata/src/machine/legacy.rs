//! The legacy layouts of the metadata. They are frozen.
//!
//! A snapshot has the lowest version that can hold its state, so that older builds can read it.
//!
//! | Version | Adds |
//! |---|---|
//! | 2, 3 | moves, and then drains and removals. A cluster at the first feature level writes version 3. |
//! | 4 | the feature level |
//! | 5 | the configs of the feature level `kafka` |
//! | 6, 7, 8 | removal times, the security tables and the queue tables |
//! | 9 | the schemas, and the configs for keys and schemas. The queue tables become an option. |
//! | 10 | at the end, the `permissions` of `queues/legacy.rs` |
//! | 11 | queues with priorities or a byte limit |
//! | 12 | A snapshot of an earlier version is stored as bytes, and the mirror tables follow. |
//! | 13 | the tiering tables |
//! | 14 | the `routes` of `queues/legacy.rs` |
//! | 15 | the `backups` of `tiering/legacy.rs` |
//! | 16 | the mirrors' ledgers |

use std::sync::Arc;

use tidelog_state::codec::{DecodeError, Reader, Writer};
use tidelog_types::FeatureLevel;

use crate::mirrors::Ledgers;
use crate::{Command, ConfigOverrides, Machine, QueueTables, TieringTables};

/// The last legacy version of a snapshot.
pub(crate) const VERSION: u8 = 16;
/// The last version that does not wrap another snapshot.
const INNER_VERSION: u8 = 11;

pub(crate) fn encode(machine: &Machine) -> Vec<u8> {
    let mut inner = Writer::new(inner_version(machine));
    inner.write(machine);
    if inner.version() >= 10 {
        machine.queues.write_permissions(&mut inner);
    }
    let Some(version) = outer_version(machine) else { return inner.finish() };
    let mut writer = Writer::new(version);
    writer.blob(&inner.finish());
    writer.write(&machine.mirrors);
    if version >= 13 {
        writer.write(&machine.tiering);
    }
    if version >= 14 {
        machine.queues.write_routes(&mut writer);
    }
    if version >= 15 {
        machine.tiering.write_backups(&mut writer);
    }
    if version >= 16 {
        writer.write(&machine.ledgers);
    }
    writer.finish()
}

pub(crate) fn decode(bytes: &[u8]) -> Result<Machine, DecodeError> {
    let reader = Reader::legacy("metadata snapshot", VERSION, bytes)?;
    if reader.version() <= INNER_VERSION {
        return decode_inner(bytes);
    }
    reader.read_all(|reader| {
        let mut machine = decode_inner(reader.blob()?)?;
        machine.mirrors = reader.read()?;
        if reader.version() >= 13 {
            machine.tiering = reader.read()?;
        }
        if reader.version() >= 14 {
            Arc::make_mut(&mut machine.queues).read_routes(reader)?;
        }
        if reader.version() >= 15 {
            Arc::make_mut(&mut machine.tiering).read_backups(reader)?;
        }
        if reader.version() >= 16 {
            machine.ledgers = reader.read()?;
        }
        Ok(machine)
    })
}

fn decode_inner(bytes: &[u8]) -> Result<Machine, DecodeError> {
    Reader::legacy("metadata snapshot", INNER_VERSION, bytes)?.read_all(|reader| {
        let mut machine: Machine = reader.read()?;
        if reader.version() >= 10 {
            Arc::make_mut(&mut machine.queues).read_permissions(reader)?;
        }
        Ok(machine)
    })
}

fn outer_version(machine: &Machine) -> Option<u8> {
    Some(match () {
        () if *machine.ledgers != Ledgers::default() => 16,
        () if machine.tiering.has_backups() => 15,
        () if machine.queues.has_routes() => 14,
        () if *machine.tiering != TieringTables::default() => 13,
        () if !machine.mirrors.is_empty() => 12,
        () => return None,
    })
}

fn inner_version(machine: &Machine) -> u8 {
    let configs = || machine.topics().map(|topic| &topic.configs);
    match () {
        () if machine.feature_level == FeatureLevel::FIRST => 3,
        () if machine.queues.all().any(|queue| queue.settings.has_lanes()) => 11,
        () if machine.queues.has_permissions() => 10,
        () if !machine.schemas.is_unused() => 9,
        () if configs().any(|configs| configs.first_event_config().is_some()) => 9,
        () if !machine.queues.is_empty() => 8,
        () if !machine.security.is_empty() => 7,
        () if !machine.removal_times.is_empty() => 6,
        () if configs().chain([&machine.configs]).any(ConfigOverrides::needs_kafka_catalog) => 5,
        () => 4,
    }
}

/// The queue tables of a snapshot, which are never stored empty.
pub(crate) struct OptionalQueues;

impl OptionalQueues {
    pub(crate) fn write(writer: &mut Writer, queues: &Arc<QueueTables>) {
        if writer.version() >= 9 {
            writer.option(Some(queues).filter(|queues| !queues.is_empty()));
        } else if writer.version() == 8 {
            writer.write(queues);
        }
    }

    pub(crate) fn read(reader: &mut Reader<'_>) -> Result<Arc<QueueTables>, DecodeError> {
        if reader.version() == 8 || reader.version() >= 9 && reader.read()? {
            return reader.read_if(|queues: &mut Arc<QueueTables>| !queues.is_empty());
        }
        Ok(Arc::default())
    }
}

/// A feature level above the first. The first is encoded by leaving the field out, and must not
/// have a second encoding.
pub(crate) struct RaisedLevel;

impl RaisedLevel {
    pub(crate) fn write(writer: &mut Writer, level: &FeatureLevel) {
        writer.write(level);
    }

    pub(crate) fn read(reader: &mut Reader<'_>) -> Result<FeatureLevel, DecodeError> {
        reader.read_if(|level| *level != FeatureLevel::FIRST)
    }
}

/// The command that forms a cluster at the first feature level: `tag 1 | cluster | brokers`.
pub(crate) struct FormAtFirstLevel;

impl FormAtFirstLevel {
    pub(crate) fn write(writer: &mut Writer, command: &Command) -> bool {
        let Command::FormCluster { cluster, level: FeatureLevel::FIRST, brokers } = command else {
            return false;
        };
        writer.tag(1).write(cluster).write(brokers);
        true
    }

    pub(crate) fn read(reader: &mut Reader<'_>) -> Result<Option<Command>, DecodeError> {
        if !reader.skip_tag(1) {
            return Ok(None);
        }
        let (cluster, brokers) = reader.read()?;
        Ok(Some(Command::FormCluster { cluster, level: FeatureLevel::FIRST, brokers }))
    }
}
