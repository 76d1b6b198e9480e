//! Describes the Raft groups of partitions, and transfers their leadership.

use futures_util::FutureExt;
use tidelog_proto::v1;
use tidelog_types::{BrokerId, LogIndex, Offset, Term, TopicPartition};

use super::decode::offset;
use super::{Admin, LeaderInfo, PerItem, ResultsFuture, admin};
use crate::Error;
use crate::cluster::Channel;
use crate::error::BrokerError;

type DescribedRaft = Option<v1::describe_partition_raft_result::Result>;

/// A partition's Raft group, as seen by one replica.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct RaftDescription {
    /// The broker that served this request.
    pub answered_by: BrokerId,
    /// Whether the broker that served this request is the partition's leader.
    pub leads: bool,
    /// The current leader, if known.
    pub leader: Option<BrokerId>,
    /// The Raft term, which is also the leader epoch.
    pub term: Term,
    /// The index of the last log entry.
    pub last_log: Option<LogIndex>,
    /// The commit index.
    pub committed: Option<LogIndex>,
    /// The index of the last applied entry.
    pub applied: Option<LogIndex>,
    /// The index of the last entry that was deleted from the start of the log.
    pub purged: Option<LogIndex>,
    /// The log start offset.
    pub log_start: Offset,
    /// The high watermark.
    pub high_watermark: Offset,
    /// The members of the Raft group.
    pub replicas: Vec<ReplicaDescription>,
    /// The reason why this broker took its replica out of service for repair, or `None` if the
    /// replica is in service.
    pub quarantined: Option<String>,
}

/// A member of a Raft group.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ReplicaDescription {
    /// The replica's broker.
    pub broker: BrokerId,
    /// A counter that increases each time the broker rejoins with an empty data directory, see
    /// [`super::BrokerDescription::incarnation`].
    pub incarnation: u32,
    /// Whether the replica is a voter rather than a learner.
    pub voter: bool,
    /// Whether the broker that served this request considers the replica's broker alive.
    pub alive: bool,
    /// The Raft match index: the last entry known to be on the replica's disk. Only a leader
    /// reports it.
    pub matched: Option<LogIndex>,
    /// How many entries the replica is behind the leader. Only a leader reports it.
    pub lag_entries: Option<u64>,
}

impl RaftDescription {
    pub(super) fn from_proto(address: &str, raft: v1::PartitionRaft) -> Result<Self, Error> {
        Ok(Self {
            answered_by: BrokerId(raft.broker_id),
            leads: raft.leads,
            leader: raft.leader_id.map(BrokerId),
            term: Term(raft.term),
            last_log: raft.last_log_index.map(LogIndex),
            committed: raft.committed_index.map(LogIndex),
            applied: raft.applied_index.map(LogIndex),
            purged: raft.purged_index.map(LogIndex),
            log_start: offset(address, raft.log_start)?,
            high_watermark: offset(address, raft.high_watermark)?,
            replicas: raft.replicas.into_iter().map(ReplicaDescription::from).collect(),
            quarantined: Some(raft.quarantined).filter(|reason| !reason.is_empty()),
        })
    }
}

impl From<v1::ReplicaRaft> for ReplicaDescription {
    fn from(replica: v1::ReplicaRaft) -> Self {
        Self {
            broker: BrokerId(replica.broker_id),
            incarnation: replica.incarnation,
            voter: replica.voter,
            alive: replica.alive,
            matched: replica.matched_index.map(LogIndex),
            lag_entries: replica.lag_entries,
        }
    }
}

impl Admin {
    /// Transfers the leadership of each partition to the given broker, and returns the new leaders.
    /// If the broker is `None`, the current leader picks a live replica.
    pub async fn transfer_leaders(
        &self,
        items: impl IntoIterator<Item = (TopicPartition, Option<BrokerId>)>,
    ) -> PerItem<TopicPartition, LeaderInfo> {
        use v1::transfer_leader_result::Result as Transferred;
        let (partitions, to): (Vec<_>, Vec<_>) = items.into_iter().unzip();
        let within = self.cluster.request_timeout();
        let call = |channel, items: &[usize]| {
            let wanted = items.iter().map(|item| v1::TransferLeaderItem {
                topic: partitions[*item].topic.to_string(),
                partition: partitions[*item].partition.0,
                to_broker_id: to[*item].map(|broker| broker.0),
            });
            let timeout_ms = u32::try_from(within.as_millis()).unwrap_or(u32::MAX).min(60_000);
            let request = v1::TransferLeaderRequest { items: wanted.collect(), timeout_ms };
            let call = async move {
                let response = admin(channel).transfer_leader(request).await?;
                Ok(response.map(|a| a.results.into_iter().map(|result| result.result).collect()))
            };
            call.boxed()
        };
        let read = |address: &str, result| match result {
            Some(Transferred::Leader(hint)) => Ok(hint),
            Some(Transferred::Error(error)) => Err(BrokerError::new(address, error).into()),
            None => Err(Error::protocol(address, "it lacks the result for a requested partition")),
        };
        let results = self.by_leader(&partitions, within, call, read).await;
        let results = partitions.into_iter().zip(results).map(|(partition, leader)| {
            if let Ok(hint) = &leader {
                self.cluster.metadata().update_leader(&partition, v1::LeaderHint::clone(hint));
            }
            (partition, leader.map(LeaderInfo::from))
        });
        results.collect()
    }

    /// Describes the Raft group of each partition, as seen by its leader.
    pub async fn describe_rafts(
        &self,
        partitions: impl IntoIterator<Item = TopicPartition>,
    ) -> PerItem<TopicPartition, RaftDescription> {
        let partitions = partitions.into_iter().collect::<Vec<_>>();
        let call = |channel, items: &[usize]| {
            let asked = items.iter().map(|item| v1::TopicPartition::from(&partitions[*item]));
            describe_rafts(channel, asked.collect())
        };
        let within = self.cluster.request_timeout();
        let results = self.by_leader(&partitions, within, call, read_raft).await;
        partitions.into_iter().zip(results).collect()
    }

    /// Describes the Raft group of each partition, as seen by the broker at `address`. A leader
    /// reports the progress of every replica, and a follower only its own.
    ///
    /// # Errors
    /// If that broker does not respond.
    pub async fn describe_rafts_at(
        &self,
        address: &str,
        partitions: impl IntoIterator<Item = TopicPartition>,
    ) -> Result<PerItem<TopicPartition, RaftDescription>, Error> {
        let partitions = partitions.into_iter().collect::<Vec<_>>();
        let asked = || partitions.iter().map(v1::TopicPartition::from).collect();
        let send = |channel| describe_rafts(channel, asked());
        let responses = self.cluster.request_at(address, send).await?;
        let responses = responses.into_iter().map(|response| read_raft(address, response));
        Ok(partitions.into_iter().zip(responses).collect())
    }
}

fn describe_rafts(
    channel: Channel,
    partitions: Vec<v1::TopicPartition>,
) -> ResultsFuture<DescribedRaft> {
    let request = v1::DescribePartitionRaftRequest { partitions };
    let call = async move {
        let response = admin(channel).describe_partition_raft(request).await?;
        Ok(response.map(|a| a.results.into_iter().map(|result| result.result).collect()))
    };
    call.boxed()
}

fn read_raft(address: &str, result: DescribedRaft) -> Result<RaftDescription, Error> {
    use v1::describe_partition_raft_result::Result as Described;
    match result {
        Some(Described::Raft(raft)) => RaftDescription::from_proto(address, raft),
        Some(Described::Error(error)) => Err(BrokerError::new(address, error).into()),
        None => Err(Error::protocol(address, "it lacks the result for a requested partition")),
    }
}
