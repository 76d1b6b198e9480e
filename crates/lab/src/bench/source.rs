//! The load generator, which sends records round-robin to all partitions.
//!
//! Without a target rate, each client sends as fast as its buffer drains. With a target rate, each
//! record has a scheduled send time, and its latency is measured from that time. If the cluster
//! stalls and delays the sends, the delay therefore counts as latency (no coordinated omission).

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use tidelog_client::{
    Client, Compression, PartitionId, ProduceError, Producer, Record, RecordMetadata,
};
use tidelog_terminal::{Failure, with_sources};
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::options::share;
use super::payload::Payloads;
use super::progress::Counter;
use super::ticker::{TICK, Ticker};
use super::topic::Topic;
use super::unacked::{Outcome, Unacked};

/// Supplies the values that a client sends, and receives their acks.
pub(super) trait Workload: Send + 'static {
    /// Returns the value of record `number`. Records are numbered from zero in send order.
    fn value(&mut self, number: u64) -> Bytes;

    /// Called when a record is acked. `from` is its scheduled send time or, without a rate, its
    /// actual send time.
    fn acked(&mut self, _number: u64, _from: Instant, _at: &RecordMetadata) {}
}

impl Workload for Payloads {
    fn value(&mut self, number: u64) -> Bytes {
        self.of(number)
    }
}

/// The send schedule of one client.
#[derive(Clone, Copy, Debug)]
pub(super) struct Schedule {
    begun: Instant,
    /// The number of records to send per tick (one millisecond), or `None` for no rate limit.
    per_tick: Option<f64>,
}

impl Schedule {
    /// Creates the send schedule of one client. `rate` is the total in records per second, which is
    /// divided evenly among `clients` clients.
    pub(super) fn new(begun: Instant, rate: Option<u64>, clients: u32) -> Self {
        let per_tick = |rate| rate as f64 * TICK.as_secs_f64() / f64::from(clients);
        Self { begun, per_tick: rate.map(per_tick) }
    }

    /// Returns a record's scheduled send time, or `None` if there is no rate limit.
    pub(super) fn due(&self, number: u64) -> Option<Instant> {
        let ticks = (number as f64 / self.per_tick?).floor();
        Some(self.begun + TICK.mul_f64(ticks))
    }
}

/// The load that all clients of a run generate together.
#[derive(Clone, Debug)]
pub(super) struct Plan {
    pub(super) topic: Topic,
    /// The total number of records, or `None` to run until [`Plan::stop`] is set.
    pub(super) records: Option<u64>,
    /// The total rate in records per second.
    pub(super) rate: Option<u64>,
    /// How long a producer waits to fill a batch, or `None` for the client's default.
    pub(super) linger: Option<Duration>,
    pub(super) compression: Compression,
    /// Counts the acked records and bytes.
    pub(super) counter: Arc<Counter>,
    /// Set this to stop sending. Outstanding acks are still awaited.
    pub(super) stop: Arc<AtomicBool>,
}

impl Plan {
    pub(super) fn new(topic: &Topic) -> Self {
        Self {
            topic: topic.clone(),
            records: None,
            rate: None,
            linger: None,
            compression: Compression::None,
            counter: Arc::default(),
            stop: Arc::default(),
        }
    }

    /// Starts one producer task per client, each with its own workload.
    pub(super) async fn start<C: Workload>(
        &self,
        clients: &[Client],
        mut workload: impl FnMut(u32) -> C,
    ) -> Result<Sources<C>, Failure> {
        let mut producers = Vec::new();
        for client in clients {
            let mut builder = client.producer().compression(self.compression);
            if let Some(linger) = self.linger {
                builder = builder.linger(linger);
            }
            let producer = builder.build().await?;
            producer.warm_up(&self.topic.name).await.map_err(failed)?;
            producers.push(producer);
        }
        let of = producers.len() as u32;
        let schedule = Schedule::new(Instant::now(), self.rate, of);
        let ticker = self.rate.map(|_| Ticker::start(schedule.begun)).transpose()?;
        let mut sources = JoinSet::new();
        for (number, producer) in (0..).zip(producers) {
            let source = Source {
                number,
                producer,
                plan: self.clone(),
                records: self.records.map_or(u64::MAX, |records| share(records, of, number)),
                schedule,
                ticker: ticker.clone(),
                workload: workload(number),
            };
            sources.spawn(source.run());
        }
        Ok(Sources { sources, schedule })
    }
}

/// The running producer tasks. Dropping this aborts them.
#[derive(Debug)]
pub(super) struct Sources<C> {
    sources: JoinSet<Result<C, Failure>>,
    /// The send schedule, which is the same for all clients.
    pub(super) schedule: Schedule,
}

impl<C: Workload> Sources<C> {
    /// Waits until every record is acked, and returns the workloads and the elapsed time.
    pub(super) async fn join(mut self) -> Result<(Vec<C>, Duration), Failure> {
        let mut all = Vec::new();
        while let Some(done) = self.sources.join_next().await {
            all.push(done.map_err(|err| Failure::new(format!("a producer panicked: {err}")))??);
        }
        Ok((all, self.schedule.begun.elapsed()))
    }
}

/// The state of one producer task.
struct Source<C> {
    number: u32,
    producer: Producer,
    plan: Plan,
    records: u64,
    schedule: Schedule,
    /// The ticker, present only if there is a rate limit.
    ticker: Option<Ticker>,
    workload: C,
}

/// What a producer task remembers about a sent record until its ack arrives.
struct Sent {
    number: u64,
    from: Instant,
    bytes: u64,
}

impl<C: Workload> Source<C> {
    async fn run(mut self) -> Result<C, Failure> {
        let (producer, mut unacked) = (self.producer.clone(), Unacked::default());
        let mut number = 0;
        while number < self.records && !self.plan.stop.load(Ordering::Relaxed) {
            let due = self.schedule.due(number);
            // Process acks while waiting for the next record's send time. An ack that is processed
            // late would inflate the measured latency.
            while let Some((due, ticker)) = due.zip(self.ticker.as_mut())
                && due > Instant::now()
            {
                tokio::select! {
                    biased;
                    Some(acked) = unacked.next() => self.note(acked)?,
                    () = ticker.until(due) => {}
                }
            }
            let (record, bytes) = self.record(number);
            let sent = Sent { number, from: due.unwrap_or_else(Instant::now), bytes };
            let mut enqueued = pin!(producer.enqueue(record));
            let delivery = loop {
                tokio::select! {
                    biased;
                    delivery = &mut enqueued => break delivery.map_err(failed)?,
                    Some(acked) = unacked.next() => self.note(acked)?,
                }
            };
            unacked.push(sent, delivery);
            number += 1;
        }
        while let Some(acked) = unacked.next().await {
            self.note(acked)?;
        }
        Ok(self.workload)
    }

    /// Builds record `number`, and returns it with the size of its value. Records go to the
    /// partitions round-robin. Each client starts at a different partition, because all clients
    /// send at the same instants and would otherwise hit the same partition together.
    fn record(&mut self, number: u64) -> (Record, u64) {
        let Topic { name, partitions } = &self.plan.topic;
        let partition = (number + u64::from(self.number)) % u64::from(*partitions);
        let value = self.workload.value(number);
        let bytes = value.len() as u64;
        let record = Record::to(name.clone()).value(value).partition(PartitionId(partition as u32));
        (record, bytes)
    }

    fn note(&mut self, acked: impl Iterator<Item = Outcome<Sent>>) -> Result<(), Failure> {
        for (sent, outcome) in acked {
            let at = outcome.map_err(failed)?;
            self.plan.counter.add(1, sent.bytes);
            self.workload.acked(sent.number, sent.from, &at);
        }
        Ok(())
    }
}

/// Wraps a produce error in a command failure, which aborts the benchmark.
pub(super) fn failed(err: ProduceError) -> Failure {
    Failure::new(format!("cannot produce a record: {}", with_sources(&err)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn records_are_scheduled_per_tick_at_the_rate() {
        let begun = Instant::now();
        let schedule = Schedule::new(begun, Some(4_000), 2);
        let due = |number| schedule.due(number).unwrap() - begun;
        assert_eq!([0, 1, 2, 3].map(|number| due(number).as_millis()), [0, 0, 1, 1]);
        assert_eq!(due(20_000), Duration::from_secs(10));
        let slow = Schedule::new(begun, Some(1), 1);
        assert_eq!(slow.due(3), Some(begun + Duration::from_secs(3)));
    }

    #[test]
    fn without_a_rate_nothing_is_due() {
        assert_eq!(Schedule::new(Instant::now(), None, 2).due(7), None);
    }
}
