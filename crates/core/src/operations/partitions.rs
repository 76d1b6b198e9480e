//! Operates on the Raft group of a partition: transfers its leadership, describes it, and verifies
//! the checksums of a replica (a scrub).

use tidelog_proto::v1::describe_partition_raft_result::Result as RaftResult;
use tidelog_proto::v1::transfer_leader_result::Result as Moved;
use tidelog_proto::v1::{
    DescribePartitionRaftRequest, DescribePartitionRaftResponse, DescribePartitionRaftResult,
    Error, LeaderHint, PartitionRaft, ReplicaRaft, ScrubPartitionRequest, ScrubPartitionResponse,
    TopicPartition, TransferLeaderItem, TransferLeaderRequest, TransferLeaderResponse,
    TransferLeaderResult,
};
use tidelog_raft::{RaftStatus, Role, TransferError};
use tidelog_types::{BrokerId, ErrorCode, LogIndex, NodeId};
use tokio::time::{Instant, timeout_at};
use tracing::info;

use crate::auth::{Operation, Resource};
use crate::cluster::Cluster;
use crate::cluster::hosted::ReplicaState;
use crate::request::{at_most, invalid, time};
use crate::{Session, limits};

impl Session {
    pub(crate) async fn handle_transfer_leader(
        &self,
        request: TransferLeaderRequest,
    ) -> Result<TransferLeaderResponse, Error> {
        at_most(request.items.len(), limits::ADMIN_PARTITIONS_MAX, "partitions")?;
        let default = limits::ADMIN_TIMEOUT_DEFAULT;
        let max = limits::TRANSFER_TIMEOUT_MAX;
        let deadline = Instant::now() + time(request.timeout_ms, default, max, "timeout_ms")?;
        let cluster = self.core.cluster()?;
        let mut results = Vec::with_capacity(request.items.len());
        // Transfer one partition at a time, to avoid a burst of simultaneous elections.
        for item in &request.items {
            let moved = timeout_at(deadline, self.transfer_one_leader(&cluster, item)).await;
            let message = "timed out waiting for the new leader to be elected";
            let timed_out =
                || Error::new(ErrorCode::RequestTimedOut, message).with_maybe_written(false);
            let moved = moved.unwrap_or_else(|_| Err(timed_out())).map_err(|it| self.locate(it));
            let result = Some(moved.map_or_else(Moved::Error, Moved::Leader));
            results.push(TransferLeaderResult { result });
        }
        Ok(TransferLeaderResponse { results })
    }

    async fn transfer_one_leader(
        &self,
        cluster: &Cluster,
        item: &TransferLeaderItem,
    ) -> Result<LeaderHint, Error> {
        self.authorize(Operation::Alter, Resource::Cluster)?;
        let group = cluster.find_fresh(&item.topic, item.partition, "").await?;
        let (replica, before) = cluster.led_replica(group)?;
        let partition = replica.partition().ok_or_else(|| cluster.not_leader(group))?;
        let status = partition.raft_status();
        let to = match item.to_broker_id {
            Some(broker) => voter(&status, BrokerId(broker))?,
            None => best_follower(cluster, &status)?,
        };
        if to != cluster.me {
            partition.transfer_leader(to).await.map_err(|err| match err {
                TransferError::NotLeader { .. } => cluster.not_leader(group),
                other => Error::new(ErrorCode::LeaderNotAvailable, other.to_string()),
            })?;
            info!(topic = item.topic, partition = item.partition, %to, "transferred partition leadership");
        }
        let mut leadership = partition.leadership();
        let moved = |now: &tidelog_raft::Leadership| {
            now.leader.is_some() && (to == cluster.me || now.term > before.term)
        };
        let gone = |_| cluster.not_leader(group);
        let now = *leadership.wait_for(moved).await.map_err(gone)?;
        let leader = now.leader.unwrap_or(to).broker;
        let address = cluster.address(leader, &self.listener());
        Ok(LeaderHint::new(leader, address, now.term.to_leader_epoch()))
    }

    pub(crate) async fn handle_describe_partition_raft(
        &self,
        request: DescribePartitionRaftRequest,
    ) -> Result<DescribePartitionRaftResponse, Error> {
        at_most(request.partitions.len(), limits::ADMIN_PARTITIONS_MAX, "partitions")?;
        let cluster = self.core.cluster()?;
        let mut results = Vec::with_capacity(request.partitions.len());
        for partition in &request.partitions {
            let raft = self.describe_raft(&cluster, partition).await.map_err(|it| self.locate(it));
            let result = Some(raft.map_or_else(RaftResult::Error, RaftResult::Raft));
            results.push(DescribePartitionRaftResult { result });
        }
        Ok(DescribePartitionRaftResponse { results })
    }

    async fn describe_raft(
        &self,
        cluster: &Cluster,
        requested: &TopicPartition,
    ) -> Result<PartitionRaft, Error> {
        self.authorize(Operation::Describe, Resource::Topic(&requested.topic))?;
        // Between brokers, an empty topic name stands for the metadata Raft group.
        if requested.topic.is_empty() && !self.may_forward() {
            return Ok(describe_metadata_raft(cluster));
        }
        let group = cluster.find_fresh(&requested.topic, requested.partition, "").await?;
        let replica = cluster.hosted.find(group).ok_or_else(|| cluster.not_leader(group))?;
        let partition = match &replica.state {
            ReplicaState::Open(partition) => partition,
            // Unreachable in practice: clients cannot look up the coordinators' topic by name.
            ReplicaState::Coordinator(_) => return Err(cluster.not_leader(group)),
            ReplicaState::Quarantined(reason) => {
                return Ok(PartitionRaft {
                    broker_id: self.core.config.broker().0,
                    quarantined: reason.clone(),
                    ..PartitionRaft::default()
                });
            }
        };
        let raft = describe_status(cluster, partition.raft_status());
        let progress = partition.watch_watermarks().borrow().progress;
        Ok(PartitionRaft {
            log_start: progress.log_start.to_wire(),
            high_watermark: progress.high_watermark.to_wire(),
            ..raft
        })
    }

    pub(crate) async fn handle_scrub_partition(
        &self,
        request: ScrubPartitionRequest,
    ) -> Result<ScrubPartitionResponse, Error> {
        let requested =
            request.partition.ok_or_else(|| invalid("the request must name a partition"))?;
        self.authorize(Operation::Alter, Resource::Cluster)?;
        let cluster = self.core.cluster()?;
        let group = cluster.find_fresh(&requested.topic, requested.partition, "").await?;
        let replica = cluster.hosted.find(group).ok_or_else(|| cluster.not_leader(group))?;
        let out = |reason| Error::new(ErrorCode::ReplicaQuarantined, reason);
        if let ReplicaState::Quarantined(reason) = &replica.state {
            return Err(out(reason.clone()));
        }
        let rate = Some(request.bytes_per_second).filter(|rate| *rate > 0).unwrap_or(u64::MAX);
        let report = cluster.node.scrub(group, rate).await;
        let report = report.ok_or_else(|| {
            out("the replica was taken offline or removed during its verification".to_owned())
        })?;
        let damaged = report.mended.len() + report.stepped_out.len() + report.left.len();
        let (topic, partition) = (requested.topic, requested.partition);
        info!(
            topic,
            partition,
            bytes = report.bytes,
            damaged,
            "scrubbed a replica (verified its checksums) on request"
        );
        Ok(ScrubPartitionResponse {
            bytes: report.bytes,
            mended: report.mended,
            stepped_out: report.stepped_out,
            left: report.left,
        })
    }
}

/// Describes this broker's replica of the metadata Raft group. Unlike a partition, it has no record
/// offsets to report.
pub(crate) fn describe_metadata_raft(cluster: &Cluster) -> PartitionRaft {
    describe_status(cluster, cluster.metadata.raft_status())
}

fn describe_status(cluster: &Cluster, status: RaftStatus) -> PartitionRaft {
    let index = |at: tidelog_types::LogPosition| at.index.0;
    PartitionRaft {
        broker_id: cluster.me.broker.0,
        leads: status.leadership.role == Role::Leader,
        leader_id: status.leadership.leader.map(|leader| leader.broker.0),
        term: status.leadership.term.0,
        last_log_index: status.last.map(index),
        committed_index: status.committed.map(index),
        applied_index: status.applied.map(index),
        purged_index: status.purged.map(index),
        replicas: members(cluster, &status),
        quarantined: status.stopped.unwrap_or_default(),
        ..PartitionRaft::default()
    }
}

fn voter(status: &RaftStatus, broker: BrokerId) -> Result<NodeId, Error> {
    let found = status.voters.iter().find(|node| node.broker == broker);
    found.copied().ok_or_else(|| {
        let voters: Vec<_> = status.voters.iter().map(|node| node.broker.to_string()).collect();
        invalid(format!(
            "broker {broker} has no voting replica of the partition: choose one of brokers {}",
            voters.join(", ")
        ))
    })
}

/// The live voting follower that has replicated the most of the leader's log.
fn best_follower(cluster: &Cluster, status: &RaftStatus) -> Result<NodeId, Error> {
    let live = cluster.node.live();
    let others = status.voters.iter().filter(|node| **node != cluster.me && live.contains(node));
    let best = others.max_by_key(|node| status.matched.get(node).copied().flatten());
    best.copied().ok_or_else(|| {
        Error::new(ErrorCode::LeaderNotAvailable, "no other voting replica is alive")
    })
}

fn members(cluster: &Cluster, status: &RaftStatus) -> Vec<ReplicaRaft> {
    let live = cluster.node.live();
    let last = status.last.map_or(LogIndex::ZERO, |last| last.index);
    let leads = status.leadership.role == Role::Leader;
    let voters = status.voters.iter().map(|node| (node, true));
    let learners = status.learners.iter().map(|node| (node, false));
    let member = |(node, voter): (&NodeId, bool)| {
        let mut matched = status.matched.get(node).copied().flatten();
        if *node == cluster.me {
            matched = status.last.map(|last| last.index);
        }
        ReplicaRaft {
            broker_id: node.broker.0,
            incarnation: node.incarnation.0,
            voter,
            alive: live.contains(node),
            matched_index: matched.filter(|_| leads).map(|index| index.0),
            lag_entries: leads.then(|| last.0.saturating_sub(matched.map_or(0, |index| index.0))),
        }
    };
    voters.chain(learners).map(member).collect()
}
