//! `tidelog bench produce`: measures produce throughput and ack latency.
//!
//! Without `--rate`, it measures maximum throughput, and latency is mostly time spent in the
//! clients' buffers. With `--rate`, latency is measured from each record's scheduled send time.

use std::process::ExitCode;
use std::time::Duration;

use bytes::Bytes;
use clap::Args;
use tidelog_client::admin::OffsetAt;
use tidelog_client::{Client, RecordMetadata};
use tidelog_terminal::connection::connect;
use tidelog_terminal::{Codec, Failure, Globals, parse_duration};
use tokio::time::Instant;

use super::latency::Latencies;
use super::measured::{Measured, Rate};
use super::options::LoadArgs;
use super::payload::Payloads;
use super::progress::with_progress;
use super::source::{Plan, Workload};
use super::topic::{Topic, with_topic};
use super::verify::{Sums, verify};

/// Arguments of `tidelog bench produce`.
#[derive(Args, Debug)]
pub struct ProduceArgs {
    #[command(flatten)]
    load: LoadArgs,
    /// Total number of records to produce
    #[arg(long, default_value_t = 1_000_000, value_parser = clap::value_parser!(u64).range(1..))]
    records: u64,
    /// Target rate in records per second, across all clients [default: unlimited]
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..))]
    rate: Option<u64>,
    /// How long a producer waits for more records before sending a batch [default: 5ms]
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    linger: Option<Duration>,
    /// Compression codec. With a codec, values are compressible text instead of random bytes
    #[arg(short = 'z', long, value_name = "CODEC", default_value = "none")]
    compression: Codec,
    /// Read the records back and compare each partition's count and checksum. No other client may
    /// write to the topic during the run
    #[arg(long)]
    verify: bool,
}

/// Runs the benchmark, and deletes the topic if it created one.
pub(crate) async fn run(globals: &Globals, args: ProduceArgs) -> Result<ExitCode, Failure> {
    let client = connect(globals).await?;
    let (measured, difference) = with_topic(&client, &args.load, async |topic| {
        measure(globals, &client, topic, &args).await
    })
    .await?;
    globals.output().item("bench", &measured, |_| measured.page())?;
    match difference {
        None => Ok(ExitCode::SUCCESS),
        Some(difference) => Err(Failure::new(format!("{}: {difference}", measured.topic))),
    }
}

async fn measure(
    globals: &Globals,
    client: &Client,
    topic: &Topic,
    args: &ProduceArgs,
) -> Result<(Measured, Option<String>), Failure> {
    let start = match args.verify {
        true => Some(topic.offsets(client, OffsetAt::Latest).await?),
        false => None,
    };
    let clients = args.load.connect(globals).await?;
    let payloads = match args.compression {
        Codec::None => Payloads::random(args.load.size),
        _ => Payloads::text(args.load.size),
    };
    let plan = Plan {
        records: Some(args.records),
        rate: args.rate,
        linger: args.linger,
        compression: args.compression.into(),
        ..Plan::new(topic)
    };
    let sources = plan.start(&clients, |_| Acks {
        sums: args.verify.then(|| Sums::new(topic.partitions)),
        ..Acks::new(payloads.clone())
    });
    let sources = sources.await?;
    let sources = with_progress("producing", args.records, &plan.counter, sources.join());
    let (acks, took) = sources.await?;
    let rate = Rate::new(&plan.counter, took);
    let mut latencies = Latencies::new();
    acks.iter().for_each(|acks| latencies.add(&acks.latencies));
    let difference = match start {
        Some(start) => verify(client, topic, start, &written(topic, &acks)).await?,
        None => None,
    };
    let verified = args.verify.then_some(difference.is_none());
    Ok((Measured { verified, ..Measured::new(topic, &args.load, rate, &latencies) }, difference))
}

fn written(topic: &Topic, acks: &[Acks]) -> Sums {
    let mut all = Sums::new(topic.partitions);
    acks.iter().filter_map(|acks| acks.sums.as_ref()).for_each(|sums| all.add(sums));
    all
}

/// A client's workload, which records the latency of each ack.
pub(super) struct Acks {
    payloads: Payloads,
    pub(super) latencies: Latencies,
    /// The checksums of the acked records, or `None` without `--verify`.
    sums: Option<Sums>,
}

impl Acks {
    /// Creates a workload that computes no checksums.
    pub(super) fn new(payloads: Payloads) -> Self {
        Self { payloads, latencies: Latencies::new(), sums: None }
    }
}

impl Workload for Acks {
    fn value(&mut self, number: u64) -> Bytes {
        self.payloads.of(number)
    }

    fn acked(&mut self, number: u64, from: Instant, at: &RecordMetadata) {
        self.latencies.record(from.elapsed());
        if let Some(sums) = &mut self.sums {
            sums.note(at.partition, at.offset, &self.payloads.of(number));
        }
    }
}
