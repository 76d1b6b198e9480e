//! Producers that send order events and record every ack. Used by the demo and end-to-end tests.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::stream::{FuturesUnordered, StreamExt};
use tidelog_client::{
    Client, ClientBuilder, PartitionId, ProduceError, Producer, Record, RecordMetadata, Tls,
};
use tokio::task::JoinSet;

use super::order::Orders;
use super::stats::LoadStats;
use super::{Args, Error};
use crate::lab::audit::file::AckWriter;
use crate::lab::audit::{Ack, RecordId};
use crate::terminal::progress::Step;

/// The maximum number of unacked records per producer. With the default of four producers, each
/// partition has thousands of records in flight when its leader is killed.
const IN_FLIGHT_MAX: u64 = 8_192;

/// The interval between progress updates.
pub(super) const REDRAW_INTERVAL: Duration = Duration::from_millis(50);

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
    /// The total number of records, or `None` to run until [`Load::finish`].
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

/// A set of running producers.
#[derive(Debug)]
pub struct Load {
    stats: Arc<LoadStats>,
    stop: Arc<AtomicBool>,
    tasks: JoinSet<Result<(), Error>>,
}

impl Load {
    /// Starts the producers; each is connected before this returns.
    ///
    /// # Errors
    /// Fails if a producer cannot connect or an ack file cannot be created.
    pub async fn start(setup: LoadSetup) -> Result<Self, Error> {
        Self::start_with_tls(setup, None).await
    }

    /// Like [`Load::start`], but the producers use TLS if `tls` is given.
    ///
    /// # Errors
    /// Fails if a producer cannot connect or an ack file cannot be created.
    pub async fn start_with_tls(setup: LoadSetup, tls: Option<Tls>) -> Result<Self, Error> {
        Self::start_with(setup, |builder| tls.clone().into_iter().fold(builder, ClientBuilder::tls))
            .await
    }

    /// Like [`Load::start`], but `configure` adds to the settings of each producer's client.
    pub(super) async fn start_with(
        setup: LoadSetup,
        configure: impl Fn(ClientBuilder) -> ClientBuilder,
    ) -> Result<Self, Error> {
        let mut connected = Vec::new();
        for number in 0..setup.producers {
            let builder = Client::builder(&setup.bootstrap).client_id(format!("orders-{number}"));
            let client = configure(builder).connect().await?;
            connected.push((number, client.producer().build().await?));
        }
        // Start the clock only once all producers are connected, so that they start together.
        let stats = Arc::new(LoadStats::new(setup.partitions));
        let stop = Arc::new(AtomicBool::new(false));
        let mut tasks = JoinSet::new();
        for (number, producer) in connected {
            let acks = AckWriter::create(&setup.dir, number, setup.seed).map_err(Error::acks)?;
            let source = Source {
                number,
                producer,
                acks,
                setup: setup.clone(),
                stats: Arc::clone(&stats),
                stop: Arc::clone(&stop),
            };
            tasks.spawn(source.run());
        }
        Ok(Self { stats, stop, tasks })
    }

    /// The load's progress counters.
    #[must_use]
    pub fn stats(&self) -> &Arc<LoadStats> {
        &self.stats
    }

    /// The former name of [`Load::stats`].
    #[deprecated(note = "renamed to `stats`")]
    #[must_use]
    pub fn tide(&self) -> &Arc<LoadStats> {
        self.stats()
    }

    /// Whether every producer has finished.
    #[must_use]
    pub fn is_done(&self) -> bool {
        self.stats.ended_producers() == self.tasks.len() as u64
    }

    /// Stops sending and waits for the outstanding acks.
    ///
    /// # Errors
    /// Fails if a producer hit a fatal error or could not write its ack file.
    pub async fn finish(mut self) -> Result<(), Error> {
        self.stop.store(true, Ordering::Relaxed);
        self.join().await
    }

    /// Waits until all records have been sent and acked. The load must have a record limit.
    ///
    /// # Errors
    /// Fails if a producer hit a fatal error or could not write its ack file.
    pub async fn join(&mut self) -> Result<(), Error> {
        while let Some(ended) = self.tasks.join_next().await {
            ended.expect("a producer task neither panics nor is aborted")?;
        }
        Ok(())
    }

    /// Like [`Load::join`], but also reports the number of acked records to `step`, which shows the
    /// progress on stderr.
    pub(super) async fn join_with_progress(&mut self, mut step: Step) -> Result<(), Error> {
        let stats = Arc::clone(&self.stats);
        let report_progress = async {
            loop {
                step.reach(stats.acked());
                tokio::time::sleep(REDRAW_INTERVAL).await;
            }
        };
        tokio::select! {
            joined = self.join() => joined?,
            () = report_progress => unreachable!("the progress loop never ends"),
        }
        step.end(stats.acked());
        Ok(())
    }
}

/// Returns the limit on unacked records per producer. It ensures that at most an eighth of the
/// run's records are in flight at once. Without it, a short run could send all its records before
/// the demo kills a leader, which happens once half of them are acked.
pub(super) fn in_flight_max(args: &Args) -> usize {
    let share = args.records / u64::from(args.producers) / 8;
    share.clamp(1, IN_FLIGHT_MAX) as usize
}

/// Connects a client with the given client id.
///
/// # Errors
/// Fails if no broker responds.
pub async fn connect(bootstrap: &[String], client_id: &str) -> Result<Client, Error> {
    connect_with_tls(bootstrap, client_id, None).await
}

/// Like [`connect`], but uses TLS if `tls` is given.
///
/// # Errors
/// Fails if no broker responds, or a certificate file is unusable.
pub async fn connect_with_tls(
    bootstrap: &[String],
    client_id: &str,
    tls: Option<Tls>,
) -> Result<Client, Error> {
    let mut builder = Client::builder(bootstrap).client_id(client_id);
    if let Some(tls) = tls {
        builder = builder.tls(tls);
    }
    Ok(builder.connect().await?)
}

/// One producer and its ack file.
struct Source {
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
    async fn run(mut self) -> Result<(), Error> {
        let produced = self.produce().await;
        self.stats.end_producer();
        let sent = produced?;
        self.acks.finish(sent).map_err(Error::acks)
    }

    /// Sends records and handles acks in one task. Acks are handled in completion order, so a slow
    /// partition does not delay the others.
    async fn produce(&mut self) -> Result<u64, Error> {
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
    ) -> Result<(), Error> {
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
        self.acks.append(&ack).map_err(Error::acks)
    }
}
