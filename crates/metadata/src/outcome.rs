//! The result of a metadata command, and its encoding. The controller sends it back to the broker
//! that forwarded the command.

use tidelog_state::codec::{self, DecodeError};
use tidelog_state::{ClusterId, Rejection};
use tidelog_types::{FeatureLevel, Incarnation, NodeId, ProducerId, TopicId};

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
}
