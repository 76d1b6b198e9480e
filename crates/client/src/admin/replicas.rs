//! Inspects the replicas on one broker, and verifies their checksums.

use std::time::Duration;

use tidelog_proto::v1;
use tidelog_types::TopicPartition;

use super::{Admin, admin};
use crate::Error;

/// The result of scrubbing a replica, which means verifying all of its checksums. Each list has one
/// line of text per finding.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ScrubReport {
    /// The number of bytes verified.
    pub bytes: u64,
    /// One line for each corruption that the broker repaired immediately.
    pub mended: Vec<String>,
    /// Corruption that took the replica out of service. The replica does not take part in its Raft
    /// group until it is repaired.
    pub stepped_out: Vec<String>,
    /// One line for each corruption that is not repaired yet, because no other replica could supply
    /// an intact copy of the data.
    pub left: Vec<String>,
}

impl From<v1::ScrubPartitionResponse> for ScrubReport {
    fn from(response: v1::ScrubPartitionResponse) -> Self {
        let v1::ScrubPartitionResponse { bytes, mended, stepped_out, left } = response;
        Self { bytes, mended, stepped_out, left }
    }
}

impl Admin {
    /// Makes the broker at `address` verify its whole replica of `partition` and repair any
    /// corruption. It reads at most `bytes_per_second`, where 0 means unlimited. Waits up to
    /// `within` for the result.
    ///
    /// # Errors
    /// If that broker does not respond, or has no replica of the partition that is in service.
    pub async fn scrub_at(
        &self,
        address: &str,
        partition: &TopicPartition,
        bytes_per_second: u64,
        within: Duration,
    ) -> Result<ScrubReport, Error> {
        let partition = Some(v1::TopicPartition::from(partition));
        let request = v1::ScrubPartitionRequest { partition, bytes_per_second };
        let send = |channel| async move { admin(channel).scrub_partition(request).await };
        self.cluster.request(address, within, send).await.map(ScrubReport::from)
    }

    /// Lists the replicas on the broker at `address` that are out of service because of a disk
    /// failure or corruption. A replica rejoins its Raft group automatically once it is repaired.
    ///
    /// # Errors
    /// If that broker does not respond.
    pub async fn out_of_service(&self, address: &str) -> Result<Vec<TopicPartition>, Error> {
        let replicas = self.hosted_replicas(address).await?;
        replicas.iter().filter(|replica| replica.out_of_service).map(partition_of).collect()
    }

    /// Returns the log size in bytes of each replica in service on the broker at `address`.
    ///
    /// # Errors
    /// If that broker does not respond.
    pub async fn replica_sizes(&self, address: &str) -> Result<Vec<(TopicPartition, u64)>, Error> {
        let replicas = self.hosted_replicas(address).await?;
        let in_service = replicas.iter().filter(|replica| !replica.out_of_service);
        in_service.map(|replica| Ok((partition_of(replica)?, replica.log_bytes))).collect()
    }

    async fn hosted_replicas(&self, address: &str) -> Result<Vec<v1::HostedReplica>, Error> {
        let request = v1::DescribeReplicasRequest {};
        let send = |channel| async move { admin(channel).describe_replicas(request).await };
        Ok(self.cluster.request_at(address, send).await?.replicas)
    }
}

fn partition_of(replica: &v1::HostedReplica) -> Result<TopicPartition, Error> {
    let named = v1::TopicPartition { topic: replica.topic.clone(), partition: replica.partition };
    Ok(TopicPartition::try_from(&named)?)
}
