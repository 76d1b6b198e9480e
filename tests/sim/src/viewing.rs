//! The compaction workload: one client keeps overwriting keys, and another repeatedly reads the
//! whole topic.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use tidelog_client::admin::NewTopic;
use tidelog_client::{Client, Position, Producer, ReadError, Record, TopicName, Until};
use tokio::time::{sleep, timeout};

use crate::dice::Dice;
use crate::invariants::views_hold_the_newest::{self as newest, Known, Seen};
use crate::torn_tail_wait::Needs;
use crate::workload::{DELIVERY, Failure, LOOK, Stage, now};

/// The compacted topic, which has one partition.
pub(crate) const VIEW: &str = "views";

/// The number of keys in use at any time.
const KEYS: u64 = 12;

/// One key is retired after every this many records. Its latest record then ages into the compacted
/// part of the log, where it must survive.
const RECORDS_PER_KEY: u64 = 25;

/// The timeout for reading the whole topic.
const READ_WITHIN: Duration = Duration::from_secs(20);

impl Stage {
    /// Writes keys with at most one write per key in flight, so each key's latest value is known.
    pub(crate) async fn write_views(self) -> Result<(), Failure> {
        self.opened().await;
        let client = self.client("view-writer").await;
        let mut dice = Dice::new(self.plan.seed, "view-writer");
        self.create_view(&client, &mut dice).await?;
        let (mut known, mut sent) = (Known::new(), BTreeSet::new());
        let mut number = 0;
        while now() < self.plan.end {
            let producer = client.producer().delivery_timeout(DELIVERY);
            let Ok(Ok(producer)) = timeout(DELIVERY, producer.build()).await else { continue };
            while now() < self.plan.end {
                let round = self.view_round(&producer, &mut number, &mut sent, &mut dice).await;
                let goes_on = round.iter().all(|(_, _, is_acked)| *is_acked);
                for (key, value, is_acked) in round {
                    newest::note(&mut known, key, value, is_acked);
                }
                if !goes_on {
                    break;
                }
                sleep(dice.ms(20..120)).await;
            }
        }
        self.wait_until_well(Needs::Topics(&[VIEW])).await;
        let read = timeout(READ_WITHIN, read_view(&client)).await;
        match read {
            Ok(Ok(seen)) => {
                self.trace.line(format_args!("view-writer read {} of {number}", seen.len()));
                let mut history = self.history.lock();
                history.viewed = Some((number, seen.len() as u64));
                drop(history);
                let found = newest::check(&known, &sent, &seen);
                self.history.note("views_hold_the_newest", found);
            }
            Ok(Err(err)) => self.history.violated("views_are_readable", err.to_string()),
            Err(_) => self.history.violated("views_are_readable", "not in time".to_owned()),
        }
        Ok(())
    }

    async fn create_view(&self, client: &Client, dice: &mut Dice) -> Result<(), Failure> {
        let topic: TopicName = VIEW.parse()?;
        let ratio = dice.pick(&["0", "0.3", "0.5"]);
        let stay = dice.pick(&["0", "1000", "8000"]);
        let new = NewTopic::new(topic).partitions(1).config("cleanup.policy", "compact");
        let new = new.config("segment.bytes", "4096").config("segment.ms", "4000");
        let new = new.config("min.cleanable.dirty.ratio", ratio);
        self.create(client, "view-writer", new.config("delete.retention.ms", stay)).await;
        Ok(())
    }

    /// Writes several keys concurrently. Returns each key, its value, and whether it was
    /// acknowledged.
    async fn view_round(
        &self,
        producer: &Producer,
        number: &mut u64,
        sent: &mut BTreeSet<String>,
        dice: &mut Dice,
    ) -> Vec<(String, Option<String>, bool)> {
        let mut keys = BTreeSet::new();
        let first = *number / RECORDS_PER_KEY;
        for _ in 0..dice.within(1..6) {
            keys.insert(first + dice.within(0..KEYS));
        }
        let mut deliveries = FuturesUnordered::new();
        for key in keys {
            let key = format!("k{key}");
            let padding = dice.within(0..200) as usize;
            *number += 1;
            let value = dice.percent(75).then(|| format!("{number} {:.<padding$}|", ""));
            let record = Record::to(VIEW).key(key.clone());
            let record = match &value {
                Some(value) => {
                    sent.insert(value.clone());
                    record.value(value.clone())
                }
                None => record.tombstone(),
            };
            let delivery = producer.enqueue(record).await;
            deliveries.push(async move {
                let is_acked = match delivery {
                    Ok(delivery) => delivery.await.is_ok(),
                    Err(_) => false,
                };
                (key, value, is_acked)
            });
        }
        let mut round = Vec::new();
        while let Some(outcome) = deliveries.next().await {
            round.push(outcome);
        }
        round
    }

    /// Repeatedly reads the whole compacted topic until the load ends.
    pub(crate) async fn read_views(self) -> Result<(), Failure> {
        self.opened().await;
        let client = self.client("view-reader").await;
        while now() < self.plan.end {
            match timeout(READ_WITHIN, read_view(&client)).await {
                Ok(Ok(seen)) => {
                    let found = newest::check_order(&seen);
                    self.history.note("views_are_in_order", found);
                    self.trace.line(format_args!("view-reader read {}", seen.len()));
                }
                Ok(Err(err)) => match err.downcast::<ReadError>() {
                    Ok(err) => self.refused("view-reader", &err),
                    Err(err) => self.trace.line(format_args!("view-reader {err}")),
                },
                Err(_) => self.trace.line(format_args!("view-reader found no time")),
            }
            sleep(LOOK * 10).await;
        }
        Ok(())
    }
}

/// Reads the compacted topic from its start to its current end.
async fn read_view(client: &Client) -> Result<Seen, Failure> {
    let reader = client.reader().topic(VIEW, Position::Earliest).until(Until::End);
    let mut reader = reader.build().await?;
    let mut seen = Seen::new();
    while let Some(record) = reader.recv().await? {
        let key = String::from_utf8(record.key.unwrap_or_default().to_vec())?;
        let value = record.value.map(|value| String::from_utf8(value.to_vec())).transpose()?;
        seen.push((record.offset.0, key, value));
    }
    Ok(seen)
}
