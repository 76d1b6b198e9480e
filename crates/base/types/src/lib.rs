//! The types that all Tidelog crates share: ids, positions, names, error codes and record batches.
//!
//! # Identities
//!
//! Each partition is replicated by its own Raft group, identified by a [`RaftGroupId`]: the
//! [`TopicId`] and the [`PartitionId`]. As in KIP-516, a topic is identified by a UUID, so a
//! recreated topic cannot be confused with its predecessor. The cluster metadata and the consumer
//! group coordinators are Raft groups too, under reserved topic ids. A *consumer* group is
//! identified by a [`GroupName`].
//!
//! A member of a Raft group is a [`NodeId`]: a [`BrokerId`] and an [`Incarnation`]. Raft requires
//! that a voter never forgets its vote or its log (Raft paper, figure 2), so a broker that lost its
//! disk comes back as a new incarnation.
//!
//! # Positions
//!
//! A partition has two kinds of position. A [`LogIndex`] counts Raft entries, and an [`Offset`]
//! counts records. They differ because one entry can hold many records, or none (a no-op or a
//! membership change). Each is its own type, so the compiler rejects a mix-up. The Raft [`Term`]
//! serves as Kafka's leader epoch.
//!
//! # Record batches
//!
//! [`batch`] implements Kafka's record format v2 (KIP-98) byte for byte. A producer encodes a
//! batch, the leader validates it and assigns its base offset, and the same bytes are then
//! replicated, stored and served to consumers. The compression codecs are Cargo features.
//!
//! # Errors and upgrades
//!
//! An [`ErrorCode`] has Kafka's number and name wherever Kafka has one, and a [`Kind`] that tells
//! the caller whether to retry. A [`FeatureLevel`] keeps new behaviour off until every broker
//! supports it.
//!
//! # Invariants
//!
//! - This crate does no I/O, reads no clock, draws no random numbers and needs no runtime. The only
//!   exceptions are the fault-injection modules, which act only in test builds with `--cfg
//!   tidelog_faults`.
//! - Decoding untrusted bytes never panics, and decompression always has a size limit.

/// Implements `Display` for a newtype by formatting its number, including any width and padding.
pub mod acl;
pub mod batch;
#[doc(hidden)]
pub mod canary;
mod disk_usage;
mod durability;
mod error_code;
pub mod event;
#[cfg(tidelog_faults)]
pub mod failpoint;
mod feature_level;
mod gaps;
mod group_name;
mod ids;
pub mod inventory;
pub mod key;
mod names;
#[doc(hidden)]
pub mod opaque;
pub mod partitioner;
mod positions;
pub mod queue;
pub mod schema;
mod shell_word;
pub mod sync;
pub mod transaction;
mod trees;
pub mod user;
mod wording;

#[doc(hidden)]
pub use disk_usage::DiskUsage;
pub use durability::Durability;
pub use error_code::{ErrorCode, Kind};
pub use feature_level::{FEATURES, Feature, FeatureLevel, FeatureLevels};
pub use gaps::Gaps;
pub use group_name::{
    GROUP_ID_BYTES_MAX, GroupName, InstanceId, InvalidGroupText, MemberId, TransactionalId,
};
pub use ids::{
    BrokerId, Incarnation, InvalidId, NodeId, PartitionId, ProducerEpoch, ProducerId, RaftGroupId,
    TopicId,
};
pub use names::{
    AUDIT_TOPIC, CONSUMER_GROUPS_TOPIC, InvalidTopicName, TOPIC_NAME_BYTES_MAX, TopicName,
    TopicPartition,
};
pub use positions::{LogIndex, LogPosition, Offset, Term, Timestamp};
#[doc(hidden)]
pub use shell_word::shell_word;
#[doc(hidden)]
pub use trees::{CollectTree, Tree};
#[doc(hidden)]
pub use wording::{plural, thousands, with_sources};

/// Whether the named bug is injected. See the `canary` module.
#[cfg(tidelog_faults)]
#[macro_export]
macro_rules! canary {
    ($bug:ident) => {
        $crate::canary::planted($crate::canary::Canary::$bug)
    };
}

/// Whether the named bug is injected. Always `false` without `--cfg tidelog_faults`.
#[cfg(not(tidelog_faults))]
#[macro_export]
macro_rules! canary {
    ($bug:ident) => {
        false
    };
}

/// Kills the process here if a test enabled this failpoint. See the `failpoint` module.
#[cfg(tidelog_faults)]
#[macro_export]
macro_rules! failpoint {
    ($what:literal, $step:literal, $phase:ident) => {
        $crate::failpoint::reached($what, $step, $crate::failpoint::Phase::$phase)
    };
}

/// Kills the process here if a test enabled this failpoint. Does nothing without `--cfg
/// tidelog_faults`.
#[cfg(not(tidelog_faults))]
#[macro_export]
macro_rules! failpoint {
    ($what:literal, $step:literal, $phase:ident) => {};
}
