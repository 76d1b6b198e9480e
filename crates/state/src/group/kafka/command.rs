//! The coordinator commands that implement the group requests of Kafka clients.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use tidelog_types::{InstanceId, LogIndex, MemberId, TopicName};

use super::{Assignor, ClassicSettings};
use crate::group::{AssignedTopics, Join, OffsetChange, Topics};

/// The body of [`Command::Kafka`](crate::group::Command::Kafka). The commands from `Upgrade` on
/// need the cluster to be at feature level `priorities`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum KafkaCommand {
    /// Adds a classic member or lets it rejoin. Creates the group if necessary.
    ClassicJoin {
        /// The member.
        member: MemberId,
        /// Whether the coordinator has just generated the member id for this join. If not, the
        /// member must already be in the group.
        is_new: bool,
        /// The kind of group, such as `consumer` or `connect`.
        protocol_type: String,
        /// The member's settings.
        settings: ClassicSettings,
    },
    /// Ends the join phase of a classic rebalance. Members that have not rejoined are removed,
    /// unless they are static.
    CompleteJoin {
        /// The group's generation before this rebalance. If the group is now in any other
        /// generation, the command has no effect.
        generation: u32,
    },
    /// Stores the assignment that the leader of a classic group computed.
    ClassicSync {
        /// The group's leader.
        member: MemberId,
        /// The generation of the assignment.
        generation: u32,
        /// Each member's assignment. A member that is not listed gets an empty one.
        assignments: BTreeMap<MemberId, Bytes>,
        /// The topics that the members subscribe to. Empty below the feature level `safe-defaults`.
        topics: AssignedTopics,
    },
    /// Removes classic members that left or timed out. Unknown members are ignored.
    ClassicLeave {
        /// The members.
        members: BTreeSet<MemberId>,
    },
    /// Adds a KIP-848 consumer or updates its settings. Creates the group if necessary.
    ConsumerJoin {
        /// The member and its settings.
        join: Join,
        /// The existing topics that the member subscribes to, by name or by pattern.
        topics: Topics,
        /// The assignor that the member asks for.
        assignor: Option<Assignor>,
        /// The client's address, for display.
        client_host: String,
    },
    /// Records that a static KIP-848 consumer has stopped and intends to return.
    ConsumerSuspend {
        /// The member.
        member: MemberId,
    },
    /// Commits offsets, which may be lower than the committed ones. A negative offset deletes the
    /// partition's committed offset.
    Commit {
        /// The committing member.
        member: Option<MemberId>,
        /// The instance id of a static member.
        instance: Option<InstanceId>,
        /// The generation (classic protocol) or member epoch (KIP-848) that the client sent. `None`
        /// is allowed only while the group has no members. A commit with `None` creates the group
        /// if it doesn't exist.
        generation: Option<u32>,
        /// The offsets to commit. If a partition is listed more than once, its last entry wins.
        offsets: Vec<OffsetChange>,
    },
    /// Drops the group if it has neither members nor offsets.
    Forget,
    /// Like `ConsumerJoin`, but turns a classic group that has members into a mixed group.
    Upgrade {
        /// The member and its settings.
        join: Join,
        /// The existing topics that the member subscribes to or that `searched` names.
        topics: Topics,
        /// The assignor that the member asks for.
        assignor: Option<Assignor>,
        /// The client's address, for display.
        client_host: String,
        /// The topics of the classic members that the leader has looked up. The command is rejected
        /// if the members have begun to use others.
        searched: BTreeSet<TopicName>,
    },
    /// Like `ClassicJoin` for a consumer, but also joins a group that has KIP-848 consumers.
    MixedJoin {
        /// The member.
        member: MemberId,
        /// Whether the coordinator has just generated the member id for this join.
        is_new: bool,
        /// The member's settings.
        settings: ClassicSettings,
        /// The existing topics that the member subscribes to.
        topics: Topics,
    },
    /// Turns a mixed group into a classic one, if only classic members remain and all have caught
    /// up.
    Downgrade,
    /// Counts the time for which a group of any kind is abandoned. See [`Idle`](crate::group::Idle).
    CountIdle {
        /// The group's mark when the interval began. `None` starts the count at zero. If the
        /// group's mark is another, the command has no effect.
        since: Option<LogIndex>,
        /// The time to add.
        interval: Duration,
    },
    /// Deletes an abandoned group with its offsets.
    ExpireOffsets {
        /// The group's mark when the leader made the decision. If the group's mark is another, the
        /// command has no effect.
        mark: LogIndex,
    },
}

impl KafkaCommand {
    /// Whether the command creates the group if it doesn't exist.
    pub(in crate::group) const fn creates_group(&self) -> bool {
        matches!(
            self,
            Self::ClassicJoin { is_new: true, .. }
                | Self::ConsumerJoin { .. }
                | Self::Upgrade { .. }
                | Self::MixedJoin { is_new: true, .. }
                | Self::Commit { generation: None, .. }
        )
    }
}
