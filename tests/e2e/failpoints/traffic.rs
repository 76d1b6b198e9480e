//! Background traffic that reaches more failpoints: topic creation and deletion, retention,
//! compaction, and offset commits.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tidelog_client::admin::NewTopic;
use tidelog_client::{Client, Offset, PartitionId, Producer, Record, TopicName, TopicPartition};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};

use crate::stage::{PARTITIONS, TOPIC, WAIT_MAX, until, within};

const FORGETFUL: &str = "forgetful";
const COMPACTED: &str = "compacted";
const KEYS: u64 = 8;
const GROUP: &str = "storm";
const PAUSE: Duration = Duration::from_millis(5);
const SCRUB_EVERY: Duration = Duration::from_millis(200);
const SCRUB_WITHIN: Duration = Duration::from_secs(5);

/// Clients that run until [`Traffic::finish`].
pub(super) struct Traffic {
    client: Client,
    stop: Arc<AtomicBool>,
    commits: JoinHandle<Commits>,
    superseded: JoinHandle<u64>,
    topics: JoinHandle<u32>,
    scrubs: JoinHandle<u32>,
}

/// The outcomes of a series of commits with increasing offsets.
#[derive(Default)]
struct Commits {
    accepted: Option<Offset>,
    /// Commits with an unknown outcome. Any of them may have taken effect, or may do so later.
    possible: BTreeSet<Offset>,
    count: u32,
}

impl Traffic {
    /// Starts the clients. `rotting` is the address of the broker whose replicas are scrubbed.
    pub(super) async fn start(client: Client, rotting: String) -> Self {
        let stop = Arc::new(AtomicBool::new(false));
        let topic = |name: &str| {
            NewTopic::new(name.parse().unwrap()).partitions(1).config("segment.bytes", "4096")
        };
        let topics = [
            topic(FORGETFUL).config("retention.bytes", "8192"),
            topic(COMPACTED)
                .config("cleanup.policy", "compact")
                .config("min.cleanable.dirty.ratio", "0.01"),
        ];
        let created = within("topics are created", client.admin().create_topics(topics)).await;
        for (_, created) in created.unwrap() {
            created.unwrap();
        }
        let producer = client.producer().build().await.unwrap();
        let commits = tokio::spawn(commit(client.clone(), producer.clone(), Arc::clone(&stop)));
        let superseded = tokio::spawn(supersede(producer, Arc::clone(&stop)));
        let topics = tokio::spawn(come_and_go(client.clone(), Arc::clone(&stop)));
        let scrubs = tokio::spawn(scrub(client.clone(), rotting, Arc::clone(&stop)));
        Self { client, stop, commits, superseded, topics, scrubs }
    }

    /// Stops the clients and checks the final state against the accepted requests. The cluster must
    /// be healthy.
    pub(super) async fn finish(self) {
        self.stop.store(true, Ordering::Relaxed);
        let commits = within("commits end", self.commits).await.unwrap();
        let superseded = within("records are superseded", self.superseded).await.unwrap();
        let gone = within("topics come and go", self.topics).await.unwrap();
        let read = within("scrubs end", self.scrubs).await.unwrap();
        let Commits { count, .. } = commits;
        println!(
            "{count} commits accepted, {superseded} records superseded, {gone} topics came and went, {read} \
             replicas scrubbed"
        );
        let accepted = commits.accepted.expect("a commit was accepted");
        let group = self.client.admin().describe_group(GROUP).await.unwrap();
        let committed = group.partitions[0].committed.as_ref().expect("it was accepted").offset;
        assert!(
            committed == accepted || commits.possible.contains(&committed),
            "{committed} is committed, but {accepted} was accepted last"
        );
        assert!(gone > 0, "no topic came and went");
        until("deleted topics are gone", async || {
            let topics = self.client.admin().list_topics().await.unwrap();
            !topics.iter().any(|topic| is_passing(&topic.name))
        })
        .await;
    }
}

/// Produces to the topic with short retention, and commits the acknowledged offsets.
async fn commit(client: Client, producer: Producer, stop: Arc<AtomicBool>) -> Commits {
    let mut commits = Commits::default();
    let partition = TopicPartition { topic: FORGETFUL.parse().unwrap(), partition: PartitionId(0) };
    while !stop.load(Ordering::Relaxed) {
        sleep(PAUSE).await;
        let record = Record::to(FORGETFUL).value(vec![b'f'; 300]);
        let written = producer.send(record).await.unwrap();
        let next = Offset(written.offset.0 + 1);
        commits.possible.insert(next);
        let offsets = [(partition.clone(), next)];
        // A failed commit may still have taken effect. It is not retried.
        let Ok(results) = client.admin().commit_group_offsets(GROUP, offsets).await else {
            continue;
        };
        if results.into_iter().all(|(_, result)| result.is_ok()) {
            commits.possible.remove(&next);
            commits.accepted = Some(next);
            commits.count += 1;
        }
    }
    commits
}

/// Repeatedly overwrites the same keys. Returns the number of records.
async fn supersede(producer: Producer, stop: Arc<AtomicBool>) -> u64 {
    let mut count = 0;
    while !stop.load(Ordering::Relaxed) {
        sleep(PAUSE).await;
        let key = (count % KEYS).to_be_bytes().to_vec();
        let record = Record::to(COMPACTED).key(key).value(vec![b'c'; 300]);
        producer.send(record).await.unwrap();
        count += 1;
    }
    count
}

/// Repeatedly scrubs the topic's replicas on one broker. Returns the number of successful scrubs.
async fn scrub(client: Client, at: String, stop: Arc<AtomicBool>) -> u32 {
    let mut read = 0;
    while !stop.load(Ordering::Relaxed) {
        for number in 0..PARTITIONS {
            let topic = TOPIC.parse().unwrap();
            let partition = TopicPartition { topic, partition: PartitionId(number) };
            // The scrub fails if the broker is down or crashes.
            let scrubbed = client.admin().scrub_at(&at, &partition, 0, SCRUB_WITHIN).await;
            read += u32::from(scrubbed.is_ok());
        }
        sleep(SCRUB_EVERY).await;
    }
    read
}

fn passing(number: u32) -> TopicName {
    format!("passing-{number}").parse().unwrap()
}

fn is_passing(name: &TopicName) -> bool {
    name.as_str().starts_with("passing-")
}

/// Repeatedly creates and deletes topics. Returns their number.
async fn come_and_go(client: Client, stop: Arc<AtomicBool>) -> u32 {
    let mut number = 0;
    while !stop.load(Ordering::Relaxed) {
        number += 1;
        let name = passing(number);
        let deadline = Instant::now() + WAIT_MAX;
        while !is_created(&client, &name).await {
            assert!(Instant::now() < deadline, "{name} is not created");
        }
        while !is_deleted(&client, &name).await {
            assert!(Instant::now() < deadline, "{name} is not deleted");
        }
    }
    number
}

/// Tries to create a topic and returns whether it exists now. The caller retries if the outcome is
/// unknown.
async fn is_created(client: &Client, name: &TopicName) -> bool {
    let topic = NewTopic::new(name.clone()).partitions(1);
    let created = client.admin().create_topics([topic]).await;
    let created = created.is_ok_and(|all| all.iter().all(|(_, one)| one.is_ok()));
    sleep(PAUSE).await;
    created || client.admin().describe_topic(name).await.is_ok()
}

/// Tries to delete a topic and returns whether it is gone now.
async fn is_deleted(client: &Client, name: &TopicName) -> bool {
    let deleted = client.admin().delete_topics([name.clone()]).await;
    let deleted = deleted.is_ok_and(|all| all.iter().all(|(_, one)| one.is_ok()));
    sleep(PAUSE).await;
    let topics = client.admin().list_topics().await;
    deleted || topics.is_ok_and(|topics| topics.iter().all(|topic| topic.name != *name))
}
