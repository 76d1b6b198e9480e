//! Writes to the topic [`PROFILES`] as producers with several partitioners do, while it gets an index.

use std::collections::BTreeMap;
use std::time::Duration;

use tidelog_client::admin::NewTopic;
use tidelog_client::{Client, PartitionId, Producer, Record, Timestamp, TopicName};
use tidelog_types::partitioner::KeyHash;
use tokio::time::sleep;

use crate::dice::Dice;
use crate::workload::{Failure, LOOK, Stage, now};

/// The topic whose producers choose the partitions.
pub(crate) const PROFILES: &str = "profiles";

const PARTITIONS: u32 = 3;
const KEYS: u64 = 12;
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(8);

/// What a read of one key may return. `None` is no value.
#[derive(Default)]
struct Expected {
    acked: Option<String>,
    /// The writes without an ack, which may take effect at any time.
    unknown: Vec<Option<String>>,
}

struct Profiler<'a> {
    stage: &'a Stage,
    client: Client,
    producer: Producer,
    dice: Dice,
    /// The hash of most writes.
    hash: KeyHash,
    expected: BTreeMap<String, Expected>,
    writes: i64,
}

pub(super) async fn run(stage: &Stage) -> Result<(), Failure> {
    let topic: TopicName = PROFILES.parse()?;
    let mut profiler = Profiler::start(stage, &topic).await;
    let early_stray_percent = profiler.dice.pick(&[0, 0, 5]);
    let mut is_indexed = false;
    while now() < stage.plan.end {
        profiler.write(if is_indexed { 25 } else { early_stray_percent }).await;
        if is_indexed {
            profiler.read().await;
            profiler.try_to_grow(&topic).await;
        } else if profiler.writes > 8 {
            let index = [("key.index".to_owned(), Some("true".to_owned()))];
            let client = profiler.client.clone();
            let admin = client.admin();
            // This write races with the check of the stored keys.
            let (indexed, ()) =
                tokio::join!(admin.alter_configs(&topic, index), profiler.write(30));
            stage.trace.line(format_args!("profiler indexed: {indexed:?}"));
            is_indexed = indexed.is_ok();
        }
        sleep(profiler.dice.ms(0..200)).await;
    }
    Ok(())
}

impl<'a> Profiler<'a> {
    async fn start(stage: &'a Stage, topic: &TopicName) -> Self {
        let client = stage.client("profiler").await;
        let new = NewTopic::new(topic.clone()).partitions(PARTITIONS).config("retention.ms", "-1");
        stage.create(&client, "profiler", new).await;
        let producer = loop {
            let builder = client.producer().delivery_timeout(DELIVERY_TIMEOUT);
            match builder.request_timeout(DELIVERY_TIMEOUT / 4).build().await {
                Ok(producer) => break producer,
                Err(_) => sleep(LOOK).await,
            }
        };
        let mut dice = Dice::new(stage.plan.seed, "profiler");
        let hash = dice.pick(&KeyHash::ALL);
        Self { stage, client, producer, dice, hash, expected: BTreeMap::new(), writes: 0 }
    }

    fn choose_key(&mut self) -> String {
        format!("p{}", self.dice.within(0..KEYS))
    }

    async fn write(&mut self, stray_percent: u64) {
        self.writes += 1;
        let key = self.choose_key();
        let value = self.dice.percent(80).then(|| self.writes.to_string());
        let partition = match self.dice.percent(stray_percent) {
            true => self.dice.within(0..PARTITIONS.into()) as u32,
            false => self.hash.partition(key.as_bytes(), PARTITIONS),
        };
        let record = Record::to(PROFILES).key(key.clone()).partition(PartitionId(partition));
        let record = value.clone().into_iter().fold(record, Record::value);
        let written = self.producer.send(record.timestamp(Timestamp(self.writes))).await;
        self.stage.trace.line(format_args!("profiler wrote {key}={value:?}: {written:?}"));
        let expected = self.expected.entry(key).or_default();
        match written {
            Ok(_) => expected.acked = value,
            Err(err) if err.to_string().contains("key.hash") && !err.maybe_written() => {}
            Err(_) => expected.unknown.push(value),
        }
    }

    async fn read(&mut self) {
        let key = self.choose_key();
        let Ok(entry) = self.client.keys(PROFILES).get(key.clone()).await else { return };
        let found = entry.value().map(|value| String::from_utf8_lossy(value).into_owned());
        let Expected { acked, unknown } = self.expected.entry(key.clone()).or_default();
        if found != *acked && !unknown.contains(&found) {
            let what = format!("key {key} reads as {found:?}, but {acked:?} was acked last");
            self.stage.history.violated("reads_by_key_are_current", what);
        }
        self.stage.history.lock().keys.count("reads of placed keys", 1);
    }

    async fn try_to_grow(&mut self, topic: &TopicName) {
        if self.dice.percent(5)
            && self.client.admin().create_partitions(topic, PARTITIONS + 1).await.is_ok()
        {
            let what = "an indexed topic has gained a partition".to_owned();
            self.stage.history.violated("reads_by_key_are_current", what);
        }
    }
}
