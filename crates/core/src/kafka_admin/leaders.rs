//! Admin calls that only a Raft leader can serve: transferring a partition's leadership, and
//! describing the metadata Raft group. This broker forwards them to that leader.

use std::time::Duration;

use tidelog_metadata::Machine;
use tidelog_proto::v1::describe_partition_raft_result::Result as Described;
use tidelog_proto::v1::transfer_leader_result::Result as Transferred;
use tidelog_proto::v1::{
    DescribePartitionRaftRequest, PartitionRaft, TopicPartition, TransferLeaderItem,
    TransferLeaderRequest,
};
use tidelog_text::Endpoint;
use tidelog_types::{BrokerId, ErrorCode, RaftGroupId, Timestamp};
use tokio::time::{Instant, timeout_at};

use super::{Admin, Response};
use crate::Error;
use crate::auth::{Operation, Resource};
use crate::cluster::Cluster;
use crate::cluster::route::{Attempt, LeaderCall, Policy, Repeat};
use crate::operations::partitions::describe_metadata_raft;
use crate::security::audit::requests::run_audited;

/// The timeout of one attempt, so that a frozen leader cannot use up the whole deadline.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(5);

/// How long a call waits for a Raft group to have a leader that serves it.
const RETRY_FOR: Duration = Duration::from_secs(3);

const TO_LEADER: Policy<'static> = Policy {
    repeat: Repeat::Idempotent,
    attempt_timeout: None,
    is_transient: &is_between_leaders,
    no_response: ErrorCode::LeaderNotAvailable,
};

/// The metadata Raft group, as its leader sees it.
#[derive(Clone, Debug)]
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
            let transfer = |attempt| self.transfer_once(&cluster, group, attempt, item.clone());
            let term = self.leader_call(&cluster, group, TO_LEADER).run(transfer).await?;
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
        attempt: Attempt<'_>,
        item: TransferLeaderItem,
    ) -> Result<i32, Error> {
        cluster.leader_of(group).ok_or_else(|| cluster.not_leader(group))?;
        let to = item.to_broker_id;
        let timeout_ms = self.remaining_ms()?.min(ATTEMPT_TIMEOUT.as_millis() as u32);
        let request = TransferLeaderRequest { items: vec![item], timeout_ms };
        let mut response = match attempt.remote {
            None => self.session.transfer_leader(request).await?,
            Some(leader) => {
                let forward = async |request| leader.send(&request).await;
                run_audited(&self.session, request, forward).await?
            }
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
            let policy = Policy { repeat: Repeat::Read, ..TO_LEADER };
            let call = self.leader_call(&cluster, RaftGroupId::METADATA, policy);
            let raft = call.run(|attempt| describe_at_controller(&cluster, attempt)).await?;
            let machine = cluster.machine();
            let addresses = machine.brokers().filter_map(|broker| {
                let address = broker.address(Endpoint::Internal.as_str())?;
                Some((broker.id, address.host.clone(), address.port))
            });
            let at = self.session.core.now();
            Ok(QuorumInfo { raft, at, addresses: addresses.collect() })
        })
    }

    /// A call that is retried for `RETRY_FOR`. The leader holds a transfer until the election ends.
    fn leader_call<'a>(
        &self,
        cluster: &'a Cluster,
        group: RaftGroupId,
        policy: Policy<'a>,
    ) -> LeaderCall<'a> {
        let deadline = self.deadline.min(Instant::now() + RETRY_FOR);
        LeaderCall::new(cluster, group, policy, deadline).with_full_attempts(ATTEMPT_TIMEOUT)
    }
}

async fn describe_at_controller(
    cluster: &Cluster,
    attempt: Attempt<'_>,
) -> Result<PartitionRaft, Error> {
    let not_elected = || no_leader("the metadata Raft group has no leader".to_owned());
    let Some(controller) = attempt.remote else {
        let raft = describe_metadata_raft(cluster);
        return raft.leads.then_some(raft).ok_or_else(not_elected);
    };
    // Between brokers, an empty topic name stands for the metadata Raft group.
    let request = DescribePartitionRaftRequest { partitions: vec![TopicPartition::default()] };
    let mut response = controller.send(&request).await?;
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
