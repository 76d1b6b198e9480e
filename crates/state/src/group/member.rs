//! Group members and the partitions that they own.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tidelog_types::{InstanceId, MemberId, Timestamp, TopicName};

use super::Partition;

/// The topics that a member subscribes to.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Subscription {
    /// Topic names. The topics don't have to exist.
    pub topics: BTreeSet<TopicName>,
    /// A regular expression that selects further topics.
    pub pattern: Option<String>,
}

/// A member's ownership of one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ownership {
    /// The group epoch in which the partition was assigned to the member.
    pub granted: u32,
    /// Whether the partition was revoked and the member has yet to release it.
    pub revoking: bool,
}

/// A member of a group.
///
/// Invariants:
/// - `epoch` changes exactly when the member gains or releases a partition, or when an offset reset
///   makes it restart a partition that it owns.
/// - `revision` starts at 1. It increases whenever `epoch` or `holdings` changes, and when the
///   member rejoins with different settings.
/// - `revoking_since` is set exactly while one of the member's partitions is being revoked.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    /// The instance id of a static member.
    pub instance: Option<InstanceId>,
    /// The client's name, for display.
    pub client_id: String,
    /// The topics that the member subscribes to.
    pub subscription: Subscription,
    /// The member expires if it sends no heartbeat for this long.
    pub session_timeout: Duration,
    /// The member expires if it takes longer than this to release a revoked partition.
    pub rebalance_timeout: Duration,
    /// The member epoch: the group epoch at the last change to this member's partitions.
    pub epoch: u32,
    /// A version number that increases whenever the member's heartbeat response changes. A
    /// long-polling heartbeat waits for it to change.
    pub revision: u64,
    /// The partitions that the member owns, including revoked ones that it has yet to release.
    pub holdings: BTreeMap<Partition, Ownership>,
    /// When the coordinator revoked the oldest partition that the member has yet to release. The
    /// time is that of the log entry that caused the revocation.
    pub revoking_since: Option<Timestamp>,
    /// The earlier members with this instance id, newest first, at most
    /// [`REPLACED_MAX`](super::REPLACED_MAX). They are fenced and cannot rejoin.
    pub replaced: Vec<MemberId>,
}
