//! `tidelog bench e2e`: measures end-to-end latency from producer to reader.
//!
//! The reader follows the whole topic over its own connections. Latency is measured from the time
//! at which each record was scheduled to be sent, so it includes any delay in sending (no
//! coordinated omission). Every record must arrive exactly once.

use std::pin::pin;
use std::process::ExitCode;
use std::time::Duration;

use bytes::Bytes;
use clap::Args;
use rand::RngCore;
use tidelog_client::admin::OffsetAt;
use tidelog_client::{Client, Offset, PartitionId, Position, ReadRecord, Reader};
use tokio::time::Instant;

use super::latency::Latencies;
use super::measured::{Measured, Rate};
use super::options::{LoadArgs, share};
use super::payload::{Payloads, Stamp};
use super::progress::with_progress;
use super::source::{Plan, Schedule, Workload};
use super::topic::{Topic, with_topic};
use super::verify::next_batch;
use crate::connection::connect;
use crate::terminal::{Failure, Globals, parse_duration};

/// Arguments of `tidelog bench e2e`.
#[derive(Args, Debug)]
pub(crate) struct EndToEndArgs {
    #[command(flatten)]
    load: LoadArgs,
    /// Total number of records to produce
    #[arg(long, default_value_t = 30_000, value_parser = clap::value_parser!(u64).range(1..=100_000_000))]
    records: u64,
    /// Target rate in records per second, across all clients
    #[arg(long, default_value_t = 1_000, value_parser = clap::value_parser!(u64).range(1..))]
    rate: u64,
    /// How long a producer waits for more records before sending a batch [default: 5ms]
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    linger: Option<Duration>,
}

/// Runs the benchmark, and deletes the topic if it created one.
pub(crate) async fn run(globals: &Globals, args: EndToEndArgs) -> Result<ExitCode, Failure> {
    if args.load.size < Stamp::BYTES {
        let least = Stamp::BYTES;
        return Err(Failure::usage(format!(
            "--size {} is too small: each value needs at least {least} bytes for its record id",
            args.load.size
        )));
    }
    let client = connect(globals).await?;
    let measured = with_topic(&client, &args.load, async |topic| {
        measure(globals, &client, topic, &args).await
    })
    .await?;
    globals.output().item("bench", &measured, |_| measured.page())?;
    Ok(ExitCode::SUCCESS)
}

async fn measure(
    globals: &Globals,
    client: &Client,
    topic: &Topic,
    args: &EndToEndArgs,
) -> Result<Measured, Failure> {
    let clients = args.load.connect(globals).await?;
    let starts = topic.offsets(client, OffsetAt::Latest).await?;
    let mut reader = follow(client, topic, &starts).await?;
    let (run, payloads) = (rand::rng().next_u64(), Payloads::random(args.load.size));
    let plan = Plan {
        records: Some(args.records),
        rate: Some(args.rate),
        linger: args.linger,
        ..Plan::new(topic)
    };
    let sources =
        plan.start(&clients, |client| Stamped { run, client, payloads: payloads.clone() });
    let sources = sources.await?;
    let mut received = Received::new(run, args, sources.schedule);
    let sent = async {
        let (_, took) = sources.join().await?;
        Ok::<_, Failure>((topic.offsets(client, OffsetAt::Latest).await?, took))
    };
    let mut sent = pin!(with_progress("sending", args.records, &plan.counter, sent));
    let (ends, took) = loop {
        tokio::select! {
            biased;
            batch = next_batch(&mut reader) => received.note(batch?.as_deref())?,
            sent = &mut sent => break sent?,
        }
    };
    // Read to the end of the log even if all records have arrived, to detect duplicates.
    while !has_reached(&reader, &starts, &ends) {
        received.note(next_batch(&mut reader).await?.as_deref())?;
    }
    received.all()?;
    Ok(Measured::new(topic, &args.load, Rate::new(&plan.counter, took), &received.latencies))
}

/// Creates a reader that tails all partitions from the given offsets.
async fn follow(client: &Client, topic: &Topic, starts: &[Offset]) -> Result<Reader, Failure> {
    let starts = (0..).map(PartitionId).zip(starts);
    let reader = starts.fold(client.reader(), |reader, (partition, start)| {
        reader.partition(topic.name.clone(), partition, Position::Offset(*start))
    });
    Ok(reader.build().await?)
}

/// Whether the reader has reached the offset in `ends` in every partition. `starts` holds the
/// offsets at which it began. Both slices are indexed by partition number.
fn has_reached(reader: &Reader, starts: &[Offset], ends: &[Offset]) -> bool {
    let next = reader.positions().into_iter().map(|position| position.next);
    let next = next.zip(starts).map(|(next, start)| next.unwrap_or(*start));
    next.zip(ends).all(|(next, end)| next >= *end)
}

/// Generates one client's record values. Each value starts with a record id, so that the reader can
/// tell which record it received.
struct Stamped {
    run: u64,
    client: u32,
    payloads: Payloads,
}

impl Workload for Stamped {
    fn value(&mut self, number: u64) -> Bytes {
        let Self { run, client, ref payloads } = *self;
        Stamp { run, client, number }.on(payloads)
    }
}

/// Tracks which records of each client have been received.
struct Received {
    run: u64,
    schedule: Schedule,
    seen: Vec<Vec<bool>>,
    latencies: Latencies,
}

impl Received {
    fn new(run: u64, args: &EndToEndArgs, schedule: Schedule) -> Self {
        let of = args.load.clients;
        let seen = (0..of).map(|number| vec![false; share(args.records, of, number) as usize]);
        Self { run, schedule, seen: seen.collect(), latencies: Latencies::new() }
    }

    fn note(&mut self, batch: Option<&[ReadRecord]>) -> Result<(), Failure> {
        let now = Instant::now();
        for record in batch.unwrap_or_default() {
            let stamp = record.value.as_deref().and_then(Stamp::read);
            if let Some(stamp) = stamp.filter(|stamp| stamp.run == self.run) {
                self.receive(stamp, now)?;
            }
        }
        Ok(())
    }

    fn receive(&mut self, stamp: Stamp, now: Instant) -> Result<(), Failure> {
        let Stamp { client, number, .. } = stamp;
        let seen =
            self.seen.get_mut(client as usize).and_then(|seen| seen.get_mut(number as usize));
        match seen {
            None => Err(Failure::new(format!("record {number} of client {client} was never sent"))),
            Some(true) => {
                Err(Failure::new(format!("record {number} of client {client} was received twice")))
            }
            Some(seen) => {
                *seen = true;
                let due = self.schedule.due(number).expect("records have a rate");
                self.latencies.record(now.saturating_duration_since(due));
                Ok(())
            }
        }
    }

    /// Fails if any record has not been received.
    fn all(&self) -> Result<(), Failure> {
        let missing = self.seen.iter().flatten().filter(|seen| !**seen).count();
        match missing {
            0 => Ok(()),
            missing => Err(Failure::new(format!("{missing} acked records were not received"))),
        }
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        args: EndToEndArgs,
    }

    fn received() -> Received {
        let args = Line::parse_from(["e2e", "--records", "3"]).args;
        Received::new(7, &args, Schedule::new(Instant::now(), Some(1_000), 2))
    }

    #[test]
    fn each_record_comes_once_or_it_is_an_error() {
        let mut received = received();
        let mut receive =
            |client, number| received.receive(Stamp { run: 7, client, number }, Instant::now());
        receive(0, 0).unwrap();
        receive(1, 0).unwrap();
        assert_eq!(
            receive(1, 0).unwrap_err().to_string(),
            "record 0 of client 1 was received twice"
        );
        assert!(receive(1, 1).is_err() && receive(2, 0).is_err());
        assert_eq!(received.all().unwrap_err().to_string(), "1 acked records were not received");
        received.receive(Stamp { run: 7, client: 0, number: 1 }, Instant::now()).unwrap();
        received.all().unwrap();
    }
}
