//! The topic that a measurement uses.

use std::time::Duration;

use rand::Rng;
use tidelog_client::admin::{NewTopic, OffsetAt};
use tidelog_client::{Client, Error, Offset, PartitionId, TopicName, TopicPartition};
use tidelog_terminal::connection::{offsets, partition_count};
use tidelog_terminal::{Failure, Interrupt};

use super::interrupted;
use super::options::LoadArgs;

/// The replication factor of topics in a benchmark's own cluster.
pub(super) const REPLICAS: u32 = 3;
/// How long to wait for a new topic to elect its leaders.
pub(super) const LEADERS_TIMEOUT: Duration = Duration::from_secs(60);

/// A topic and its number of partitions.
#[derive(Clone, Debug)]
pub(super) struct Topic {
    pub(super) name: TopicName,
    pub(super) partitions: u32,
}

impl Topic {
    /// Describes a topic for the local cluster that a benchmark starts. This does not create the
    /// topic.
    pub(super) fn new(name: &str, partitions: u32) -> Self {
        Self { name: TopicName::new(name).expect("it is a topic name"), partitions }
    }

    /// Creates a topic with [`REPLICAS`] replicas, and waits for its leaders.
    pub(super) async fn create(
        client: &Client,
        name: &str,
        partitions: u32,
    ) -> Result<Self, Failure> {
        let topic = Self::new(name, partitions);
        Ok(Self { partitions: create(client, topic.request()).await?, ..topic })
    }

    /// The request that creates this topic with [`REPLICAS`] replicas.
    pub(super) fn request(&self) -> NewTopic {
        NewTopic::new(self.name.clone()).partitions(self.partitions).replication_factor(REPLICAS)
    }

    /// All partitions, in order.
    pub(super) fn all(&self) -> Vec<TopicPartition> {
        let name = |partition| TopicPartition { topic: self.name.clone(), partition };
        (0..self.partitions).map(PartitionId).map(name).collect()
    }

    /// Looks up one offset in each partition. `at` selects which, such as the earliest or the
    /// latest.
    pub(super) async fn offsets(
        &self,
        client: &Client,
        at: OffsetAt,
    ) -> Result<Vec<Offset>, Failure> {
        offsets::list(client, &self.all(), at).await
    }
}

/// Runs `work` on the topic given with `--topic`, or else on a temporary topic. A temporary topic
/// is deleted afterwards, even after an error or Ctrl-C.
pub(super) async fn with_topic<T>(
    client: &Client,
    args: &LoadArgs,
    work: impl AsyncFnOnce(&Topic) -> Result<T, Failure>,
) -> Result<T, Failure> {
    let mut interrupt = Interrupt::listen()?;
    let (name, created) = (args.topic.clone().unwrap_or_else(new_name), args.topic.is_none());
    let whole = async {
        let partitions = match created {
            true => create(client, NewTopic::new(name.clone()).partitions(args.partitions)).await?,
            false => partition_count(client, &name).await?,
        };
        work(&Topic { name: name.clone(), partitions }).await
    };
    let done = interrupt.race(whole).await.unwrap_or_else(|| Err(interrupted()));
    if !created {
        return done;
    }
    match (done, delete(client, &name).await) {
        (done, Ok(())) => done,
        (Ok(_), Err(failure)) => Err(failure),
        // The topic does not exist, probably because the benchmark failed before creating it.
        // Report the benchmark's failure, not the failed deletion.
        (Err(failure), Err(undeleted)) if undeleted.is_unknown_topic() => Err(failure),
        (Err(failure), Err(_)) => Err(failure.next_step(format!(
            "topic {name} could not be deleted; remove it with: tidelog topic delete {name}"
        ))),
    }
}

/// Creates a topic, waits for its leaders, and returns its partition count.
async fn create(client: &Client, topic: NewTopic) -> Result<u32, Failure> {
    let name = topic.name.clone();
    let mut partitions = 0;
    for (_, created) in client.admin().create_topics([topic]).await? {
        partitions = created?.partitions;
    }
    client.admin().wait_for_leaders(&name, LEADERS_TIMEOUT).await?;
    Ok(partitions)
}

async fn delete(client: &Client, name: &TopicName) -> Result<(), Failure> {
    let deleted = client.admin().delete_topics([name.clone()]).await?;
    let each = deleted.into_iter().map(|(_, deleted)| deleted);
    Ok(each.collect::<Result<(), Error>>()?)
}

fn new_name() -> TopicName {
    let name = format!("bench-{:016x}", rand::rng().next_u64());
    TopicName::new(&name).expect("hexadecimal digits make a topic name")
}
