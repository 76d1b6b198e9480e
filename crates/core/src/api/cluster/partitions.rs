//! `AdminService`: changes and inspects the cluster. Any broker accepts a metadata change and
//! forwards the command to the controller, which is the leader of the metadata Raft group.

use std::time::Duration;

use tidelog_proto::v1::admin_service_server::AdminService;
use tidelog_proto::v1::describe_partition_raft_result::Result as RaftResult;
use tidelog_proto::v1::transfer_leader_result::Result as Moved;
use tidelog_proto::v1::{
    AlterConfigsRequest, AlterConfigsResponse, CanStopRequest, CanStopResponse,
    ClusterHealthRequest, ClusterHealthResponse, CreatePartitionsRequest, CreatePartitionsResponse,
    CreateTopicsRequest, CreateTopicsResponse, DeleteTopicsRequest, DeleteTopicsResponse,
    DescribeConfigurationRequest, DescribeConfigurationResponse, DescribePartitionRaftRequest,
    DescribePartitionRaftResponse, DescribePartitionRaftResult, DescribeReplicasRequest,
    DescribeReplicasResponse, DrainBrokerRequest, DrainBrokerResponse, Error,
    FinalizeUpgradeRequest, FinalizeUpgradeResponse, LeaderHint, MovePartitionsRequest,
    MovePartitionsResponse, PartitionRaft, RebalancePartitionsRequest, RebalancePartitionsResponse,
    RemoveBrokerRequest, RemoveBrokerResponse, ReplicaRaft, ScrubPartitionRequest,
    ScrubPartitionResponse, SetLogLevelRequest, SetLogLevelResponse, TopicPartition,
    TransferLeaderItem, TransferLeaderRequest, TransferLeaderResponse, TransferLeaderResult,
    TrimPartitionsRequest, TrimPartitionsResponse, UnsafeRecoverRequest, UnsafeRecoverResponse,
};
use tidelog_raft::{RaftStatus, Role, TransferError};
use tidelog_types::{BrokerId, ErrorCode, LogIndex, NodeId};
use tokio::time::{Instant, timeout_at};
use tonic::{Request, Response, Status};
use tracing::info;

use super::{Api, at_most, invalid, time};
use crate::access::{Operation, Resource};
use crate::cluster::Cluster;
use crate::counters::Place;
use crate::hosted::ReplicaState;
use crate::limits;

#[tonic::async_trait]
impl AdminService for Api {
    async fn create_topics(
        &self,
        request: Request<CreateTopicsRequest>,
    ) -> Result<Response<CreateTopicsResponse>, Status> {
        let _permit = self.enter()?;
        Ok(Response::new(self.handle_create_topics(request.into_inner()).await?))
    }

    async fn create_partitions(
        &self,
        request: Request<CreatePartitionsRequest>,
    ) -> Result<Response<CreatePartitionsResponse>, Status> {
        let _permit = self.enter()?;
        Ok(Response::new(self.handle_create_partitions(request.into_inner()).await?))
    }

    async fn delete_topics(
        &self,
        request: Request<DeleteTopicsRequest>,
    ) -> Result<Response<DeleteTopicsResponse>, Status> {
        let _permit = self.enter()?;
        Ok(Response::new(self.handle_delete_topics(request.into_inner()).await?))
    }

    async fn alter_configs(
        &self,
        request: Request<AlterConfigsRequest>,
    ) -> Result<Response<AlterConfigsResponse>, Status> {
        let _permit = self.enter()?;
        Ok(Response::new(self.handle_alter_configs(request.into_inner()).await?))
    }

    async fn transfer_leader(
        &self,
        request: Request<TransferLeaderRequest>,
    ) -> Result<Response<TransferLeaderResponse>, Status> {
        let _permit = self.enter()?;
        Ok(Response::new(self.handle_transfer_leader(request.into_inner()).await?))
    }

    async fn cluster_health(
        &self,
        _request: Request<ClusterHealthRequest>,
    ) -> Result<Response<ClusterHealthResponse>, Status> {
        let _permit = self.enter()?;
        self.allow(Operation::Describe, Resource::Cluster)?;
        Ok(Response::new(self.health().await))
    }

    async fn describe_partition_raft(
        &self,
        request: Request<DescribePartitionRaftRequest>,
    ) -> Result<Response<DescribePartitionRaftResponse>, Status> {
        let _permit = self.enter()?;
        Ok(Response::new(self.handle_describe_partition_raft(request.into_inner()).await?))
    }

    async fn scrub_partition(
        &self,
        request: Request<ScrubPartitionRequest>,
    ) -> Result<Response<ScrubPartitionResponse>, Status> {
        // A scrub can take days, so scrubs have their own limit instead of the admin call limit.
        let calls = &self.core.counters.scrub_calls;
        let _permit = calls.enter(limits::SCRUB_CALLS_MAX as u64).ok_or_else(|| {
            let message = "too many scrubs are running on this broker: retry when one has finished";
            Error::new(ErrorCode::ResourceExhausted, message).with_retry_after(limits::RETRY_AFTER)
        })?;
        Ok(Response::new(self.handle_scrub_partition(request.into_inner()).await?))
    }

    async fn unsafe_recover(
        &self,
        request: Request<UnsafeRecoverRequest>,
    ) -> Result<Response<UnsafeRecoverResponse>, Status> {
        let _permit = self.enter()?;
        Ok(Response::new(self.handle_unsafe_recover(request.into_inner()).await?))
    }

    async fn trim_partitions(
        &self,
        request: Request<TrimPartitionsRequest>,
    ) -> Result<Response<TrimPartitionsResponse>, Status> {
        let _permit = self.enter()?;
        Ok(Response::new(self.handle_trim_partitions(request.into_inner()).await?))
    }

    async fn move_partitions(
        &self,
        request: Request<MovePartitionsRequest>,
    ) -> Result<Response<MovePartitionsResponse>, Status> {
        let _permit = self.enter()?;
        Ok(Response::new(self.handle_move_partitions(request.into_inner()).await?))
    }

    async fn rebalance_partitions(
        &self,
        request: Request<RebalancePartitionsRequest>,
    ) -> Result<Response<RebalancePartitionsResponse>, Status> {
        let _permit = self.enter()?;
        Ok(Response::new(self.handle_rebalance_partitions(request.into_inner()).await?))
    }

    async fn drain_broker(
        &self,
        request: Request<DrainBrokerRequest>,
    ) -> Result<Response<DrainBrokerResponse>, Status> {
        let _permit = self.enter()?;
        Ok(Response::new(self.handle_drain_broker(request.into_inner()).await?))
    }

    async fn remove_broker(
        &self,
        request: Request<RemoveBrokerRequest>,
    ) -> Result<Response<RemoveBrokerResponse>, Status> {
        let _permit = self.enter()?;
        Ok(Response::new(self.handle_remove_broker(request.into_inner()).await?))
    }

    async fn finalize_upgrade(
        &self,
        request: Request<FinalizeUpgradeRequest>,
    ) -> Result<Response<FinalizeUpgradeResponse>, Status> {
        let _permit = self.enter()?;
        Ok(Response::new(self.handle_finalize_upgrade(request.into_inner()).await?))
    }

    async fn describe_replicas(
        &self,
        _request: Request<DescribeReplicasRequest>,
    ) -> Result<Response<DescribeReplicasResponse>, Status> {
        let _permit = self.enter()?;
        Ok(Response::new(self.handle_describe_replicas()?))
    }

    async fn can_stop(
        &self,
        request: Request<CanStopRequest>,
    ) -> Result<Response<CanStopResponse>, Status> {
        let _permit = self.enter()?;
        Ok(Response::new(self.handle_can_stop(request.into_inner()).await?))
    }

    async fn describe_configuration(
        &self,
        _request: Request<DescribeConfigurationRequest>,
    ) -> Result<Response<DescribeConfigurationResponse>, Status> {
        self.allow(Operation::Describe, Resource::Cluster)?;
        let (broker_id, toml) = (self.core.config.broker().0, self.core.config.print());
        Ok(Response::new(DescribeConfigurationResponse { broker_id, toml }))
    }

    async fn set_log_level(
        &self,
        request: Request<SetLogLevelRequest>,
    ) -> Result<Response<SetLogLevelResponse>, Status> {
        Ok(Response::new(self.handle_set_log_level(&request.into_inner().filter)?))
    }
}

impl Api {
    /// Takes a permit for an admin call, or rejects the call if too many are in progress.
    pub(super) fn enter(&self) -> Result<Place, Error> {
        let calls = &self.core.counters.admin_calls;
        calls.enter(limits::ADMIN_CALLS_MAX as u64).ok_or_else(|| {
            let message = "too many concurrent admin calls: retry later";
            Error::new(ErrorCode::ResourceExhausted, message).with_retry_after(limits::RETRY_AFTER)
        })
    }

    async fn handle_transfer_leader(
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
            let timed_out = || {
                Error::new(
                    ErrorCode::RequestTimedOut,
                    "timed out waiting for the new leader to be elected",
                )
            };
            let moved = moved.unwrap_or_else(|_| Err(timed_out().with_maybe_written(false)));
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
        self.allow(Operation::Alter, Resource::Topic(&item.topic))?;
        let group = cluster.find_fresh(&item.topic, item.partition, "").await?;
        let (replica, before) = cluster.serving(group, self.listener)?;
        let partition = replica.partition();
        let partition = partition.ok_or_else(|| cluster.not_leader(group, self.listener))?;
        let status = partition.raft_status();
        let to = match item.to_broker_id {
            Some(broker) => voter(&status, BrokerId(broker))?,
            None => best_follower(cluster, &status)?,
        };
        if to != cluster.me {
            partition.transfer_leader(to).await.map_err(|err| match err {
                TransferError::NotLeader { .. } => cluster.not_leader(group, self.listener),
                other => Error::new(ErrorCode::LeaderNotAvailable, other.to_string()),
            })?;
            info!(topic = item.topic, partition = item.partition, %to, "transferred partition leadership");
        }
        let mut leadership = partition.leadership();
        let moved = |now: &tidelog_raft::Leadership| {
            now.leader.is_some() && (to == cluster.me || now.term > before.term)
        };
        let gone = |_| cluster.not_leader(group, self.listener);
        let now = *leadership.wait_for(moved).await.map_err(gone)?;
        let leader = now.leader.unwrap_or(to).broker;
        let address = cluster.address(leader, self.listener);
        Ok(LeaderHint::new(leader, address, now.term.to_leader_epoch()))
    }

    async fn handle_describe_partition_raft(
        &self,
        request: DescribePartitionRaftRequest,
    ) -> Result<DescribePartitionRaftResponse, Error> {
        at_most(request.partitions.len(), limits::ADMIN_PARTITIONS_MAX, "partitions")?;
        let cluster = self.core.cluster()?;
        let mut results = Vec::with_capacity(request.partitions.len());
        for partition in &request.partitions {
            let raft_state = self.describe_raft(&cluster, partition).await;
            let result = Some(raft_state.map_or_else(RaftResult::Error, RaftResult::Raft));
            results.push(DescribePartitionRaftResult { result });
        }
        Ok(DescribePartitionRaftResponse { results })
    }

    async fn describe_raft(
        &self,
        cluster: &Cluster,
        requested: &TopicPartition,
    ) -> Result<PartitionRaft, Error> {
        self.allow(Operation::Describe, Resource::Topic(&requested.topic))?;
        let group = cluster.find_fresh(&requested.topic, requested.partition, "").await?;
        let replica = cluster.hosted.find(group);
        let replica = replica.ok_or_else(|| cluster.not_leader(group, self.listener))?;
        let partition = match &replica.state {
            ReplicaState::Open(partition) => partition,
            // Unreachable in practice: clients cannot look up the coordinators' topic by name.
            ReplicaState::Coordinator(_) => return Err(cluster.not_leader(group, self.listener)),
            ReplicaState::Out(reason) => {
                return Ok(PartitionRaft {
                    broker_id: self.core.config.broker().0,
                    quarantined: reason.clone(),
                    ..PartitionRaft::default()
                });
            }
        };
        let status = partition.raft_status();
        let progress = partition.view().borrow().progress;
        let index = |at: tidelog_types::LogPosition| at.index.0;
        Ok(PartitionRaft {
            broker_id: self.core.config.broker().0,
            leads: status.leadership.role == Role::Leader,
            leader_id: status.leadership.leader.map(|leader| leader.broker.0),
            term: status.leadership.term.0,
            last_log_index: status.last.map(index),
            committed_index: status.committed.map(index),
            applied_index: status.applied.map(index),
            purged_index: status.purged.map(index),
            log_start: progress.log_start.to_wire(),
            high_watermark: progress.high_watermark.to_wire(),
            replicas: members(cluster, &status),
            quarantined: status.stopped.unwrap_or_default(),
        })
    }

    async fn handle_scrub_partition(
        &self,
        request: ScrubPartitionRequest,
    ) -> Result<ScrubPartitionResponse, Error> {
        let requested = request
            .partition
            .ok_or_else(|| invalid("the request must name a partition".to_owned()))?;
        self.allow(Operation::Alter, Resource::Topic(&requested.topic))?;
        let cluster = self.core.cluster()?;
        let group = cluster.find_fresh(&requested.topic, requested.partition, "").await?;
        let replica = cluster.hosted.find(group);
        let replica = replica.ok_or_else(|| cluster.not_leader(group, self.listener))?;
        let out = |reason| Error::new(ErrorCode::ReplicaQuarantined, reason);
        if let ReplicaState::Out(reason) = &replica.state {
            return Err(out(reason.clone()));
        }
        let rate = Some(request.bytes_per_second).filter(|rate| *rate > 0).unwrap_or(u64::MAX);
        let report = cluster.node.scrub(group, rate).await;
        let report = report.ok_or_else(|| {
            out("the replica was quarantined or removed during the scrub".to_owned())
        })?;
        let damaged = report.mended.len() + report.stepped_out.len() + report.left.len();
        let (topic, partition) = (requested.topic, requested.partition);
        info!(topic, partition, bytes = report.bytes, damaged, "scrubbed a replica on request");
        Ok(ScrubPartitionResponse {
            bytes: report.bytes,
            mended: report.mended,
            stepped_out: report.stepped_out,
            left: report.left,
        })
    }

    fn handle_set_log_level(&self, filter: &str) -> Result<SetLogLevelResponse, Error> {
        self.allow(Operation::Alter, Resource::Cluster)?;
        if filter.len() > limits::LOG_FILTER_BYTES_MAX {
            let max = limits::LOG_FILTER_BYTES_MAX;
            return Err(invalid(format!(
                "log filter has {} bytes, at most {max} are allowed",
                filter.len()
            )));
        }
        let Some(log) = &self.core.env.log_filter else {
            let message = "this broker's log level cannot be changed while it runs";
            return Err(Error::new(ErrorCode::Unsupported, message));
        };
        let previous_filter = log.set(filter).map_err(invalid)?;
        info!(filter, "changed the log level");
        Ok(SetLogLevelResponse { previous_filter })
    }
}

/// Converts the `timeout_ms` of an admin request into a deadline.
pub(super) fn admin_deadline(timeout_ms: u32) -> Result<Instant, Error> {
    let default = limits::ADMIN_TIMEOUT_DEFAULT;
    let time: Duration = time(timeout_ms, default, limits::TIMEOUT_MAX, "timeout_ms")?;
    Ok(Instant::now() + time)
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
