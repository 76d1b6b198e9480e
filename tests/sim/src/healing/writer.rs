//! Writes to every partition, so that the acks and the disks show its real state.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{join_all, try_join_all};
use tidelog_client::{BoxError, Client, PartitionId, Position, Producer, Record, Until};
use tidelog_types::sync::MutexExt;
use tokio::time::sleep;

use super::{CAPPED, CAPPED_BYTES, World};
use crate::workload::{TOPIC, now};

const WRITE_EVERY: Duration = Duration::from_millis(500);
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(3);

/// Each partition starts with this many records of `LARGE_BYTES`.
const BALLAST_RECORDS: u64 = 40;
const LARGE_BYTES: usize = 4 << 10;
const SMALL_BYTES: usize = 400;

/// The capped topic has this many keys, which take about two thirds of its limit.
const KEYS: u64 = CAPPED_BYTES / LARGE_BYTES as u64 * 2 / 3;

impl World {
    fn partitions(&self) -> Vec<(&'static str, u32)> {
        let orders = (0..self.scenario.partitions).map(|number| (TOPIC, number));
        orders.chain(self.scenario.limit.map(|_| (CAPPED, 0))).collect()
    }

    pub(super) async fn write_ballast(&self, client: &Client) -> Result<(), BoxError> {
        let producer = &client.producer().batch_bytes(LARGE_BYTES * 4).build().await?;
        let writes = self.partitions().into_iter().flat_map(|partition| {
            (0..BALLAST_RECORDS)
                .map(move |number| self.send(producer, partition, number, LARGE_BYTES))
        });
        join_all(writes).await;
        Ok(())
    }

    /// Writes until the task is aborted.
    pub(super) async fn write(self: Arc<Self>) -> Result<(), BoxError> {
        let client = self.connect("writer", None).await?;
        let producer = client.producer().delivery_timeout(DELIVERY_TIMEOUT).build().await?;
        let write = async |partition: (&'static str, u32)| {
            let bytes = if partition.0 == CAPPED { LARGE_BYTES } else { SMALL_BYTES };
            for number in BALLAST_RECORDS..u64::MAX {
                self.send(&producer, partition, number, bytes).await;
                sleep(WRITE_EVERY).await;
            }
            Ok::<_, BoxError>(())
        };
        try_join_all(self.partitions().into_iter().map(write)).await.map(drop)
    }

    async fn send(&self, producer: &Producer, partition: (&str, u32), number: u64, bytes: usize) {
        let name = format!("{}/{}", partition.0, partition.1);
        let mark = format!("<{name} {number}>");
        let record = Record::to(partition.0).partition(PartitionId(partition.1));
        let record = record.key((number % KEYS).to_string()).value(format!("{mark:.<bytes$}"));
        let sent = producer.send(record).await;
        let mut reality = self.reality.locked();
        let writes = reality.writes.entry(name).or_default();
        match sent {
            Ok(_) => {
                writes.acks.push((mark, now()));
                writes.is_refused = false;
            }
            Err(err) => {
                let err = tidelog_types::with_sources(&err);
                self.trace.line(format_args!("writer: {mark} failed: {err}"));
                writes.is_refused = err.contains("partition.max.bytes");
            }
        }
    }

    pub(super) async fn check_acked_records(&self, client: &Client) -> Result<(), BoxError> {
        let reader = client.reader().topic(TOPIC, Position::Earliest).until(Until::End);
        let acked = {
            let reality = self.reality.locked();
            let of_topic = reality.writes.iter().filter(|(name, _)| name.starts_with(TOPIC));
            of_topic.flat_map(|(_, writes)| &writes.acks).map(|(mark, _)| mark.clone()).collect()
        };
        let mut missing: BTreeSet<String> = acked;
        let mut reader = reader.build().await?;
        while let Some(record) = reader.recv().await? {
            let value = record.value.unwrap_or_default();
            missing.remove(String::from_utf8_lossy(&value).trim_end_matches('.'));
        }
        if !missing.is_empty() {
            self.history.violated("acked_records_survive", format!("{missing:?} are missing"));
        }
        Ok(())
    }
}
