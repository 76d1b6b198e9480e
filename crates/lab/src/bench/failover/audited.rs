//! Generates records that each carry a unique id. At the end of the run, checks that every acked
//! record was stored exactly once.

use std::sync::Arc;

use bytes::Bytes;
use tidelog_client::{Client, PartitionId, Position, ReadRecord, RecordMetadata, Until};
use tidelog_terminal::Failure;
use tokio::time::Instant;

use super::ack_times::AckTimes;
use crate::audit::{Ack, Ledger, Read, RecordId, Verdict, fingerprint};
use crate::bench::payload::{Payloads, Stamp};
use crate::bench::source::Workload;
use crate::bench::topic::Topic;
use crate::bench::verify::next_batch;

/// The partition whose leader is killed or frozen.
const VICTIM: PartitionId = PartitionId(0);

/// Generates the records of one run.
#[derive(Clone, Debug)]
pub(super) struct Run {
    pub(super) id: u64,
    pub(super) payloads: Payloads,
}

impl Run {
    /// Creates the workload for one client.
    pub(super) fn workload(&self, client: u32, ack_times: &Arc<AckTimes>) -> Audited {
        let ack_times = Arc::clone(ack_times);
        Audited { client, run: self.clone(), ack_times, sent: 0, acks: Vec::new() }
    }

    /// Reads the whole topic and compares it with the acks.
    pub(super) async fn audit(
        &self,
        client: &Client,
        topic: &Topic,
        mut workload: Vec<Audited>,
    ) -> Result<Verdict, Failure> {
        workload.sort_by_key(|workload| workload.client);
        let mut ledger = Ledger::default();
        for workload in workload {
            ledger.sent.push(workload.sent);
            ledger.acks.extend(workload.acks);
        }
        let reader = client.reader().topic(topic.name.clone(), Position::Earliest);
        let mut reader = reader.until(Until::End).build().await?;
        while let Some(records) = next_batch(&mut reader).await? {
            ledger.reads.extend(records.iter().map(|record| self.reduce(record)));
        }
        Ok(ledger.check(|id| hash(&self.value(id))))
    }

    fn value(&self, id: RecordId) -> Bytes {
        let stamp = Stamp { run: self.id, client: id.producer, number: id.sequence };
        stamp.on(&self.payloads)
    }

    fn reduce(&self, record: &ReadRecord) -> Read {
        let value = record.value.as_deref().unwrap_or_default();
        let stamp = Stamp::read(value).filter(|stamp| stamp.run == self.id);
        let id = stamp
            .map(|Stamp { client, number, .. }| RecordId { producer: client, sequence: number });
        let (partition, offset) = (record.partition, record.offset);
        // The audit checks that a key stays in one partition. These records have no keys, so pass
        // the partition number as the key, which always satisfies that check.
        Read { partition, offset, id, key: u64::from(partition.0), hash: hash(value) }
    }
}

fn hash(value: &[u8]) -> u64 {
    fingerprint(&[value])
}

/// A client's workload, which stores every ack for the audit.
#[derive(Debug)]
pub(super) struct Audited {
    client: u32,
    run: Run,
    ack_times: Arc<AckTimes>,
    sent: u64,
    acks: Vec<Ack>,
}

impl Workload for Audited {
    fn value(&mut self, number: u64) -> Bytes {
        self.sent = number + 1;
        self.run.value(RecordId { producer: self.client, sequence: number })
    }

    fn acked(&mut self, number: u64, from: Instant, at: &RecordMetadata) {
        let id = RecordId { producer: self.client, sequence: number };
        let completed_us = self.ack_times.now_us();
        if at.partition == VICTIM {
            self.ack_times.ack(completed_us);
        }
        self.acks.push(Ack {
            id,
            partition: at.partition,
            offset: at.offset,
            hash: hash(&self.run.value(id)),
            invoked_us: self.ack_times.us_of(from.into_std()),
            completed_us,
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_deterministic_and_carry_their_id() {
        let run = Run { id: 9, payloads: Payloads::random(64) };
        let id = RecordId { producer: 1, sequence: 70 };
        let stamp = Stamp::read(&run.value(id)).unwrap();
        assert_eq!((stamp.run, stamp.client, stamp.number), (9, 1, 70));
        assert_eq!(run.value(id), run.value(id));
        assert_ne!(hash(&run.value(id)), hash(&run.value(RecordId { sequence: 71, ..id })));
    }
}
