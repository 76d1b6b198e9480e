//! Looks up a topic's partitions, replicas and limits.

use tidelog_client::{Admin, BrokerId, Client, Error};
use tidelog_types::{TopicName, TopicPartition};

use crate::terminal::Failure;

/// Returns the topic's number of partitions.
pub(crate) async fn partition_count(client: &Client, topic: &TopicName) -> Result<u32, Failure> {
    Ok(limits(client, topic).await?.partitions)
}

/// The topic settings that a producer needs.
pub(crate) struct Limits {
    pub(crate) partitions: u32,
    /// The maximum size of a record batch: `max.message.bytes`.
    pub(crate) message_bytes: Option<usize>,
}

/// Fetches the topic's current limits.
pub(crate) async fn limits(client: &Client, topic: &TopicName) -> Result<Limits, Failure> {
    let described = client.admin().describe_topic(topic).await?;
    Ok(Limits {
        partitions: u32::try_from(described.partitions.len()).unwrap_or(u32::MAX),
        message_bytes: described.config("max.message.bytes").and_then(|bytes| bytes.parse().ok()),
    })
}

/// Builds the error for a nonexistent partition of a topic that has `partitions` partitions.
pub(crate) fn unknown_partition(name: &TopicPartition, partitions: u32) -> Failure {
    let TopicPartition { topic, partition } = name.clone();
    Error::UnknownPartition { topic, partition, partitions }.into()
}

/// Returns the brokers that host a partition, sorted by ID.
pub(crate) async fn replicas(
    admin: &Admin,
    name: &TopicPartition,
) -> Result<Vec<BrokerId>, Failure> {
    let partitions = admin.describe_topic(&name.topic).await?.partitions;
    let count = u32::try_from(partitions.len()).unwrap_or(u32::MAX);
    let found = partitions.into_iter().find(|one| one.partition == name.partition);
    let mut replicas = found.ok_or_else(|| unknown_partition(name, count))?.replicas;
    replicas.sort_unstable();
    Ok(replicas)
}
