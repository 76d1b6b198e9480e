//! The snapshot format of the metadata.

use tidelog_state::codec::{self, ByKey, DecodeError, Keyed, Reader, Stored, TAGGED, Writer};
use tidelog_types::{BrokerId, FeatureLevel, TopicId};

use crate::config_overrides::Catalog;
use crate::machine::legacy::{self, OptionalQueues, RaisedLevel};
use crate::software::SoftwareAsAddress;
use crate::{
    Address, Broker, ConfigOverrides, Leader, Leaving, Machine, Partition, PartitionState, Topic,
    TopicState,
};

/// The newest snapshot version that this build reads and writes.
pub const VERSION: u8 = TAGGED;

stored! {
    struct Machine {
        applied, cluster, feature_level as Level, producer_id_next, configs,
        brokers as ByKey, removed since 3, removal_times since 6, topics, security since 7,
        queues was OptionalQueues, schemas since 9, mirrors since TAGGED, ledgers since TAGGED,
        tiering since TAGGED; 1 => balancer needs BALANCER, 2 => move_reports needs REPORTS,
    } derived { names } check index_names;
    struct Broker {
        id, incarnation, incarnation_token, rack, addresses & software as SoftwareAsAddress,
        is_draining since 3,
    };
    struct Address { listener, host, port };
    struct Topic {
        id, name, state, created, configs, partitions, deleting_on;
        1 => has_placed_keys needs SAFE_DEFAULTS,
    };
    enum TopicState { 0 => Live, 1 => Deleting };
    struct Partition {
        state, replicas, voters, initializer, leader, voters_at since 2, revision since 2,
        leaving since 2,
    };
    enum PartitionState { 0 => Creating, 1 => Active };
    struct Leader { term, node };
    struct Leaving { node, released };
}

pub(crate) fn encode(machine: &Machine) -> Vec<u8> {
    match codec::needed_level(machine) {
        Some(_) => codec::encode(TAGGED, machine),
        None => legacy::encode(machine),
    }
}

pub(crate) fn decode(bytes: &[u8]) -> Result<Machine, DecodeError> {
    match bytes {
        [TAGGED, ..] => codec::decode("metadata snapshot", legacy::VERSION, bytes),
        _ => legacy::decode(bytes),
    }
}

/// The cluster's feature level. From level 26 on, every snapshot has the tagged version.
struct Level;

impl Level {
    fn write(writer: &mut Writer, level: &FeatureLevel) {
        if *level >= FeatureLevel::TAGGED_FIELDS {
            writer.need(*level, "feature_level");
        }
        if writer.version() >= 4 {
            writer.write(level);
        }
    }

    fn read(reader: &mut Reader<'_>) -> Result<FeatureLevel, DecodeError> {
        match reader.version() {
            ..4 => Ok(FeatureLevel::FIRST),
            TAGGED => reader.read(),
            _ => RaisedLevel::read(reader),
        }
    }
}

/// Returns whether the names of the live topics are unique.
fn index_names(machine: &mut Machine) -> bool {
    let mut live = machine.topics.values().filter(|topic| topic.state == TopicState::Live);
    live.all(|topic| machine.names.insert(topic.name.clone(), topic.id).is_none())
}

impl Keyed for Topic {
    type Key = TopicId;

    fn key(&self) -> TopicId {
        self.id
    }
}

impl Keyed for Broker {
    type Key = BrokerId;

    fn key(&self) -> BrokerId {
        self.id
    }
}

/// Configs are stored as pairs of texts, so that a new key or value needs no new format.
impl Stored for ConfigOverrides {
    fn write(&self, writer: &mut Writer) {
        if self.has_spellings() {
            writer.need(FeatureLevel::KAFKA_CONFIGS, "the spelling of a config");
        }
        let texts = self.texts().into_iter().map(|(name, value)| (name.to_owned(), value));
        writer.write(&Vec::from_iter(texts));
    }

    fn read(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let texts: Vec<(String, String)> = reader.read()?;
        let changes = texts.iter().map(|(name, value)| (name.as_str(), Some(value.as_str())));
        let catalog = match reader.version() {
            TAGGED.. => Catalog::Spelled,
            5.. => Catalog::Kafka,
            _ => Catalog::Base,
        };
        let mut configs = Self::default();
        reader.require(configs.change(catalog, changes).is_ok()).map(|()| configs)
    }
}
