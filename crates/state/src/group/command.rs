//! The commands in a coordinator's log. `encoding` has their format.
//!
//! The proposer puts everything that the state machine cannot compute into the command: which
//! topics exist, what a pattern matches, and random ids. Every command is safe to propose again if
//! its response was lost.

use std::collections::BTreeSet;
use std::time::Duration;

use tidelog_types::transaction::{Marker, ProducerIdentity, TransactionNumber};
use tidelog_types::{GroupName, InstanceId, MemberId, Offset, PartitionId, TopicId, TopicName};

use super::{Consumer, KafkaCommand, Subscription, Topics};

/// A command to a group coordinator, which replicates it through its Raft log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Command {
    /// Adds a member or updates its subscription. Creates the group if necessary.
    Join {
        /// The group.
        group: GroupName,
        /// The member and its settings.
        join: Join,
        /// The existing topics that the member subscribes to, by name or by pattern.
        topics: Topics,
    },
    /// Confirms that a member has stopped consuming partitions that were revoked from it. Every
    /// revoked partition that is not in `holdings` is released.
    Acknowledge {
        /// The group.
        group: GroupName,
        /// The member.
        member: MemberId,
        /// All partitions that the member still owns.
        holdings: BTreeSet<(TopicId, PartitionId)>,
    },
    /// Removes a member. Succeeds without effect if the member is unknown.
    Leave {
        /// The group.
        group: GroupName,
        /// The member.
        member: MemberId,
    },
    /// Removes a member that exceeded its session timeout or rebalance timeout.
    Expire {
        /// The group.
        group: GroupName,
        /// The member.
        member: MemberId,
        /// The member's revision when the coordinator saw the timeout. The revision counts changes
        /// to the member's assignment and settings. If it has increased since then, the member is
        /// not removed.
        revision: u64,
    },
    /// Updates the group after topics were created, deleted or given more partitions.
    Resolve {
        /// The group.
        group: GroupName,
        /// The existing topics that the members now subscribe to, by name or by pattern. They
        /// replace the group's previous set of topics.
        topics: Topics,
    },
    /// Commits offsets.
    Commit {
        /// The group.
        group: GroupName,
        /// The committing member. `None` is allowed only while the group has no members.
        committer: Option<Committer>,
        /// The offsets, at most one per partition.
        offsets: Vec<OffsetChange>,
    },
    /// Resets offsets, forward or back. Creates the group if necessary.
    Seek {
        /// The group.
        group: GroupName,
        /// A random idempotency token. A retry with the same token has no further effect.
        token: u128,
        /// The new offsets, at most one per partition.
        offsets: Vec<OffsetChange>,
    },
    /// Deletes the group and its offsets.
    Delete {
        /// The group.
        group: GroupName,
    },
    /// Deletes committed offsets.
    DeleteOffsets {
        /// The group.
        group: GroupName,
        /// The partitions whose offsets to delete.
        partitions: BTreeSet<(TopicId, PartitionId)>,
    },
    /// Applies a Kafka client's request. The cluster must be at feature level `kafka` or higher.
    Kafka {
        /// The group.
        group: GroupName,
        /// What to do.
        command: KafkaCommand,
    },
    /// Stores offsets until their transaction ends. Creates the group if necessary. The cluster must
    /// be at feature level `transactions`.
    StageOffsets {
        /// The group.
        group: GroupName,
        /// The transaction's producer.
        producer: ProducerIdentity,
        /// The transaction to which its coordinator has added this group.
        number: TransactionNumber,
        /// The consumer that has read the records.
        consumer: Consumer,
        /// The offsets.
        offsets: Vec<OffsetChange>,
    },
    /// Commits or discards the staged offsets of a transaction.
    EndTransaction {
        /// The group.
        group: GroupName,
        /// The transaction and its result.
        marker: Marker,
    },
    /// Stores the offsets of a backup, where the group has none. It needs the feature level `tiering`.
    Restore {
        /// The group.
        group: GroupName,
        /// The offsets.
        offsets: Vec<OffsetChange>,
    },
}

/// The identity and settings that a member sends when it joins.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Join {
    /// The member id.
    pub member: MemberId,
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
}

/// The member that commits offsets.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Committer {
    /// The member.
    pub member: MemberId,
    /// The member epoch that the client sent.
    pub epoch: u32,
}

/// The new offset of a partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OffsetChange {
    /// The topic.
    pub topic: TopicId,
    /// The topic's name, stored so that offsets can be listed by name.
    pub name: TopicName,
    /// The partition.
    pub partition: PartitionId,
    /// The offset of the next record to process.
    pub offset: Offset,
    /// The leader epoch of the last processed record, if known.
    pub leader_epoch: Option<i32>,
    /// Arbitrary text that the client stores with the offset.
    pub metadata: String,
}

impl Command {
    /// The consumer group that the command applies to.
    #[must_use]
    pub const fn group(&self) -> &GroupName {
        match self {
            Self::Join { group, .. }
            | Self::Acknowledge { group, .. }
            | Self::Leave { group, .. }
            | Self::Expire { group, .. }
            | Self::Resolve { group, .. }
            | Self::Commit { group, .. }
            | Self::Seek { group, .. }
            | Self::Restore { group, .. }
            | Self::Delete { group }
            | Self::DeleteOffsets { group, .. }
            | Self::Kafka { group, .. }
            | Self::StageOffsets { group, .. }
            | Self::EndTransaction { group, .. } => group,
        }
    }

    /// Whether the command only commits offsets. Such a command changes no assignment, so members
    /// that are waiting in a long poll don't need to be woken.
    #[must_use]
    pub const fn is_commit(&self) -> bool {
        matches!(
            self,
            Self::Commit { .. }
                | Self::StageOffsets { .. }
                | Self::Kafka { command: KafkaCommand::Commit { .. }, .. }
        )
    }

    /// Whether the command creates the group if it doesn't exist.
    #[must_use]
    pub const fn creates_group(&self) -> bool {
        match self {
            Self::Join { .. }
            | Self::Commit { committer: None, .. }
            | Self::Seek { .. }
            | Self::Restore { .. }
            | Self::StageOffsets { .. } => true,
            Self::Kafka { command, .. } => command.creates_group(),
            _ => false,
        }
    }
}
