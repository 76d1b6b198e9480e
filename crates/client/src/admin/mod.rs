//! The admin client, which manages topics, partitions, consumer groups and brokers.
//!
//! A request for several items returns one result per item, in request order. The request as a
//! whole fails only if no item could be processed.
//!
//! Requests about a partition go to its leader. Metadata changes go to any broker, which forwards
//! them to the controller (the leader of the metadata Raft group). Methods that take an `address`
//! contact only that broker. Methods named `check_*` or `plan_*` are dry runs.

mod balancer;
mod brokers;
mod cluster;
mod connections;
mod controller;
pub(crate) mod decode;
mod features;
mod group_description;
mod groups;
mod health;
mod moves;
mod offsets;
mod raft;
mod recover;
mod replacement;
mod replicas;
mod stop;
mod tls;
mod topic_admin;
mod topic_description;
mod topics;
mod transactions;
mod trim;
mod waits;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use tidelog_proto::v1::admin_service_client::AdminServiceClient;
use tidelog_types::transaction::Isolation;
use tidelog_types::{TopicName, TopicPartition};
use tokio::time::{Instant, sleep, timeout_at};
use tonic::{Response, Status};

pub use balancer::{BalancerStatus, ClusterSetting, ReplicaCopy};
pub use brokers::{PlannedLoad, PlannedMove, Rebalance};
pub use cluster::{BrokerDescription, BrokerSoftware, ClusterDescription, Listener};
pub use connections::{ClientConnection, ConnectionConsumer, ConnectionList};
pub use features::{FeatureDescription, Finalized};
pub use group_description::{
    GroupDescription, GroupLag, GroupPartition, GroupState, GroupSummary, MemberDescription,
    OffsetChange, OwnedPartition, SeekTarget,
};
pub use health::{AwaitedBroker, BrokerOutage, Health, HealthStatus, OneWayLink};
pub use moves::PartitionMove;
pub use offsets::{ListedOffset, OffsetAt};
pub use raft::{RaftDescription, ReplicaDescription};
pub use recover::{RecoveredGroup, UnsafeRecovery};
pub use replacement::{BrokerReplacement, ReplaceBroker};
pub use replicas::ScrubReport;
pub use stop::{CanStop, StopRisk};
pub use tls::ListenerTls;
pub use topic_description::{
    ConfigEntry, ConfigSource, CreatedTopic, LeaderInfo, NewTopic, PartitionDescription,
    TopicDescription, TopicSummary,
};
pub use transactions::{
    OpenTransaction, TransactionDescription, TransactionState, TransactionSummary,
};

use crate::Error;
use crate::cluster::{ANY_BROKER, Backoff, Channel, Cluster, RESPONSE_BYTES_MAX};

/// The results of a request for several items, such as topics or partitions. Each result is paired
/// with the key that identifies its item.
pub type PerItem<K, T> = Vec<(K, Result<T, Error>)>;

/// A pending response with one result per item, in request order.
type ResultsFuture<R> = BoxFuture<'static, Result<Response<Vec<R>>, Status>>;

/// A pending response to a request for a single item.
type ResponseFuture<R> = BoxFuture<'static, Result<Response<R>, Status>>;

/// Manages and inspects the cluster. Clones are cheap.
///
/// Requests are retried until the [`crate::ClientBuilder::request_timeout`] expires. Dropping a
/// future leaves the client in a consistent state, but a change that was already sent may still
/// take effect.
#[derive(Clone, derive_more::Debug)]
#[debug("Admin {{ .. }}")]
pub struct Admin {
    cluster: Arc<Cluster>,
    isolation: Isolation,
}

/// The most topics or partitions that a broker accepts in one request.
const ITEMS_MAX: usize = 1_000;

impl Admin {
    pub(crate) fn new(cluster: Arc<Cluster>) -> Self {
        Self { cluster, isolation: Isolation::default() }
    }

    /// Sets whether offset lookups stop at open transactions, as they do by default.
    #[must_use]
    pub fn isolation(self, isolation: Isolation) -> Self {
        Self { isolation, ..self }
    }

    /// Waits up to `within` for every partition of `topic` to have a leader.
    ///
    /// This method is cancel safe.
    ///
    /// # Errors
    /// If the topic does not exist, or with [`Error::TimedOut`] if the timeout expires.
    pub async fn wait_for_leaders(&self, topic: &TopicName, within: Duration) -> Result<(), Error> {
        let deadline = Instant::now() + within;
        let mut backoff = Backoff::short();
        loop {
            let description = self.describe_topic(topic).await?;
            if description.partitions.iter().all(|partition| partition.leader.is_some()) {
                return Ok(());
            }
            if Instant::now() >= deadline {
                return Err(Error::TimedOut { address: ANY_BROKER.to_owned(), after: within });
            }
            sleep(backoff.next()).await;
        }
    }

    /// Sends each item to the leader of its partition, and retries retriable failures for up to
    /// `within`.
    async fn by_leader<R: Send + 'static, T>(
        &self,
        partitions: &[TopicPartition],
        within: Duration,
        call: impl Fn(Channel, &[usize]) -> ResultsFuture<R>,
        read: impl Fn(&str, R) -> Result<T, Error>,
    ) -> Vec<Result<T, Error>> {
        let deadline = Instant::now() + within;
        let mut backoff = Backoff::short();
        let mut results: Vec<Option<Result<T, Error>>> = partitions.iter().map(|_| None).collect();
        loop {
            let mut by_address = BTreeMap::<String, Vec<usize>>::new();
            for at in pending_items(&results) {
                match self.leader_address(&partitions[at]).await {
                    Ok(address) => by_address.entry(address).or_default().push(at),
                    Err(error) => results[at] = Some(Err(error)),
                }
            }
            let calls = by_address.iter().flat_map(|(address, items)| {
                items.chunks(ITEMS_MAX).map(move |items| (address, items))
            });
            for (address, items) in calls.collect::<Vec<_>>() {
                let send = |channel| call(channel, items);
                match self.cluster.request(address, within, send).await {
                    Ok(responses) => {
                        for (at, response) in items.iter().zip(responses) {
                            results[*at] = Some(read(address, response));
                        }
                    }
                    Err(error) => {
                        for at in items {
                            results[*at] = Some(Err(error.clone()));
                        }
                    }
                }
            }
            let failed =
                results.iter().zip(partitions).filter_map(|(result, partition)| match result {
                    Some(Err(error)) if error.is_retriable() => Some((partition, error)),
                    _ => None,
                });
            let failed = failed.collect::<Vec<_>>();
            let pause =
                failed.iter().map(|(_, error)| error.retry_after()).fold(backoff.next(), Ord::max);
            if failed.is_empty() || Instant::now() + pause >= deadline {
                break;
            }
            // A timeout leaves stale leaders, and the last attempt reports their errors.
            let _ = timeout_at(deadline, self.refresh_leaders(failed)).await;
            sleep(pause).await;
        }
        let missing = || Err(Error::protocol(ANY_BROKER, "it lacks a requested partition"));
        results.into_iter().map(|result| result.unwrap_or_else(missing)).collect()
    }

    async fn leader_address(&self, partition: &TopicPartition) -> Result<String, Error> {
        self.cluster.topic_of(partition).await?;
        let metadata = self.cluster.metadata();
        let leader = metadata.leader(&partition.topic, partition.partition);
        let leaderless = || Error::unavailable(ANY_BROKER, format!("{partition} has no leader"));
        Ok(leader.ok_or_else(leaderless)?.address.to_string())
    }

    /// Finds the new leaders of the partitions whose requests have failed. Caches the leader that an
    /// error names if it is newer, and otherwise refreshes the topic's metadata, once per topic.
    async fn refresh_leaders(&self, failed: Vec<(&TopicPartition, &Error)>) {
        let metadata = self.cluster.metadata();
        let mut stale = BTreeMap::new();
        for (partition, error) in failed {
            let hint = match error {
                Error::Refused(rejection) => rejection.leader.clone(),
                _ => None,
            };
            if !hint.is_some_and(|hint| metadata.update_leader(partition, hint)) {
                stale.insert(&partition.topic, partition.partition);
            }
        }
        for (topic, partition) in stale {
            let leader = metadata.leader(topic, partition);
            let avoid = leader.as_ref().map(|leader| &*leader.address);
            // Ignore a failed metadata refresh. If the problem persists, the next attempt to send the
            // request reports it.
            let _ = self.cluster.refresh(topic, avoid).await;
        }
    }
}

/// Lists the items that have no result yet, or that failed with a retriable error.
fn pending_items<T>(results: &[Option<Result<T, Error>>]) -> Vec<usize> {
    let is_pending = |at: &usize| match &results[*at] {
        None => true,
        Some(result) => result.as_ref().is_err_and(Error::is_retriable),
    };
    (0..results.len()).filter(is_pending).collect()
}

fn admin(channel: Channel) -> AdminServiceClient<Channel> {
    AdminServiceClient::new(channel).max_decoding_message_size(RESPONSE_BYTES_MAX)
}
