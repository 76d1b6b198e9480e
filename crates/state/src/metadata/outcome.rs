//! The result of a metadata command, and its encoding. The controller sends it back to the broker
//! that forwarded the command.

use tidelog_types::{ErrorCode, FeatureLevel, Incarnation, NodeId, ProducerId, TopicId};

use super::ClusterId;
use crate::codec::{self, DecodeError, Reader, Stored, Writer};

/// The tag of a rejection. No outcome has it.
const REJECTED: u8 = 0;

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
#[derive(Clone, Debug, PartialEq, Eq, derive_more::Display)]
#[display("{code}: {message}")]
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

impl std::error::Error for Rejection {}

/// The response to the proposer of a command.
pub type Reply = Result<Outcome, Rejection>;

/// Encodes a reply for sending to another broker.
#[must_use]
pub fn encode_reply(reply: &Reply) -> Vec<u8> {
    codec::encode(1, reply)
}

/// The inverse of [`encode_reply`]. A code that this build does not know becomes
/// `UNKNOWN_SERVER_ERROR` with the same message.
///
/// # Errors
/// If the bytes are malformed or have a newer format version.
pub fn decode_reply(bytes: &[u8]) -> Result<Reply, DecodeError> {
    codec::decode("metadata reply", 1, bytes)
}

impl Stored for Reply {
    fn write(&self, writer: &mut Writer) {
        match self {
            Ok(outcome) => writer.write(outcome),
            Err(rejection) => writer.tag(REJECTED).write(rejection),
        };
    }

    fn read(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        if reader.skip_tag(REJECTED) { reader.read().map(Err) } else { reader.read().map(Ok) }
    }
}

stored! {
    enum Outcome {
        1 => Formed { cluster },
        2 => Registered { incarnation },
        3 => Incarnation { incarnation },
        4 => TopicCreated { topic, partitions, replication_factor },
        5 => TopicDeleted,
        6 => ConfigsSet,
        7 => Reported { accepted },
        8 => ProducerIds { first, count },
        9 => PartitionsAdded { partitions },
        10 => PartitionsMove { changed },
        11 => BrokerDrains { replicas },
        12 => BrokerRemoved,
        13 => FeatureLevel { level },
        14 => Joined { node },
    };
    struct Rejection { code, message };
    type ErrorCode as i32 =
        |code| code.number(), |number| Self::from_number(number).or(Some(Self::UnknownServerError));
}
