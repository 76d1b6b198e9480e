//! Looks up a topic's partitions, replicas and limits.

use std::collections::BTreeMap;

use tidelog_client::admin::{PerItem, TopicDescription};
use tidelog_client::{Admin, BrokerId, Client, Error};
use tidelog_types::{CollectTree, PartitionId, TopicName, TopicPartition};

use crate::Failure;

/// Describes topics with every change that was completed before this call. If no broker can reach
/// the controller, it uses a broker's own copy, so that exports and diffs also work in an outage.
pub async fn describe_latest(
    client: &Client,
    topics: &[TopicName],
) -> Result<PerItem<TopicName, TopicDescription>, Error> {
    match client.admin().describe_current_topics(topics.to_vec()).await {
        Err(error) if error.is_retriable() => client.admin().describe_topics(topics.to_vec()).await,
        described => described,
    }
}

/// Describes a topic with every change that was completed before this call, or fails.
pub async fn describe_current(
    client: &Client,
    topic: &TopicName,
) -> Result<TopicDescription, Error> {
    let mut described = client.admin().describe_current_topics([topic.clone()]).await?;
    described.pop().expect("there is one result per topic").1
}

/// Returns the topic's number of partitions.
pub async fn partition_count(client: &Client, topic: &TopicName) -> Result<u32, Failure> {
    Ok(limits(client, topic).await?.partitions)
}

/// Returns the partitions of `topic` with these numbers, or all of them if `numbers` is empty.
/// Fails if one of them does not exist.
pub async fn select_partitions(
    client: &Client,
    topic: &TopicName,
    numbers: &[u32],
) -> Result<Vec<TopicPartition>, Failure> {
    let count = partition_count(client, topic).await?;
    let name = |number| TopicPartition { topic: topic.clone(), partition: PartitionId(number) };
    match numbers.iter().find(|number| **number >= count) {
        Some(number) => Err(unknown_partition(&name(*number), count)),
        None if numbers.is_empty() => Ok((0..count).map(name).collect()),
        None => Ok(numbers.iter().copied().map(name).collect()),
    }
}

/// The topic settings that a producer needs.
#[derive(Debug)]
pub struct Limits {
    pub partitions: u32,
    /// The maximum size of a record batch: `max.message.bytes`.
    pub message_bytes: Option<usize>,
}

/// Fetches the topic's current limits.
pub async fn limits(client: &Client, topic: &TopicName) -> Result<Limits, Failure> {
    let described = client.admin().describe_topic(topic).await?;
    Ok(Limits {
        partitions: u32::try_from(described.partitions.len()).unwrap_or(u32::MAX),
        message_bytes: described.config("max.message.bytes").and_then(|bytes| bytes.parse().ok()),
    })
}

/// Builds the error for a nonexistent partition of a topic that has `partitions` partitions.
pub fn unknown_partition(name: &TopicPartition, partitions: u32) -> Failure {
    let TopicPartition { topic, partition } = name.clone();
    Error::UnknownPartition { topic, partition, partitions }.into()
}

/// Returns the client address of each broker.
pub async fn broker_addresses(admin: &Admin) -> Result<BTreeMap<BrokerId, String>, Failure> {
    let brokers = admin.cluster().await?.brokers;
    Ok(brokers.into_iter().map(|broker| (broker.id, broker.address)).collect_tree())
}

/// Fails unless the responding broker knows `broker` as a member of the cluster.
pub async fn require_broker(admin: &Admin, broker: BrokerId) -> Result<(), Failure> {
    if broker_addresses(admin).await?.contains_key(&broker) {
        return Ok(());
    }
    Err(Failure::new(format!("broker {broker} is not in the cluster"))
        .next_step("list the brokers: tidelog cluster brokers"))
}

/// Returns the brokers that host a partition, sorted by ID.
pub async fn replicas(admin: &Admin, name: &TopicPartition) -> Result<Vec<BrokerId>, Failure> {
    let partitions = admin.describe_topic(&name.topic).await?.partitions;
    let count = u32::try_from(partitions.len()).unwrap_or(u32::MAX);
    let found = partitions.into_iter().find(|one| one.partition == name.partition);
    let mut replicas = found.ok_or_else(|| unknown_partition(name, count))?.replicas;
    replicas.sort_unstable();
    Ok(replicas)
}
