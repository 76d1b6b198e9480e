//! The commands in a coordinator's log, and their encoding.
//!
//! ```text
//! version u8 = 1 | tag u8 | group text | body, fields in the order of the enum
//!   1 join           4 expire     7 seek
//!   2 acknowledge    5 resolve    8 delete
//!   3 leave          6 commit     9 delete offsets
//!  10 kafka, see `kafka/encoding.rs`
//!  11 stage offsets  12 end transaction, see `transaction/encoding.rs` for identities and markers
//!  13 restore
//!
//! join        member text | instance option text | client_id text | subscription
//!             | session_timeout_ms u32 | rebalance_timeout_ms u32
//! subscription topics list of text, ascending | pattern option text
//! topics      known   list of (name text, id u128, partitions u32), by name
//!             matched list of (pattern text, names list of text, ascending), by pattern
//! committer   member text | epoch u32
//! consumer    0 | option committer, or 1 | member option text | instance option text
//!             | generation option u32
//! offset      topic u128 | name text | partition u32 | offset u64 | leader_epoch option i32
//!             | metadata text
//! partitions  list of (topic u128, partition u32), ascending
//! ```
//!
//! The proposer puts everything that the state machine cannot compute into the command: which
//! topics exist, what a pattern matches, and random ids. Every command is safe to propose again if
//! its response was lost.

use std::collections::BTreeSet;
use std::time::Duration;

use tidelog_types::transaction::{Marker, ProducerIdentity, TransactionNumber};
use tidelog_types::{GroupName, InstanceId, MemberId, Offset, PartitionId, TopicId, TopicName};

use super::encoding::{
    read_partitions, read_subscription, read_timeout, read_topics, write_partition,
    write_subscription, write_timeout, write_topics,
};
use super::staged::{read_consumer, write_consumer};
use super::{Consumer, KafkaCommand, Subscription, Topics, kafka};
use crate::DecodeError;
use crate::codec::{Reader, Writer};
use crate::transaction::{read_identity, read_marker, read_number, write_identity, write_marker};

const VERSION: u8 = 1;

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
    /// Encodes the command for the Raft log.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let mut writer = Writer::new(VERSION);
        writer.u8(self.tag());
        writer.text(self.group().as_str());
        write_body(&mut writer, self);
        writer.finish()
    }

    /// The inverse of [`Command::encode`].
    ///
    /// # Errors
    /// If the bytes are malformed or have a newer format version.
    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        Reader::new("group command", VERSION, bytes)?.read_all(read_command)
    }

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

    const fn tag(&self) -> u8 {
        match self {
            Self::Join { .. } => 1,
            Self::Acknowledge { .. } => 2,
            Self::Leave { .. } => 3,
            Self::Expire { .. } => 4,
            Self::Resolve { .. } => 5,
            Self::Commit { .. } => 6,
            Self::Seek { .. } => 7,
            Self::Delete { .. } => 8,
            Self::DeleteOffsets { .. } => 9,
            Self::Kafka { .. } => 10,
            Self::StageOffsets { .. } => 11,
            Self::EndTransaction { .. } => 12,
            Self::Restore { .. } => 13,
        }
    }
}

fn write_body(writer: &mut Writer, command: &Command) {
    match command {
        Command::Join { group: _, join, topics } => {
            write_join(writer, join);
            write_topics(writer, topics);
        }
        Command::Acknowledge { group: _, member, holdings } => {
            writer.text(member.as_str());
            writer.list(holdings.iter(), write_partition);
        }
        Command::Leave { group: _, member } => writer.text(member.as_str()),
        Command::Expire { group: _, member, revision } => {
            writer.text(member.as_str());
            writer.u64(*revision);
        }
        Command::Resolve { group: _, topics } => write_topics(writer, topics),
        Command::Commit { group: _, committer, offsets } => {
            writer.option(committer.as_ref(), |writer, committer| {
                writer.text(committer.member.as_str());
                writer.u32(committer.epoch);
            });
            writer.list(offsets.iter(), write_offset);
        }
        Command::Seek { group: _, token, offsets } => {
            writer.u128(*token);
            writer.list(offsets.iter(), write_offset);
        }
        Command::Restore { group: _, offsets } => writer.list(offsets.iter(), write_offset),
        Command::Delete { group: _ } => {}
        Command::DeleteOffsets { group: _, partitions } => {
            writer.list(partitions.iter(), write_partition);
        }
        Command::Kafka { group: _, command } => kafka::write_command(writer, command),
        Command::StageOffsets { group: _, producer, number, consumer, offsets } => {
            write_identity(writer, *producer);
            writer.u32(number.get());
            write_consumer(writer, consumer);
            writer.list(offsets.iter(), write_offset);
        }
        Command::EndTransaction { group: _, marker } => write_marker(writer, marker),
    }
}

fn read_command(reader: &mut Reader<'_>) -> Result<Command, DecodeError> {
    let tag = reader.u8()?;
    let group: GroupName = reader.parse()?;
    Ok(match tag {
        1 => Command::Join { group, join: read_join(reader)?, topics: read_topics(reader)? },
        2 => Command::Acknowledge {
            group,
            member: reader.parse()?,
            holdings: read_partitions(reader)?,
        },
        3 => Command::Leave { group, member: reader.parse()? },
        4 => Command::Expire { group, member: reader.parse()?, revision: reader.u64()? },
        5 => Command::Resolve { group, topics: read_topics(reader)? },
        6 => Command::Commit {
            group,
            committer: reader
                .option(|reader| Ok(Committer { member: reader.parse()?, epoch: reader.u32()? }))?,
            offsets: reader.list(read_offset)?,
        },
        7 => Command::Seek { group, token: reader.u128()?, offsets: reader.list(read_offset)? },
        8 => Command::Delete { group },
        9 => Command::DeleteOffsets { group, partitions: read_partitions(reader)? },
        10 => Command::Kafka { group, command: kafka::read_command(reader)? },
        11 => Command::StageOffsets {
            group,
            producer: read_identity(reader)?,
            number: read_number(reader)?,
            consumer: read_consumer(reader)?,
            offsets: reader.list(read_offset)?,
        },
        12 => Command::EndTransaction { group, marker: read_marker(reader)? },
        13 => Command::Restore { group, offsets: reader.list(read_offset)? },
        _ => return Err(reader.malformed()),
    })
}

pub(super) fn write_join(writer: &mut Writer, join: &Join) {
    writer.text(join.member.as_str());
    writer.option(join.instance.as_ref().map(InstanceId::as_str), Writer::text);
    writer.text(&join.client_id);
    write_subscription(writer, &join.subscription);
    write_timeout(writer, join.session_timeout);
    write_timeout(writer, join.rebalance_timeout);
}

pub(super) fn read_join(reader: &mut Reader<'_>) -> Result<Join, DecodeError> {
    Ok(Join {
        member: reader.parse()?,
        instance: reader.option(Reader::parse)?,
        client_id: reader.text()?,
        subscription: read_subscription(reader)?,
        session_timeout: read_timeout(reader)?,
        rebalance_timeout: read_timeout(reader)?,
    })
}

pub(super) fn write_offset(writer: &mut Writer, change: &OffsetChange) {
    writer.u128(change.topic.0);
    writer.text(change.name.as_str());
    writer.u32(change.partition.0);
    writer.u64(change.offset.0);
    writer.option(change.leader_epoch, Writer::i32);
    writer.text(&change.metadata);
}

pub(super) fn read_offset(reader: &mut Reader<'_>) -> Result<OffsetChange, DecodeError> {
    Ok(OffsetChange {
        topic: TopicId(reader.u128()?),
        name: reader.parse()?,
        partition: PartitionId(reader.u32()?),
        offset: Offset(reader.u64()?),
        leader_epoch: reader.option(Reader::i32)?,
        metadata: reader.text()?,
    })
}
