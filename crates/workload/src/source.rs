//! A producer that sends order events and records every ack.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::future::{BoxFuture, FutureExt};
use futures_util::stream::{FuturesUnordered, StreamExt};
use tidelog_client::{PartitionId, ProduceError, Producer, Record, RecordMetadata};

use crate::LoadStats;
use crate::audit::file::AckWriter;
use crate::audit::{Ack, RecordId};
use crate::order::Orders;

/// The settings of the producers that send the demo's orders.
#[derive(Clone, Debug)]
pub struct LoadSetup {
    /// The bootstrap addresses.
    pub bootstrap: Vec<String>,
    /// The topic, which must already exist.
    pub topic: String,
    /// The number of partitions in the topic.
    pub partitions: u32,
    /// The number of producers, each with its own client and connections.
    pub producers: u32,
    /// The total number of records, or `None` to run until the load is stopped.
    pub records: Option<u64>,
    /// The maximum number of unacked records per producer.
    pub in_flight_max: usize,
    /// The delay after each send. Zero means no rate limit.
    pub pause: Duration,
    /// The seed used to generate the orders.
    pub seed: u64,
    /// The directory for the ack files.
    pub dir: PathBuf,
}

impl LoadSetup {
    /// Returns the number of records that one producer sends.
    fn records_of(&self, producer: u32) -> u64 {
        let Some(records) = self.records else { return u64::MAX };
        let producers = u64::from(self.producers);
        records / producers + u64::from(u64::from(producer) < records % producers)
    }
}

/// Why a [`Source`] stopped early.
#[derive(Debug, thiserror::Error)]
pub enum SourceError {
    /// The producer hit a fatal error.
    #[error(transparent)]
    Produce(#[from] ProduceError),
    /// The ack file could not be written.
    #[error(transparent)]
    Acks(io::Error),
}

/// One producer and its ack file.
#[derive(Debug)]
pub struct Source {
    number: u32,
    producer: Producer,
    acks: AckWriter,
    setup: LoadSetup,
    stats: Arc<LoadStats>,
    stop: Arc<AtomicBool>,
}

/// What a producer remembers about a sent record until its ack arrives.
struct Sent {
    id: RecordId,
    user: u32,
    hash: u64,
    bytes: u64,
    invoked_us: u64,
    /// The partition in whose statistics this record is counted as in flight. `None` if the
    /// record's partition was unknown when it was sent. A key's partition is only learned from the
    /// first ack for that key.
    counted: Option<PartitionId>,
}

impl Source {
    /// Creates the ack file of the producer `number`.
    ///
    /// # Errors
    /// If the file cannot be created.
    pub fn new(
        number: u32,
        producer: Producer,
        setup: LoadSetup,
        stats: Arc<LoadStats>,
        stop: Arc<AtomicBool>,
    ) -> io::Result<Self> {
        let acks = AckWriter::create(&setup.dir, number, setup.seed)?;
        Ok(Self { number, producer, acks, setup, stats, stop })
    }

    /// Sends the producer's share of the records, unless it is stopped, and waits for their acks.
    #[inline(never)]
    pub fn run(mut self) -> BoxFuture<'static, Result<(), SourceError>> {
        Box::pin(async move {
            let produced = self.produce().await;
            self.stats.end_producer();
            self.acks.finish(produced?).map_err(SourceError::Acks)
        })
    }

    /// Sends records and handles acks in one task. Acks are handled in completion order, so a slow
    /// partition does not delay the others.
    async fn produce(&mut self) -> Result<u64, SourceError> {
        let mut in_flight = FuturesUnordered::new();
        let (mut sequence, records) = (0, self.setup.records_of(self.number));
        loop {
            while let Some(Some(ended)) = in_flight.next().now_or_never() {
                self.collect(ended)?;
            }
            if sequence == records || self.stop.load(Ordering::Relaxed) {
                break;
            }
            if in_flight.len() >= self.setup.in_flight_max {
                let ended = in_flight.next().await.expect("something is in flight");
                self.collect(ended)?;
                continue;
            }
            let (record, sent) = self.next(RecordId { producer: self.number, sequence });
            sequence += 1;
            self.stats.send(sent.counted);
            match self.producer.enqueue(record).await {
                Ok(delivery) => in_flight.push(async move { (sent, delivery.await) }),
                // The producer rejected the record. It counts as sent but is never acked.
                Err(err) if !err.is_fatal() => self.stats.fail(sent.counted, &err),
                Err(err) => return Err(err.into()),
            }
            if !self.setup.pause.is_zero() {
                tokio::time::sleep(self.setup.pause).await;
            }
        }
        while let Some(ended) = in_flight.next().await {
            self.collect(ended)?;
        }
        Ok(sequence)
    }

    fn next(&self, id: RecordId) -> (Record, Sent) {
        let order = Orders::new(self.setup.seed).order(id);
        let sent = Sent {
            id,
            user: order.user,
            hash: order.fingerprint(),
            bytes: (order.key.len() + order.value.len()) as u64,
            invoked_us: self.stats.now_us(),
            counted: self.stats.user_partition(order.user),
        };
        (Record::to(self.setup.topic.as_str()).key(order.key).value(order.value), sent)
    }

    fn collect(
        &mut self,
        (sent, ended): (Sent, Result<RecordMetadata, ProduceError>),
    ) -> Result<(), SourceError> {
        let md = match ended {
            Ok(md) => md,
            Err(err) => {
                self.stats.fail(sent.counted, &err);
                return Ok(());
            }
        };
        let ack = Ack {
            id: sent.id,
            partition: md.partition,
            offset: md.offset,
            hash: sent.hash,
            invoked_us: sent.invoked_us,
            completed_us: self.stats.now_us(),
        };
        self.stats.ack(sent.user, md.partition, sent.counted, sent.bytes);
        // Don't fsync the file of acks. The demo only kills brokers, so the file does not have to
        // survive a machine crash.
        self.acks.append(&ack).map_err(SourceError::Acks)
    }
}
