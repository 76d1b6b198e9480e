//! The changes to the tiering tables. Each is safe to propose again.

use std::sync::Arc;

use tidelog_state::archive::ObjectId;
use tidelog_types::{BrokerId, TopicId};

use super::RestorePlan;

/// A change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TieringChange {
    /// Stores a part of another cluster's metadata snapshot.
    Stage {
        /// A random number for all parts of one attempt.
        token: u64,
        /// The number of parts before this one.
        position: u32,
        /// The bytes.
        part: Arc<[u8]>,
    },
    /// Takes the definitions of the staged snapshot, and starts to restore its topics.
    RestoreCluster {
        /// The token of the parts.
        token: u64,
        /// How many offsets each partition skips.
        gap: u64,
        /// The brokers that are down.
        unreachable: Vec<BrokerId>,
    },
    /// Starts to restore a deleted topic.
    RestoreTopic {
        /// Its old id.
        deleted: TopicId,
        /// A random new id.
        topic: TopicId,
        /// Its new name.
        name: String,
        /// How many offsets each partition skips.
        gap: u64,
        /// The brokers that are down.
        unreachable: Vec<BrokerId>,
    },
    /// Opens restored topics to clients. The restore of a cluster ends with its last topic.
    Finish(Vec<TopicId>),
    /// Allows the cluster to delete the objects of the cluster that it was restored from.
    TakeOver,
    /// Ends the time in which a deleted topic can be restored.
    Expire(TopicId),
    /// Forgets an expired topic, whose objects are gone.
    Forget(TopicId),
    /// Commits a claim on the object store. Needs the feature level `backups`.
    Claim {
        /// The newest claim in the store. With `None`, the new claim overrules all with lower numbers.
        stored: Option<ObjectId>,
        /// The new claim.
        next: ObjectId,
    },
    /// Starts a restore together with its plan. Needs the feature level `backups`.
    Planned(Box<RestorePlan>, Box<Self>),
}
