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
use rand::Rng;
use tidelog_client::admin::OffsetAt;
use tidelog_client::{Client, Offset};
use tidelog_terminal::connection::connect;
use tidelog_terminal::{Failure, Globals, parse_duration};
use tokio::time::Instant;

use super::latency::Latencies;
use super::measured::{Measured, Rate};
use super::options::{LoadArgs, share};
use super::payload::{Payloads, Stamp};
use super::progress::with_progress;
use super::source::{Plan, Schedule, Workload};
use super::subscriber::{Commits, Records, Subscriber, delete_group};
use super::topic::{Topic, with_topic};

/// Arguments of `tidelog bench e2e`.
#[derive(Args, Debug)]
pub struct EndToEndArgs {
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
    /// Receive the records as the only member of a temporary consumer group
    #[arg(long)]
    group: bool,
    /// Commit each record's offset before receiving the next record
    #[arg(long, requires = "group")]
    commit_each: bool,
}

/// Runs the benchmark, and deletes the topic and the group if it created them.
pub(crate) async fn run(globals: &Globals, args: EndToEndArgs) -> Result<ExitCode, Failure> {
    if args.load.size < Stamp::BYTES {
        let least = Stamp::BYTES;
        return Err(Failure::usage(format!(
            "--size {} is too small: each value needs at least {least} bytes for its record id",
            args.load.size
        )));
    }
    let client = connect(globals).await?;
    let group = args.group.then(|| format!("bench-{:016x}", rand::rng().next_u64()));
    let measured = with_topic(&client, &args.load, async |topic| {
        measure(globals, &client, topic, group.as_deref(), &args).await
    })
    .await;
    let deleted = match &group {
        Some(group) => delete_group(&client, group).await,
        None => Ok(()),
    };
    let measured = measured?;
    deleted?;
    globals.output().item("bench", &measured, |_| measured.page())?;
    Ok(ExitCode::SUCCESS)
}

async fn measure(
    globals: &Globals,
    client: &Client,
    topic: &Topic,
    group: Option<&str>,
    args: &EndToEndArgs,
) -> Result<Measured, Failure> {
    let clients = args.load.connect(globals).await?;
    let starts = topic.offsets(client, OffsetAt::Latest).await?;
    let commits = if args.commit_each { Commits::EachRecord } else { Commits::Auto };
    let mut subscriber = match group {
        Some(group) => Subscriber::join(client, group, topic, &starts, commits).await?,
        None => Subscriber::read(client, topic, &starts).await?,
    };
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
    let mut received = Received::new(run, args, sources.schedule, starts);
    let begun = Instant::now();
    let sent = async {
        let (_, took) = sources.join().await?;
        Ok::<_, Failure>((topic.offsets(client, OffsetAt::Latest).await?, took))
    };
    let mut sent = pin!(with_progress("sending", args.records, &plan.counter, sent));
    let (ends, sending) = loop {
        tokio::select! {
            biased;
            sent = &mut sent => break sent?,
            records = subscriber.next() => received.process(&records?, &subscriber).await?,
        }
    };
    // Read to the end of the log even if all records have arrived, to detect duplicates.
    while !received.has_reached(&ends) {
        let records = subscriber.next().await?;
        received.process(&records, &subscriber).await?;
    }
    // A consumer that commits each record may be much slower than the producers.
    let took = if args.commit_each { begun.elapsed() } else { sending };
    subscriber.close().await?;
    received.all()?;
    Ok(Measured::new(topic, &args.load, Rate::new(&plan.counter, took), &received.latencies))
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
    /// The next offset to receive, by partition number.
    next: Vec<Offset>,
    latencies: Latencies,
}

impl Received {
    fn new(run: u64, args: &EndToEndArgs, schedule: Schedule, next: Vec<Offset>) -> Self {
        let of = args.load.clients;
        let seen = (0..of).map(|number| vec![false; share(args.records, of, number) as usize]);
        Self { run, schedule, seen: seen.collect(), next, latencies: Latencies::new() }
    }

    async fn process(&mut self, records: &Records, from: &Subscriber) -> Result<(), Failure> {
        let now = Instant::now();
        for record in records.iter() {
            if let Some(next) = self.next.get_mut(record.partition.0 as usize) {
                *next = Offset(record.offset.0 + 1);
            }
            let stamp = record.value.as_deref().and_then(Stamp::read);
            if let Some(stamp) = stamp.filter(|stamp| stamp.run == self.run) {
                self.receive(stamp, now)?;
            }
        }
        from.finish(records).await
    }

    /// Whether each partition was read up to its offset in `ends`.
    fn has_reached(&self, ends: &[Offset]) -> bool {
        self.next.iter().zip(ends).all(|(next, end)| next >= end)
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
        Received::new(7, &args, Schedule::new(Instant::now(), Some(1_000), 2), Vec::new())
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
