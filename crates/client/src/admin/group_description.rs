//! The parameters and results of admin requests about consumer groups.

use std::time::Duration;

use tidelog_proto::v1;
use tidelog_types::{GroupName, Offset, PartitionId, TopicName, TopicPartition};

use super::LeaderInfo;
use crate::Error;
use crate::cluster::ANY_BROKER;
use crate::group::{CommittedOffset, partition};

/// The state of a consumer group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum GroupState {
    /// A state that this client version does not know.
    Unknown,
    /// The group has no members.
    Empty,
    /// A rebalance is in progress: at least one partition is moving to a new owner.
    Reconciling,
    /// No rebalance is in progress: every member owns the partitions that the coordinator has
    /// chosen for it.
    Stable,
}

/// An entry in the result of [`Admin::list_groups`](super::Admin::list_groups).
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct GroupSummary {
    /// The group id.
    pub group: GroupName,
    /// The group's state.
    pub state: GroupState,
    /// The number of members.
    pub members: u32,
}

/// A consumer group with its members, offsets and lag.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct GroupDescription {
    /// The group id.
    pub group: GroupName,
    /// The group's state.
    pub state: GroupState,
    /// The group epoch.
    pub epoch: u32,
    /// The group's coordinator, if known.
    pub coordinator: Option<LeaderInfo>,
    /// The members, ordered by member id.
    pub members: Vec<MemberDescription>,
    /// The group's partitions, sorted. The list has every partition that has a committed offset or
    /// is assigned to a member. It also has partitions that were created and received records while
    /// the group had no members.
    pub partitions: Vec<GroupPartition>,
}

/// A member of a consumer group.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct MemberDescription {
    /// The member id.
    pub id: String,
    /// The instance id of a static member.
    pub instance_id: Option<String>,
    /// The client id.
    pub client_id: String,
    /// The member epoch.
    pub epoch: u32,
    /// The topics that the member subscribes to by name.
    pub topics: Vec<String>,
    /// The regular expression that the member subscribes to, if any.
    pub topic_pattern: Option<String>,
    /// The partitions that the member owns.
    pub holdings: Vec<OwnedPartition>,
    /// How long the member can go without a heartbeat before it loses its partitions.
    pub session_timeout: Duration,
}

/// A partition that a member owns.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct OwnedPartition {
    /// The partition.
    pub partition: TopicPartition,
    /// The epoch in which the coordinator assigned the partition to the member. It changes if the
    /// partition is assigned again, for example after an offset reset.
    pub granted_epoch: u32,
    /// Whether the coordinator has revoked the partition and is waiting for the member to release
    /// it.
    pub revoking: bool,
}

/// A group's progress in one partition.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct GroupPartition {
    /// The partition.
    pub partition: TopicPartition,
    /// The id of the member that owns the partition.
    pub member: Option<String>,
    /// The committed offset.
    pub committed: Option<CommittedOffset>,
    /// The consumer lag, or an error if the partition's leader could not report its offsets. `None`
    /// if a member owns the partition but has not committed an offset for it yet.
    pub lag: Option<Result<GroupLag, Error>>,
}

/// A group's lag in one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct GroupLag {
    /// The partition's high watermark.
    pub high_watermark: Offset,
    /// How many retained records the group has not committed. In a compacted topic this is an upper
    /// bound, because it includes offsets whose records were compacted away.
    pub records: u64,
    /// The number of records that retention or an operator deleted before the group committed their
    /// offsets.
    pub deleted_records: u64,
    /// The time lag: how long ago the leader appended the first record at or after the committed
    /// offset. Zero if the group has caught up, and `None` if retention has deleted that record.
    pub time: Option<Duration>,
}

/// The partitions whose offsets [`Admin::seek_group`](super::Admin::seek_group) resets.
#[derive(Clone, Debug, PartialEq, Eq, derive_more::From)]
#[non_exhaustive]
pub enum SeekTarget {
    /// All partitions of a topic.
    #[from]
    Topic(TopicName),
    /// One partition.
    #[from]
    Partition(TopicPartition),
}

impl SeekTarget {
    /// Returns the target's topic.
    #[must_use]
    pub fn topic(&self) -> &TopicName {
        match self {
            Self::Topic(topic) | Self::Partition(TopicPartition { topic, .. }) => topic,
        }
    }

    /// Lists the target's partitions, given the topic's partition count.
    pub(super) fn partitions(&self, count: u32) -> Vec<TopicPartition> {
        match self {
            Self::Partition(partition) => vec![partition.clone()],
            Self::Topic(topic) => (0..count)
                .map(|at| TopicPartition { topic: topic.clone(), partition: PartitionId(at) })
                .collect(),
        }
    }
}

/// The result of resetting a group's offset in one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct OffsetChange {
    /// The committed offset before the reset.
    pub before: Option<Offset>,
    /// The new committed offset. After a dry run, the offset that would be committed.
    pub offset: Offset,
}

impl From<v1::GroupState> for GroupState {
    fn from(state: v1::GroupState) -> Self {
        match state {
            v1::GroupState::Unspecified => Self::Unknown,
            v1::GroupState::Empty => Self::Empty,
            v1::GroupState::Reconciling => Self::Reconciling,
            v1::GroupState::Stable => Self::Stable,
        }
    }
}

impl GroupSummary {
    pub(super) fn from_proto(listing: v1::GroupListing) -> Result<Self, Error> {
        let state = listing.state().into();
        Ok(Self { group: name(&listing.group_id)?, state, members: listing.members })
    }
}

impl GroupDescription {
    pub(super) fn from_proto(group: v1::DescribeGroupResponse) -> Result<Self, Error> {
        let state = group.state().into();
        let members = group.members.into_iter().map(MemberDescription::from_proto);
        let members = members.collect::<Result<Vec<_>, _>>()?;
        let mut partitions = Vec::new();
        for offset in group.offsets {
            let committed = offset.committed.map(CommittedOffset::from_proto).transpose()?;
            let partition = partition(&offset.topic, offset.partition)?;
            partitions.push(GroupPartition { partition, member: None, committed, lag: None });
        }
        for member in &members {
            for holding in &member.holdings {
                let held = partitions.iter_mut().find(|p| p.partition == holding.partition);
                let member = Some(member.id.clone());
                match held {
                    Some(held) => held.member = member,
                    None => {
                        let partition = holding.partition.clone();
                        let (committed, lag) = (None, None);
                        partitions.push(GroupPartition { partition, member, committed, lag });
                    }
                }
            }
        }
        partitions.sort_by(|a, b| a.partition.cmp(&b.partition));
        Ok(Self {
            group: name(&group.group_id)?,
            state,
            epoch: group.epoch,
            coordinator: group.coordinator.map(LeaderInfo::from),
            members,
            partitions,
        })
    }
}

impl MemberDescription {
    fn from_proto(member: v1::GroupMember) -> Result<Self, Error> {
        let holdings = member.holdings.into_iter().map(|holding| {
            Ok::<_, Error>(OwnedPartition {
                partition: partition(&holding.topic, holding.partition)?,
                granted_epoch: holding.granted_epoch,
                revoking: holding.revoking,
            })
        });
        Ok(Self {
            holdings: holdings.collect::<Result<_, _>>()?,
            id: member.member_id,
            instance_id: Some(member.instance_id).filter(|id| !id.is_empty()),
            client_id: member.client_id,
            epoch: member.epoch,
            topics: member.topics,
            topic_pattern: Some(member.topic_pattern).filter(|pattern| !pattern.is_empty()),
            session_timeout: Duration::from_millis(member.session_timeout_ms.into()),
        })
    }
}

fn name(id: &str) -> Result<GroupName, Error> {
    GroupName::new(id).map_err(|error| Error::protocol(ANY_BROKER, error.to_string()))
}
