//! The snapshot format of the metadata.
//!
//! ```text
//! version u8 = 3 to 11
//! applied      option (term u64, index u64)
//! cluster      option u128
//! feature_level u32, from version 4 on
//! producer_id_next i64
//! configs      list of (key text, value text)
//! brokers      list of (id u32, incarnation u32, token u128, rack option text, addresses,
//!              draining u8), by id
//!   addresses  list of (listener text, host text, port u32)
//! removed      list of (id u32, incarnation u32), by id
//! removal_times list of (id u32, time i64), by id, from version 6 on
//! topics       list, by id, of (id u128, name text, state u8, created i64, configs,
//!              partitions, deleting_on list of u64)
//!   partitions list of (state u8, replicas list of u32, voters list of u64, initializer u64,
//!              leader option (term u64, node u64), voters_at option (term u64, index u64),
//!              revision u32, leaving list of (node u64, released u8))
//! security     list of changes (see `security/encoding.rs`), from version 7 on
//! queues       see `queues/encoding.rs`, in version 8, and as an option from version 9 on
//! schemas      see `schemas/encoding.rs`, from version 9 on
//! additions    to the queues, see `queues/encoding.rs`, from version 10 on
//! ```
//!
//! Version 2 added `voters_at`, `revision` and `leaving`. Version 3 added `draining` and `removed`.
//! Version 4 added `feature_level`. A cluster at the first feature level still writes version 3, so
//! that its brokers can be downgraded. Version 5 has the layout of version 4, and allows the config
//! keys and values of the feature level `kafka`. It is written only while one of those is set.
//! Version 6 added `removal_times`, and is written only if that list has entries. Version 7 added
//! `security`, and is written only if there is a user, an ACL or a quota. Version 8 added `queues`,
//! and is written only if those tables have entries. Version 9 added `schemas` and the configs for
//! keys and schemas, and is written only once one of those is used. Version 10 added the permissions
//! of queues, and is written only while the queue tables have such additions. Version 11 has the
//! layout of version 10, and is written only while a queue has priorities or a byte limit.
//!
//! While there is a mirror or a write mode, the version is 12: a snapshot of an earlier version with
//! its length in front, followed by the tables of `mirrors/encoding.rs`. Version 13 adds those of
//! `tiering/encoding.rs`, once they are not empty. Version 14 adds the `routes` of
//! `queues/encoding.rs`, once they hold anything. Version 15 likewise adds the `added` part of the
//! tiering tables, and version 16 the ledgers of `mirrors/ledger.rs`.
//!
//! A broker's software version is encoded as an extra address; see `software.rs`.
//!
//! Configs are stored as text, so that a later version can accept more values without a new format.

use std::collections::BTreeMap;
use std::sync::Arc;

use tidelog_types::{
    BrokerId, FeatureLevel, Incarnation, NodeId, Term, Timestamp, TopicId, TopicName,
};

use super::command_encoding::{read_raised_level, read_registration, write_registration};
use super::config_overrides::Catalog;
use super::mirrors::Ledgers;
use super::security::{read_tables, write_tables};
use super::{
    Broker, ClusterId, ConfigOverrides, Leader, Leaving, Machine, MirrorTables, Partition,
    PartitionState, QueueTables, SchemaTables, TieringTables, Topic, TopicState,
};
use crate::DecodeError;
use crate::codec::{Reader, Writer};

/// The newest snapshot version that this build reads and writes.
pub const VERSION: u8 = 16;

/// The version written while no mirror has a ledger.
const VERSION_OF_BACKUPS: u8 = 15;

/// The version written while the tiering tables have nothing of the feature level `backups`.
const VERSION_OF_ROUTES: u8 = 14;

/// The version written while the queue tables have nothing of the feature level `routes`.
const VERSION_OF_TIERING: u8 = 13;
/// The version written while the tiering tables are empty.
const VERSION_OF_MIRRORS: u8 = 12;
/// The snapshot version written while a queue has lanes.
const VERSION_OF_LANES: u8 = 11;

/// The snapshot version written while the queue tables have additions, but no queue has lanes.
const VERSION_OF_ADDITIONS: u8 = 10;

/// The snapshot version written once schemas or the configs for keys are used.
const VERSION_OF_SCHEMAS: u8 = 9;

/// The snapshot version written while there are queues, but no schemas and no configs for keys.
const VERSION_OF_QUEUES: u8 = 8;

/// The snapshot version written while there are security tables, but no queues.
const VERSION_OF_SECURITY: u8 = 7;

/// The snapshot version written once the time of a broker's removal has been recorded, while the
/// security tables are empty.
const VERSION_OF_REMOVAL_TIMES: u8 = 6;

/// The snapshot version written while a config that needs the feature level `kafka` is set, unless
/// the time of a broker's removal has been recorded.
const VERSION_OF_KAFKA_CONFIGS: u8 = 5;

/// The snapshot version for a cluster above the lowest feature level, as long as none of its
/// configs needs the feature level `kafka`.
const VERSION_OF_BASE_CONFIGS: u8 = 4;

/// The snapshot version for a cluster at the lowest feature level. A topic or broker that is
/// encoded on its own also uses this version, unless it needs a newer one.
const VERSION_OF_FIRST_LEVEL: u8 = 3;

pub(super) fn encode(machine: &Machine) -> Vec<u8> {
    let base = encode_without_mirrors(machine);
    let version = if *machine.ledgers != Ledgers::default() {
        VERSION
    } else if machine.tiering.has_additions() {
        VERSION_OF_BACKUPS
    } else if machine.queues.has_route_additions() {
        VERSION_OF_ROUTES
    } else if *machine.tiering != TieringTables::default() {
        VERSION_OF_TIERING
    } else if !machine.mirrors.is_empty() {
        VERSION_OF_MIRRORS
    } else {
        return base;
    };
    let mut writer = Writer::new(version);
    writer.blob(&base);
    machine.mirrors.write(&mut writer);
    if version > VERSION_OF_MIRRORS {
        machine.tiering.write(&mut writer);
    }
    if version > VERSION_OF_TIERING {
        machine.queues.write_route_additions(&mut writer);
    }
    if version > VERSION_OF_ROUTES {
        machine.tiering.write_additions(&mut writer);
    }
    if version > VERSION_OF_BACKUPS {
        machine.ledgers.write(&mut writer);
    }
    writer.finish()
}

pub(super) fn decode(bytes: &[u8]) -> Result<Machine, DecodeError> {
    let reader = Reader::new("metadata snapshot", VERSION, bytes)?;
    if reader.version() <= VERSION_OF_LANES {
        return decode_without_mirrors(bytes);
    }
    reader.read_all(|reader| {
        let mut base = decode_without_mirrors(reader.blob()?)?;
        let mirrors = Arc::new(MirrorTables::read(reader)?);
        let mut tiering = (reader.version() > VERSION_OF_MIRRORS)
            .then(|| TieringTables::read(reader))
            .transpose()?
            .unwrap_or_default();
        if reader.version() > VERSION_OF_TIERING {
            Arc::make_mut(&mut base.queues).read_route_additions(reader)?;
        }
        if reader.version() > VERSION_OF_ROUTES {
            tiering.read_additions(reader)?;
        }
        if reader.version() > VERSION_OF_BACKUPS {
            base.ledgers = Arc::new(Ledgers::read(reader)?);
        }
        Ok(Machine { mirrors, tiering: Arc::new(tiering), ..base })
    })
}

fn encode_without_mirrors(machine: &Machine) -> Vec<u8> {
    let is_first = machine.feature_level == FeatureLevel::FIRST;
    let version = version(machine);
    let mut writer = Writer::new(version);
    writer.option(machine.applied, Writer::position);
    writer.option(machine.cluster, |writer, cluster| writer.u128(cluster.0));
    if !is_first {
        writer.u32(machine.feature_level.0);
    }
    writer.i64(machine.producer_id_next);
    write_configs(&mut writer, &machine.configs);
    writer.list(machine.brokers.values(), write_broker);
    writer.list(machine.removed.iter(), |writer, (id, incarnation)| {
        writer.u32(id.0);
        writer.u32(incarnation.0);
    });
    if version >= VERSION_OF_REMOVAL_TIMES {
        writer.list(machine.removal_times.iter(), |writer, (id, time)| {
            writer.u32(id.0);
            writer.i64(time.0);
        });
    }
    writer.list(machine.topics.values(), write_topic);
    if version >= VERSION_OF_SECURITY {
        write_tables(&mut writer, &machine.security);
    }
    if version >= VERSION_OF_SCHEMAS {
        let queues = Some(&machine.queues).filter(|queues| !queues.is_empty());
        writer.option(queues, |writer, queues| queues.write(writer));
        machine.schemas.write(&mut writer);
    } else if version == VERSION_OF_QUEUES {
        machine.queues.write(&mut writer);
    }
    if version >= VERSION_OF_ADDITIONS {
        machine.queues.write_additions(&mut writer);
    }
    writer.finish()
}

/// The oldest snapshot version that can represent `machine`, so that older builds can read it.
fn version(machine: &Machine) -> u8 {
    let mut scopes = machine.topics().map(|topic| &topic.configs).chain([&machine.configs]);
    if machine.feature_level == FeatureLevel::FIRST {
        VERSION_OF_FIRST_LEVEL
    } else if machine.queues.all().any(|queue| queue.settings.has_lanes()) {
        VERSION_OF_LANES
    } else if machine.queues.has_additions() {
        VERSION_OF_ADDITIONS
    } else if !machine.schemas.is_unused()
        || machine.topics().any(|topic| topic.configs.first_event_config().is_some())
    {
        VERSION_OF_SCHEMAS
    } else if !machine.queues.is_empty() {
        VERSION_OF_QUEUES
    } else if !machine.security.is_empty() {
        VERSION_OF_SECURITY
    } else if !machine.removal_times.is_empty() {
        VERSION_OF_REMOVAL_TIMES
    } else if scopes.any(ConfigOverrides::needs_kafka_catalog) {
        VERSION_OF_KAFKA_CONFIGS
    } else {
        VERSION_OF_BASE_CONFIGS
    }
}

fn decode_without_mirrors(bytes: &[u8]) -> Result<Machine, DecodeError> {
    let mut reader = Reader::new("metadata snapshot", VERSION_OF_LANES, bytes)?;
    let applied = reader.option(Reader::position)?;
    let cluster = reader.option(|reader| reader.u128().map(ClusterId))?;
    let feature_level = match reader.version() {
        0..=3 => FeatureLevel::FIRST,
        _ => read_raised_level(&mut reader)?,
    };
    let producer_id_next = reader.i64()?;
    let configs = read_configs(&mut reader)?;
    let brokers = reader.ascending_by_key(|reader| read_broker(reader).map(|it| (it.id, it)))?;
    let mut removed = BTreeMap::new();
    if reader.version() >= 3 {
        removed = reader
            .ascending_by_key(|reader| Ok((BrokerId(reader.u32()?), Incarnation(reader.u32()?))))?;
    }
    let mut removal_times = BTreeMap::new();
    if reader.version() >= 6 {
        removal_times = reader
            .ascending_by_key(|reader| Ok((BrokerId(reader.u32()?), Timestamp(reader.i64()?))))?;
    }
    let topics = reader.ascending_by_key(|reader| read_topic(reader).map(|it| (it.id, it)))?;
    let mut security = Arc::default();
    if reader.version() >= 7 {
        security = Arc::new(read_tables(&mut reader)?);
    }
    let (mut queues, mut schemas) = Default::default();
    if reader.version() >= 9 {
        queues = Arc::new(reader.option(QueueTables::read)?.unwrap_or_default());
        schemas = Arc::new(SchemaTables::read(&mut reader)?);
    } else if reader.version() == 8 {
        queues = Arc::new(QueueTables::read(&mut reader)?);
    }
    if reader.version() >= 10 {
        Arc::<QueueTables>::make_mut(&mut queues).read_additions(&mut reader)?;
    }
    let malformed = reader.malformed();
    reader.finish()?;

    let live = topics.values().filter(|topic| topic.state == TopicState::Live);
    let names: imbl::OrdMap<TopicName, TopicId> =
        live.clone().map(|topic| (topic.name.clone(), topic.id)).collect();
    if names.len() != live.count() {
        return Err(malformed);
    }
    Ok(Machine {
        applied,
        cluster,
        feature_level,
        brokers,
        removed,
        removal_times,
        topics: topics.into_values().collect(),
        names,
        configs,
        producer_id_next,
        security,
        queues,
        schemas,
        mirrors: Arc::default(),
        ledgers: Arc::default(),
        tiering: Arc::default(),
    })
}

impl Topic {
    /// Encodes one topic in the snapshot format, for stores that keep one value per topic.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let version = if self.configs.needs_kafka_catalog() {
            VERSION_OF_KAFKA_CONFIGS
        } else {
            VERSION_OF_FIRST_LEVEL
        };
        let mut writer = Writer::new(version);
        write_topic(&mut writer, self);
        writer.finish()
    }

    /// The inverse of [`Topic::encode`].
    ///
    /// # Errors
    /// If the bytes are malformed or have a newer format version.
    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        Reader::new("topic", VERSION, bytes)?.read_all(read_topic)
    }
}

impl Broker {
    /// Encodes one broker in the snapshot format.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let mut writer = Writer::new(VERSION_OF_FIRST_LEVEL);
        write_broker(&mut writer, self);
        writer.finish()
    }

    /// The inverse of [`Broker::encode`].
    ///
    /// # Errors
    /// If the bytes are malformed or have a newer format version.
    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        Reader::new("broker", VERSION, bytes)?.read_all(read_broker)
    }
}

fn write_broker(writer: &mut Writer, broker: &Broker) {
    writer.u32(broker.id.0);
    writer.u32(broker.incarnation.0);
    writer.u128(broker.incarnation_token);
    write_registration(writer, broker.rack.as_deref(), &broker.addresses, broker.software.as_ref());
    writer.flag(broker.is_draining);
}

fn read_broker(reader: &mut Reader<'_>) -> Result<Broker, DecodeError> {
    let id = BrokerId(reader.u32()?);
    let incarnation = Incarnation(reader.u32()?);
    let incarnation_token = reader.u128()?;
    let (rack, addresses, software) = read_registration(reader)?;
    let is_draining = reader.version() >= 3 && reader.flag()?;
    Ok(Broker { id, incarnation, rack, addresses, software, is_draining, incarnation_token })
}

pub(super) fn write_configs(writer: &mut Writer, configs: &ConfigOverrides) {
    writer.list(configs.texts().into_iter(), |writer, (name, value)| {
        writer.text(name);
        writer.text(&value);
    });
}

pub(super) fn read_configs(reader: &mut Reader<'_>) -> Result<ConfigOverrides, DecodeError> {
    let pairs = reader.list(|reader| Ok((reader.text()?, reader.text()?)))?;
    let mut configs = ConfigOverrides::default();
    let catalog =
        if reader.version() > VERSION_OF_BASE_CONFIGS { Catalog::Kafka } else { Catalog::Base };
    configs
        .change(catalog, pairs.iter().map(|(key, value)| (key.as_str(), Some(value.as_str()))))
        .map_err(|_| reader.malformed())?;
    Ok(configs)
}

fn write_topic(writer: &mut Writer, topic: &Topic) {
    writer.u128(topic.id.0);
    writer.text(topic.name.as_str());
    writer.u8(match topic.state {
        TopicState::Live => 0,
        TopicState::Deleting => 1,
    });
    writer.i64(topic.created.0);
    write_configs(writer, &topic.configs);
    writer.list(topic.partitions.iter(), write_partition);
    writer.list(topic.deleting_on.iter(), |writer, node| writer.u64(node.to_u64()));
}

fn read_topic(reader: &mut Reader<'_>) -> Result<Topic, DecodeError> {
    let id = TopicId(reader.u128()?);
    let name = TopicName::new(&reader.text()?).map_err(|_| reader.malformed())?;
    let state = match reader.u8()? {
        0 => TopicState::Live,
        1 => TopicState::Deleting,
        _ => return Err(reader.malformed()),
    };
    let created = Timestamp(reader.i64()?);
    let configs = read_configs(reader)?;
    let partitions = reader.list(read_partition)?;
    let deleting_on = reader.list(read_node)?;
    Ok(Topic { id, name, state, created, configs, partitions, deleting_on })
}

fn write_partition(writer: &mut Writer, partition: &Partition) {
    writer.u8(match partition.state {
        PartitionState::Creating => 0,
        PartitionState::Active => 1,
    });
    writer.list(partition.replicas.iter(), |writer, broker| writer.u32(broker.0));
    writer.list(partition.voters.iter(), |writer, node| writer.u64(node.to_u64()));
    writer.u64(partition.initializer.to_u64());
    writer.option(partition.leader, |writer, leader| {
        writer.u64(leader.term.0);
        writer.u64(leader.node.to_u64());
    });
    writer.option(partition.voters_at, Writer::position);
    writer.u32(partition.revision);
    writer.list(partition.leaving.iter(), |writer, leaving| {
        writer.u64(leaving.node.to_u64());
        writer.flag(leaving.released);
    });
}

fn read_partition(reader: &mut Reader<'_>) -> Result<Partition, DecodeError> {
    let state = match reader.u8()? {
        0 => PartitionState::Creating,
        1 => PartitionState::Active,
        _ => return Err(reader.malformed()),
    };
    let replicas = reader.list(|reader| reader.u32().map(BrokerId))?;
    let voters = reader.list(read_node)?;
    let initializer = read_node(reader)?;
    let leader = reader
        .option(|reader| Ok(Leader { term: Term(reader.u64()?), node: read_node(reader)? }))?;
    let (mut voters_at, mut revision, mut leaving) = (None, 0, Vec::new());
    if reader.version() >= 2 {
        voters_at = reader.option(Reader::position)?;
        revision = reader.u32()?;
        leaving = reader.list(read_leaving)?;
    }
    Ok(Partition { state, replicas, voters, voters_at, revision, leaving, initializer, leader })
}

fn read_leaving(reader: &mut Reader<'_>) -> Result<Leaving, DecodeError> {
    Ok(Leaving { node: read_node(reader)?, released: reader.flag()? })
}

fn read_node(reader: &mut Reader<'_>) -> Result<NodeId, DecodeError> {
    reader.u64().map(NodeId::from_u64)
}
