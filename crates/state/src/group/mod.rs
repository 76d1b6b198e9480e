//! The consumer group coordinator: membership, partition assignment and committed offsets.
//!
//! A coordinator is a Raft group, one per partition of `__consumer_groups`. It holds the consumer
//! groups whose ids hash to that partition. [`Machine`] is its replicated state, with one [`Group`]
//! for each consumer group.
//!
//! The coordinator's leader turns client requests into [`Command`]s. It also does the work that is
//! not deterministic: it tracks heartbeats in memory and proposes [`Command::Expire`] when a member
//! times out, and it matches subscriptions against the cluster's topics and proposes
//! [`Command::Resolve`]. A heartbeat that changes nothing never reaches the log.
//!
//! # Rebalancing
//!
//! Rebalances are incremental and computed on the server, as in KIP-848. When a member joins,
//! leaves or expires, or the subscribed topics change, [`assign`] computes a target assignment. A
//! partition without an owner is granted to its target member immediately. A partition that another
//! member owns moves in two steps:
//!
//! ```text
//!               revoke                     A acknowledges
//! owned by A ───────────> revoking at A ───────────────────> owned by B, in a new epoch
//!                         (A can still commit)
//! ```
//!
//! The revoked partition disappears from A's assignment. A stops processing it, commits, and sends
//! [`Command::Acknowledge`]. Only then does B get the partition, so two members never own it at the
//! same time. If A takes longer than its rebalance timeout, the leader expires it. All other
//! partitions are consumed without interruption.
//!
//! # Epochs and fencing
//!
//! - The *group epoch* increases with every command that changes which member owns a partition.
//! - A *member epoch* is the group epoch at the last change to that member's partitions. A commit
//!   must carry exactly this epoch, which fences commits from zombie consumers.
//! - For each owned partition, [`Ownership`] records the group epoch in which the member was
//!   granted it. If this recorded epoch changes, the member must resume from the committed offset.
//! - A member's *revision* increases whenever its heartbeat response changes. Heartbeats are long
//!   polls that wait for a new revision.
//!
//! A static member (KIP-345) has an instance id. A member that joins with the same instance id
//! takes over its partitions without a rebalance, and the old member is fenced.
//!
//! # Kafka clients
//!
//! The requests of Kafka clients become [`KafkaCommand`]s. A consumer that uses KIP-848 is a
//! [`Member`] like any other. Members that use the classic protocol form a [`ClassicGroup`]. It has
//! its own rebalance logic, but stores its offsets in the same way as other groups. While a
//! group changes from one protocol to the other, its classic members are [`ClassicConsumer`]s.
//!
//! # Transactions
//!
//! The offsets of a transaction wait in the group from [`Command::StageOffsets`] until
//! [`Command::EndTransaction`]. The machine also holds the coordinator's
//! [`transaction::Table`](crate::transaction::Table).
//!
//! # Differences from Kafka
//!
//! - Kafka's coordinator computes changes on the leader and logs the results. Here the log holds
//!   the requests, and every replica computes the assignment when it applies them. The assignors
//!   must therefore be deterministic, and give the same results in every release.
//! - A commit through Tidelog's own API never lowers an offset. To rewind a group, use
//!   [`Command::Seek`], which works even while members that use this API are running. A seek gives
//!   the partition's owner a new epoch, so the owner's commits in flight are rejected.
//! - Committed offsets expire only if the brokers are configured so, and only all of a group's at
//!   once. See [`Idle`].
//!
//! The invariants are listed on [`Machine`], [`Group`] and [`Member`].

mod assignor;
mod command;
mod consumer_group;
mod encoding;
mod idle;
mod kafka;
mod machine;
mod member;
mod membership;
mod offsets;
mod outcome;
mod reconcile;
mod snapshot;
mod staged;
mod topics;

use tidelog_types::{PartitionId, TopicId};

pub use assignor::assign;
pub use command::{Command, Committer, Join, OffsetChange};
pub use consumer_group::{Group, State};
pub use idle::Idle;
pub use kafka::{
    Assignor, CLASSIC_GROUP_BYTES_MAX, CLASSIC_MEMBER_BYTES_MAX, CLASSIC_PROTOCOLS_MAX,
    ClassicConsumer, ClassicGroup, ClassicMember, ClassicSettings, KafkaCommand, KafkaConsumer,
    Phase, consumer_protocol,
};
pub use machine::{Applied, GROUPS_MAX, Machine};
pub use member::{Member, Ownership, Subscription};
pub use membership::{
    CLIENT_ID_BYTES_MAX, MEMBERS_MAX, PATTERN_BYTES_MAX, PATTERNS_MAX, REPLACED_MAX,
    SUBSCRIBED_TOPICS_MAX, TIMEOUT_MAX, TIMEOUT_MIN,
};
pub use offsets::{Committed, OFFSET_METADATA_BYTES_MAX, OFFSETS_MAX};
pub use outcome::{Outcome, Rejection};
pub use snapshot::VERSION as SNAPSHOT_VERSION;
pub use staged::Consumer;
pub use topics::{AssignedTopics, Topics};

/// A topic partition. It uses the topic's id, so that a re-created topic doesn't inherit offsets.
type Partition = (TopicId, PartitionId);
