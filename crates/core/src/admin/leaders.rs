//! Admin calls that only a Raft leader can serve: transferring a partition's leadership, and
//! describing the metadata Raft group. This broker forwards them to that leader.

use std::time::Duration;

use tidelog_proto::v1::describe_partition_raft_result::Result as Described;
use tidelog_proto::v1::transfer_leader_result::Result as Transferred;
use tidelog_proto::v1::{
    DescribePartitionRaftRequest, PartitionRaft, TopicPartition, TransferLeaderItem,
    TransferLeaderRequest,
};
use tidelog_state::metadata::Machine;
use tidelog_types::{BrokerId, ErrorCode, RaftGroupId, Timestamp};
use tokio::time::{Instant, sleep, timeout_at};

use super::{Admin, Response};
use crate::Error;
use crate::auth::{Operation, Resource};
use crate::calls::run_audited;
use crate::cluster::Cluster;
use crate::network::Endpoint;
use crate::operations::partitions::describe_metadata_raft;

/// The timeout of one attempt, so that a frozen leader cannot use up the whole deadline.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(5);

/// How long a call waits for a Raft group to have a leader that serves it.
const RETRY_FOR: Duration = Duration::from_secs(3);

/// The delay before looking up the leader again.
const RETRY_DELAY: Duration = Duration::from_millis(50);

/// The metadata Raft group, as its leader sees it.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct QuorumInfo {
    /// The state of the leader's log, and how much of that log each member has replicated.
    pub raft: PartitionRaft,
    /// When the leader responded, by this broker's clock.
    pub at: Timestamp,
    /// The host and port of each broker's internal listener.
    pub addresses: Vec<(BrokerId, String, u16)>,
}

impl Admin {
    /// Makes broker `to` the leader of a partition.
    #[inline(never)]
    pub fn transfer_leader<'a>(
        &'a self,
        topic: &'a str,
        partition: u32,
        to: BrokerId,
    ) -> Response<'a, ()> {
        Box::pin(async move {
            self.session.authorize(Operation::Alter, Resource::Cluster)?;
            self.remaining_ms()?;
            let cluster = self.session.core.cluster()?;
            let group = cluster.find(topic, partition, "")?;
            let item =
                TransferLeaderItem { topic: topic.to_owned(), partition, to_broker_id: Some(to.0) };
            let term = self.retry(|| self.transfer_once(&cluster, group, item.clone())).await?;
            // Wait until the new leader has reported itself to the controller, so that the response
            // to the client's next metadata request names it.
            let is_reported = |machine: &Machine| {
                let leader = machine.partition(group).and_then(|partition| partition.leader);
                leader.is_none_or(|leader| leader.term.to_leader_epoch() >= term)
            };
            let mut changes = cluster.machine_changes();
            let reported = changes.wait_for(|machine| is_reported(machine));
            let _ = timeout_at(self.deadline.min(Instant::now() + RETRY_FOR), reported).await;
            Ok(())
        })
    }

    /// Makes one attempt to transfer a partition's leadership, by asking its current leader.
    /// Returns the new leader epoch.
    async fn transfer_once(
        &self,
        cluster: &Cluster,
        group: RaftGroupId,
        item: TransferLeaderItem,
    ) -> Result<i32, Error> {
        let (leader, _) = cluster.leader_of(group).ok_or_else(|| cluster.not_leader(group))?;
        let to = item.to_broker_id;
        let timeout_ms = self.remaining_ms()?.min(ATTEMPT_TIMEOUT.as_millis() as u32);
        let request = TransferLeaderRequest { items: vec![item], timeout_ms };
        let mut response = if leader == cluster.me {
            self.session.transfer_leader(request).await?
        } else {
            let forward = async |request| {
                let forwarded = cluster.forward(leader.broker, &request, ATTEMPT_TIMEOUT).await;
                forwarded.map_err(|err| err.or_else(no_leader))
            };
            run_audited(&self.session, request, forward).await?
        };
        match response.results.pop().and_then(|result| result.result) {
            Some(Transferred::Leader(new)) if Some(new.broker_id) == to => Ok(new.leader_epoch),
            Some(Transferred::Leader(new)) => {
                Err(no_leader(format!("broker {} won the election instead", new.broker_id)))
            }
            Some(Transferred::Error(error)) => Err(error),
            None => Err(no_leader("the leader sent no result for the transfer".to_owned())),
        }
    }

    /// Describes the metadata Raft group.
    #[inline(never)]
    pub fn describe_quorum(&self) -> Response<'_, QuorumInfo> {
        Box::pin(async move {
            self.session.authorize(Operation::Describe, Resource::Cluster)?;
            let cluster = self.session.core.cluster()?;
            let raft = self.retry(|| describe_at_controller(&cluster)).await?;
            let machine = cluster.machine();
            let addresses = machine.brokers().filter_map(|broker| {
                let address = broker.address(Endpoint::Internal.as_str())?;
                Some((broker.id, address.host.clone(), address.port))
            });
            let at = self.session.core.now();
            Ok(QuorumInfo { raft, at, addresses: addresses.collect() })
        })
    }

    /// Runs `attempt`, and retries while the failure is caused by a change of Raft leader. Gives up
    /// after `RETRY_FOR` or at the request's deadline.
    async fn retry<T, F>(&self, attempt: impl Fn() -> F) -> Result<T, Error>
    where
        F: Future<Output = Result<T, Error>>,
    {
        let until = self.deadline.min(Instant::now() + RETRY_FOR);
        loop {
            match attempt().await {
                Err(error) if is_between_leaders(&error) && Instant::now() < until => {
                    sleep(RETRY_DELAY).await;
                }
                done => return done,
            }
        }
    }
}

async fn describe_at_controller(cluster: &Cluster) -> Result<PartitionRaft, Error> {
    let not_elected = || no_leader("the metadata Raft group has no leader".to_owned());
    let controller = cluster.controller().ok_or_else(not_elected)?;
    if controller == cluster.me {
        return Some(describe_metadata_raft(cluster)).filter(|it| it.leads).ok_or_else(not_elected);
    }
    // Between brokers, an empty topic name stands for the metadata Raft group.
    let request = DescribePartitionRaftRequest { partitions: vec![TopicPartition::default()] };
    let forwarded = cluster.forward(controller.broker, &request, ATTEMPT_TIMEOUT).await;
    let mut response = forwarded.map_err(|err| err.or_else(no_leader))?;
    match response.results.pop().and_then(|result| result.result) {
        Some(Described::Raft(raft)) if raft.leads => Ok(raft),
        Some(Described::Error(error)) => Err(error),
        Some(Described::Raft(_)) | None => Err(not_elected()),
    }
}

fn no_leader(reason: String) -> Error {
    Error::new(ErrorCode::LeaderNotAvailable, reason)
}

fn is_between_leaders(error: &Error) -> bool {
    matches!(error.error_code(), Ok(ErrorCode::NotLeader | ErrorCode::LeaderNotAvailable))
}
