//! Lists offsets, transfers leadership, and inspects Raft groups, brokers and cluster health.

use std::time::Duration;

use futures_util::FutureExt;
use tidelog_proto::v1;
use tidelog_proto::v1::OffsetBound;
use tidelog_proto::v1::log_service_client::LogServiceClient;
use tidelog_types::{BrokerId, Timestamp, TopicPartition};
use tonic::transport::Channel;

use super::description::offset;
use super::{
    Admin, ClusterFacts, Health, LeaderFacts, ListedOffset, OffsetAt, PerItem, RaftFacts,
    ResultsFuture, ScrubFacts, admin,
};
use crate::Error;
use crate::cluster::RESPONSE_BYTES_MAX;
use crate::error::BrokerError;

type DescribedRaft = Option<v1::describe_partition_raft_result::Result>;

impl Admin {
    /// Looks up offsets at each partition's leader.
    pub async fn list_offsets(
        &self,
        items: impl IntoIterator<Item = (TopicPartition, OffsetAt)>,
    ) -> PerItem<TopicPartition, ListedOffset> {
        self.list_offsets_within(items.into_iter().collect(), self.cluster.request_timeout()).await
    }

    /// Like [`Admin::list_offsets`], with a timeout of roughly `within`.
    pub(crate) async fn list_offsets_within(
        &self,
        items: Vec<(TopicPartition, OffsetAt)>,
        within: Duration,
    ) -> PerItem<TopicPartition, ListedOffset> {
        use v1::list_offsets_result::Result as Listed;
        let (partitions, at): (Vec<_>, Vec<_>) = items.into_iter().unzip();
        let call = |channel, items: &[usize]| {
            let items = items.iter().map(|item| v1::ListOffsetsItem {
                topic: partitions[*item].topic.to_string(),
                partition: partitions[*item].partition.0,
                spec: Some(match at[*item] {
                    OffsetAt::Earliest => OffsetBound::Earliest.into(),
                    OffsetAt::Latest => OffsetBound::Latest.into(),
                    OffsetAt::Timestamp(time) => time.into(),
                    OffsetAt::Offset(offset) => offset.into(),
                }),
            });
            let request = v1::ListOffsetsRequest { items: items.collect(), unconfirmed: false };
            let call = async move {
                let client = LogServiceClient::new(channel);
                let mut client = client.max_decoding_message_size(RESPONSE_BYTES_MAX);
                let response = client.list_offsets(request).await?;
                Ok(response.map(|a| a.results.into_iter().map(|result| result.result).collect()))
            };
            call.boxed()
        };
        let read = |address: &str, result| match result {
            Some(Listed::Found(found)) => {
                let found: v1::ListedOffset = found;
                Ok(ListedOffset {
                    offset: offset(address, found.offset)?,
                    timestamp: (found.time_ms >= 0).then_some(Timestamp(found.time_ms)),
                })
            }
            Some(Listed::Error(error)) => Err(rejected(address, error)),
            None => Err(Error::protocol(address, "no result for an item")),
        };
        let results = self.by_leader(&partitions, within, call, read).await;
        partitions.into_iter().zip(results).collect()
    }

    /// Transfers the leadership of each partition to the given broker, or with `None` to a live
    /// replica that the current leader picks. Returns the new leaders.
    pub async fn transfer_leaders(
        &self,
        items: impl IntoIterator<Item = (TopicPartition, Option<BrokerId>)>,
    ) -> PerItem<TopicPartition, LeaderFacts> {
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
            Some(Transferred::Error(error)) => Err(rejected(address, error)),
            None => Err(Error::protocol(address, "no result for an item")),
        };
        let results = self.by_leader(&partitions, within, call, read).await;
        let results = partitions.into_iter().zip(results).map(|(partition, leader)| {
            if let Ok(hint) = &leader {
                self.cluster.metadata().update_leader(&partition, v1::LeaderHint::clone(hint));
            }
            (partition, leader.map(LeaderFacts::from))
        });
        results.collect()
    }

    /// Describes the Raft group of each partition, as seen by its leader.
    pub async fn describe_rafts(
        &self,
        partitions: impl IntoIterator<Item = TopicPartition>,
    ) -> PerItem<TopicPartition, RaftFacts> {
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
    ) -> Result<PerItem<TopicPartition, RaftFacts>, Error> {
        let partitions = partitions.into_iter().collect::<Vec<_>>();
        let asked = partitions.iter().map(v1::TopicPartition::from).collect();
        let send = |channel| describe_rafts(channel, asked);
        let responses = self.cluster.request(address, self.cluster.request_timeout(), send).await?;
        let responses = responses.into_iter().map(|response| read_raft(address, response));
        Ok(partitions.into_iter().zip(responses).collect())
    }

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
    ) -> Result<ScrubFacts, Error> {
        let partition = Some(v1::TopicPartition::from(partition));
        let request = v1::ScrubPartitionRequest { partition, bytes_per_second };
        let send = |channel| async move { admin(channel).scrub_partition(request).await };
        self.cluster.request(address, within, send).await.map(ScrubFacts::from)
    }

    /// Describes the cluster, as seen by the first broker that responds.
    ///
    /// # Errors
    /// If no broker responds.
    pub async fn cluster(&self) -> Result<ClusterFacts, Error> {
        self.cluster.describe(self.cluster.request_timeout()).await.map(ClusterFacts::from)
    }

    /// Returns the cluster's health, as seen by the first broker that responds.
    ///
    /// # Errors
    /// If no broker responds.
    pub async fn health(&self) -> Result<Health, Error> {
        let send = |channel| async move {
            admin(channel).cluster_health(v1::ClusterHealthRequest {}).await
        };
        let response = self.cluster.request_any(self.cluster.request_timeout(), send).await?;
        Health::from_proto("any", response)
    }

    /// Returns the effective configuration of the broker at `address` as TOML, with secrets
    /// redacted.
    ///
    /// # Errors
    /// If that broker does not respond, or is too old to support the request.
    pub async fn configuration_at(&self, address: &str) -> Result<String, Error> {
        let request = v1::DescribeConfigurationRequest {};
        let send = |channel| async move { admin(channel).describe_configuration(request).await };
        let response = self.cluster.request(address, self.cluster.request_timeout(), send).await?;
        Ok(response.toml)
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
        Ok(self.cluster.request(address, self.cluster.request_timeout(), send).await?.replicas)
    }

    /// Sets the log filter of the broker at `address` until it restarts. Returns the previous
    /// filter.
    ///
    /// # Errors
    /// If the filter is malformed, or that broker does not respond.
    pub async fn set_log_level(&self, address: &str, filter: &str) -> Result<String, Error> {
        let request = v1::SetLogLevelRequest { filter: filter.to_owned() };
        let send = |channel| async move { admin(channel).set_log_level(request).await };
        let response = self.cluster.request(address, self.cluster.request_timeout(), send).await?;
        Ok(response.previous_filter)
    }
}

fn partition_of(replica: &v1::HostedReplica) -> Result<TopicPartition, Error> {
    let named = v1::TopicPartition { topic: replica.topic.clone(), partition: replica.partition };
    Ok(TopicPartition::try_from(&named)?)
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

fn read_raft(address: &str, result: DescribedRaft) -> Result<RaftFacts, Error> {
    use v1::describe_partition_raft_result::Result as Described;
    match result {
        Some(Described::Raft(raft)) => RaftFacts::from_proto(address, raft),
        Some(Described::Error(error)) => Err(rejected(address, error)),
        None => Err(Error::protocol(address, "no result for an item")),
    }
}

fn rejected(address: &str, error: v1::Error) -> Error {
    BrokerError::new(address, error).into()
}
