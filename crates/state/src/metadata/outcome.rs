//! The result of a metadata command, and its encoding. The controller sends it back to the broker
//! that forwarded the command.
//!
//! ```text
//! version u8 = 1 | tag u8 | body
//!   0 rejected: code i32, message text         5 deleted
//!   1 formed: cluster u128                     6 configs set
//!   2 registered: incarnation u32              7 reported: accepted u32
//!   3 incarnation: incarnation u32             8 producer ids: first i64, count u32
//!   4 created: topic u128, partitions u32, replication_factor u32
//!   9 partitions added: partitions u32         10 partitions move: changed u32
//!   11 broker drains: replicas u32             12 broker removed
//!   13 feature level: level u32                14 joined: node u64
//! ```

use std::fmt;

use tidelog_types::{ErrorCode, FeatureLevel, Incarnation, NodeId, ProducerId, TopicId};

use super::ClusterId;
use crate::DecodeError;
use crate::codec::{Reader, Writer};

const VERSION: u8 = 1;

/// The result of an accepted command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The cluster was bootstrapped, by this command or an earlier attempt of it.
    Formed {
        /// The cluster id.
        cluster: ClusterId,
    },
    /// The broker is registered.
    Registered {
        /// The broker's incarnation.
        incarnation: Incarnation,
    },
    /// A broker with an empty data directory was admitted under a new incarnation number, which
    /// makes it a new Raft node.
    Incarnation {
        /// The incarnation that the broker must store in its data directory.
        incarnation: Incarnation,
    },
    /// The broker has been assigned an id.
    Joined {
        /// The broker's id and incarnation.
        node: NodeId,
    },
    /// The topic was created, by this command or an earlier attempt of it.
    TopicCreated {
        /// The topic id.
        topic: TopicId,
        /// The number of partitions.
        partitions: u32,
        /// The number of replicas per partition.
        replication_factor: u32,
    },
    /// The topic is deleted, and its name can be reused.
    TopicDeleted,
    /// The configs or the security tables are changed.
    ConfigsSet,
    /// The reports were processed. Stale reports, and those about unknown or deleted partitions,
    /// were ignored.
    Reported {
        /// The number of reports that changed the metadata.
        accepted: u32,
    },
    /// The topic has the requested number of partitions.
    PartitionsAdded {
        /// The total number of partitions.
        partitions: u32,
    },
    /// The new replica assignments are stored. The replicas move in the background.
    PartitionsMove {
        /// The number of partitions whose assignment changed.
        changed: u32,
    },
    /// The drain was started or cancelled.
    BrokerDrains {
        /// The number of partitions assigned to the broker.
        replicas: u32,
    },
    /// The broker is no longer in the cluster.
    BrokerRemoved,
    /// The cluster is now at the requested feature level.
    FeatureLevel {
        /// The level.
        level: FeatureLevel,
    },
    /// A block of producer ids that is never allocated again.
    ProducerIds {
        /// The first id in the block.
        first: ProducerId,
        /// The number of ids in the block.
        count: u32,
    },
}

/// Why a command was rejected. A rejected command changes nothing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rejection {
    /// The error code, for programs.
    pub code: ErrorCode,
    /// One line for the user that says what was wrong and what is allowed.
    pub message: String,
}

impl Rejection {
    /// Whether a table of the state machine is full. The wording decides, because the encoding of a
    /// rejection is fixed, and these rejections share their codes with invalid requests.
    #[must_use]
    pub fn is_at_limit(&self) -> bool {
        matches!(self.code, ErrorCode::GroupMaxSizeReached | ErrorCode::ResourceExhausted)
            || self.message.contains(" its limit of ")
    }

    pub(crate) fn new(code: ErrorCode, message: impl Into<String>) -> Self {
        Self { code, message: message.into() }
    }
}

impl fmt::Display for Rejection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.code, self.message)
    }
}

impl std::error::Error for Rejection {}

/// The response to the proposer of a command.
pub type Reply = Result<Outcome, Rejection>;

/// Encodes a reply for sending to another broker.
#[must_use]
pub fn encode_reply(reply: &Reply) -> Vec<u8> {
    let mut writer = Writer::new(VERSION);
    match reply {
        Err(Rejection { code, message }) => {
            writer.tag(0).i32(code.number());
            writer.text(message);
        }
        Ok(outcome) => write_outcome(&mut writer, outcome),
    }
    writer.finish()
}

/// The inverse of [`encode_reply`]. A code that this build does not know becomes
/// `UNKNOWN_SERVER_ERROR` with the same message.
///
/// # Errors
/// If the bytes are malformed or have a newer format version.
pub fn decode_reply(bytes: &[u8]) -> Result<Reply, DecodeError> {
    let mut reader = Reader::new("metadata reply", VERSION, bytes)?;
    let reply = match reader.u8()? {
        0 => {
            let code = ErrorCode::from_number(reader.i32()?);
            let code = code.unwrap_or(ErrorCode::UnknownServerError);
            Err(Rejection { code, message: reader.text()? })
        }
        1 => Ok(Outcome::Formed { cluster: ClusterId(reader.u128()?) }),
        2 => Ok(Outcome::Registered { incarnation: Incarnation(reader.u32()?) }),
        3 => Ok(Outcome::Incarnation { incarnation: Incarnation(reader.u32()?) }),
        4 => Ok(Outcome::TopicCreated {
            topic: TopicId(reader.u128()?),
            partitions: reader.u32()?,
            replication_factor: reader.u32()?,
        }),
        5 => Ok(Outcome::TopicDeleted),
        6 => Ok(Outcome::ConfigsSet),
        7 => Ok(Outcome::Reported { accepted: reader.u32()? }),
        8 => Ok(Outcome::ProducerIds { first: ProducerId(reader.i64()?), count: reader.u32()? }),
        9 => Ok(Outcome::PartitionsAdded { partitions: reader.u32()? }),
        10 => Ok(Outcome::PartitionsMove { changed: reader.u32()? }),
        11 => Ok(Outcome::BrokerDrains { replicas: reader.u32()? }),
        12 => Ok(Outcome::BrokerRemoved),
        13 => Ok(Outcome::FeatureLevel { level: FeatureLevel(reader.u32()?) }),
        14 => Ok(Outcome::Joined { node: NodeId::from_u64(reader.u64()?) }),
        _ => return Err(reader.malformed()),
    };
    reader.finish()?;
    Ok(reply)
}

fn write_outcome(writer: &mut Writer, outcome: &Outcome) {
    match outcome {
        Outcome::Formed { cluster } => writer.tag(1).u128(cluster.0),
        Outcome::Registered { incarnation } => writer.tag(2).u32(incarnation.0),
        Outcome::Incarnation { incarnation } => writer.tag(3).u32(incarnation.0),
        Outcome::TopicCreated { topic, partitions, replication_factor } => {
            writer.tag(4).u128(topic.0);
            writer.u32(*partitions);
            writer.u32(*replication_factor);
        }
        Outcome::TopicDeleted => writer.u8(5),
        Outcome::ConfigsSet => writer.u8(6),
        Outcome::Reported { accepted } => writer.tag(7).u32(*accepted),
        Outcome::ProducerIds { first, count } => {
            writer.tag(8).i64(first.0);
            writer.u32(*count);
        }
        Outcome::PartitionsAdded { partitions } => writer.tag(9).u32(*partitions),
        Outcome::PartitionsMove { changed } => writer.tag(10).u32(*changed),
        Outcome::BrokerDrains { replicas } => writer.tag(11).u32(*replicas),
        Outcome::BrokerRemoved => writer.u8(12),
        Outcome::FeatureLevel { level } => writer.tag(13).u32(level.0),
        Outcome::Joined { node } => writer.tag(14).u64(node.to_u64()),
    }
}
