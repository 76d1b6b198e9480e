//! Tests the consumer. This module has the shared helpers.

mod commits;
mod errors;
mod fences;
mod flow;
mod rebalance;

use std::sync::{Arc, Mutex};
use std::time::Duration;

use tidelog_client::{
    AssignmentListener, BoxError, Client, Consumer, ConsumerBuilder, ConsumerHandle,
    ConsumerRecord, PartitionId, StartPolicy, TopicName, TopicPartition,
};
use tokio::sync::Notify;
use tokio::time::timeout;

use crate::fake::{Cluster, Group, TIMEOUT, World, fill};

const TOPIC: &str = "orders";
const GROUP: &str = "billing";

/// Starts a cluster with one topic, and fills its partitions in batches of three records.
fn cluster(brokers: u32, partitions: u32, records: usize) -> Cluster {
    let cluster = Cluster::start(brokers);
    cluster.world.create(TOPIC, partitions);
    for partition in 0..partitions as usize {
        grow(&cluster.world, partition, 0..records);
    }
    cluster
}

/// Appends records whose values are their offsets.
fn grow(world: &World, partition: usize, offsets: std::ops::Range<usize>) {
    let values = offsets.map(|offset| offset.to_string()).collect::<Vec<_>>();
    for batch in values.chunks(3) {
        let records = batch.iter().map(|value| (value.as_str(), 100)).collect::<Vec<_>>();
        fill(world, TOPIC, partition, &records);
    }
}

fn key(partition: u32) -> TopicPartition {
    let topic = TopicName::new(TOPIC).unwrap();
    TopicPartition { topic, partition: PartitionId(partition) }
}

async fn client(cluster: &Cluster) -> Client {
    cluster.client().connect().await.unwrap()
}

async fn builder(cluster: &Cluster) -> ConsumerBuilder {
    let consumer = client(cluster).await.consumer(GROUP).topics([TOPIC]);
    consumer.start(StartPolicy::Earliest).manual_commit()
}

async fn next(consumer: &mut Consumer) -> ConsumerRecord {
    timeout(TIMEOUT, consumer.recv()).await.unwrap().unwrap().unwrap()
}

/// Receives the next records, and checks that each partition's offsets are contiguous.
async fn take(consumer: &mut Consumer, count: usize) -> Vec<ConsumerRecord> {
    let mut records = Vec::<ConsumerRecord>::new();
    while records.len() < count {
        let record = next(consumer).await;
        assert_eq!(record.value.as_ref().unwrap(), &record.offset.to_string());
        let before = records.iter().rev().find(|before| before.partition == record.partition);
        assert!(before.is_none_or(|before| before.offset.next() == record.offset));
        records.push(record);
    }
    records
}

async fn group_is(cluster: &Cluster, wanted: impl Fn(&Group) -> bool) {
    let wait = cluster.world.wait(|state| state.groups.get(GROUP).is_some_and(&wanted));
    if timeout(TIMEOUT, wait).await.is_err() {
        panic!("timed out: {:?}", cluster.world.state().groups[GROUP].journal);
    }
}

fn committed(cluster: &Cluster, partition: u32) -> Option<i64> {
    cluster.world.state().group(GROUP).committed(TOPIC, partition)
}

/// Waits until the consumer owns the given number of partitions.
async fn wait_until_owns(cluster: &Cluster, consumer: &Consumer, partitions: usize) {
    let held = async {
        while consumer.assignment().len() != partitions {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    let groups = || cluster.world.state().groups[GROUP].journal.clone();
    timeout(TIMEOUT, held).await.unwrap_or_else(|_| panic!("{:?}", groups()));
}

/// A rebalance listener that records its callbacks, and can block in `revoked`.
#[derive(Clone, Default)]
struct RecordingListener {
    told: Arc<Mutex<Vec<String>>>,
    busy: Option<Arc<Busy>>,
}

/// A shared handle to the listener, so that the test can inspect it.
#[derive(Default)]
struct Busy {
    entered: Notify,
    let_go: Notify,
}

impl RecordingListener {
    /// Returns a listener that blocks in every `revoked` callback until the test releases it.
    fn busy() -> (Self, Arc<Busy>) {
        let busy = Arc::new(Busy::default());
        (Self { busy: Some(Arc::clone(&busy)), ..Self::default() }, busy)
    }

    fn tell(&self, what: &str, partitions: &[TopicPartition]) {
        let names = partitions.iter().map(|p| p.partition.to_string()).collect::<Vec<_>>();
        self.told.lock().unwrap().push(format!("{what} {}", names.join(" ")));
    }

    fn told(&self) -> Vec<String> {
        self.told.lock().unwrap().clone()
    }
}

impl AssignmentListener for RecordingListener {
    async fn assigned(
        &self,
        _: &ConsumerHandle,
        partitions: &[TopicPartition],
    ) -> Result<(), BoxError> {
        self.tell("assigned", partitions);
        Ok(())
    }

    async fn revoked(
        &self,
        _: &ConsumerHandle,
        partitions: &[TopicPartition],
    ) -> Result<(), BoxError> {
        self.tell("revoked", partitions);
        if let Some(busy) = &self.busy {
            busy.entered.notify_one();
            busy.let_go.notified().await;
        }
        Ok(())
    }

    async fn lost(
        &self,
        _: &ConsumerHandle,
        partitions: &[TopicPartition],
    ) -> Result<(), BoxError> {
        self.tell("lost", partitions);
        Ok(())
    }
}
