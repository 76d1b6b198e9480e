//! `tidelog bench pressure`: measures how competing workloads affect a light produce load.
//!
//! The benchmark starts a local cluster and measures the ack latency of a light, fixed-rate produce
//! load on its own topic. Each round runs that load alone, and then alongside each competing
//! workload in turn. Because every round runs all workloads, a drift in the machine's performance
//! affects them all alike. The brokers and clients share one machine, so they also compete for its
//! CPU.

mod bystander;
mod competitor;

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use clap::Args;
use serde::Serialize;
use tidelog_terminal::{Column, Failure, Globals, Page};

use self::competitor::Pressure;
use super::latency::{Latencies, Percentiles};
use super::nodes;
use super::payload::Payloads;
use super::produce::Acks;
use super::quantity::{self, Unit};
use super::source::Plan;
use super::topic::Topic;
use crate::local::LocalCluster;

/// Arguments of `tidelog bench pressure`.
#[derive(Args, Debug)]
pub struct PressureArgs {
    /// Number of times to run each competing workload
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..=1_000))]
    rounds: u32,
    /// Seconds for which each competing workload runs in each round
    #[arg(long, default_value_t = 5, value_name = "SECONDS", value_parser = quantity::parser(Unit::Seconds, 1..=3_600_u64))]
    seconds: u64,
    /// Number of partitions for the light produce load whose latency is measured
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..=1_000))]
    partitions: u32,
    /// Records per second of the light produce load whose latency is measured
    #[arg(long, default_value_t = 500, value_parser = clap::value_parser!(u64).range(1..))]
    rate: u64,
    /// Megabytes of data to store for the competing consumers to read
    #[arg(long, default_value_t = 512, value_name = "MB", value_parser = quantity::parser(Unit::Megabytes, 1..=u64::MAX / 1_000_000))]
    stored: u64,
    /// Limit on each broker's uncached reads in MiB/s (`storage.read_rate_max`), or 0 for no limit
    #[arg(long, default_value_t = 0, value_name = "MIB", value_parser = quantity::parser(Unit::Mebibytes, 0..=10_240_u32))]
    read_rate_max: u32,
    /// Limit on each partition's produce rate in MiB/s (`limits.partition_rate_max`), or 0 for no
    /// limit
    #[arg(long, default_value_t = 0, value_name = "MIB", value_parser = quantity::parser(Unit::Mebibytes, 0..=10_240_u32))]
    partition_rate_max: u32,
    /// Turn off the brokers' throttling of disk reads and bulk writes (`storage.read_percent` and
    /// `limits.bulk_write_bytes`), to measure how much it protects the latency of small writes
    #[arg(long)]
    no_throttling: bool,
    /// Number of brokers to start
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(3..=9))]
    nodes: u32,
    /// Directory for the brokers' data and log files; it is not deleted afterwards [default: a
    /// temporary directory, deleted unless the benchmark fails]
    #[arg(long)]
    dir: Option<PathBuf>,
}

impl PressureArgs {
    /// Returns the broker configuration for these options.
    fn settings(&self) -> toml::Table {
        let (read, partition) = (self.read_rate_max, self.partition_rate_max);
        let mut text = format!(
            "storage.read_rate_max = '{read}MiB'\nlimits.partition_rate_max = '{partition}MiB'"
        );
        if self.no_throttling {
            text.push_str("\nstorage.read_percent = 100\nlimits.bulk_write_bytes = '0B'");
        }
        text.parse().expect("it is TOML")
    }
}

/// Bytes of each value.
const VALUE_BYTES: u32 = 1_024;

/// The benchmark's results.
#[derive(Debug, Serialize)]
struct Report {
    nodes: u32,
    partitions: u32,
    rate: u64,
    rounds: u32,
    seconds: u64,
    read_rate_max_mib: u32,
    partition_rate_max_mib: u32,
    /// Whether the brokers throttled disk reads and bulk writes in favor of small writes. False
    /// with `--no-throttling`.
    gives_way: bool,
    /// One entry per competing workload. The first is the baseline without competition.
    beside: Vec<Beside>,
}

/// The ack latency of the measured produce load while one competing workload runs, over all rounds.
#[derive(Debug, Serialize)]
struct Beside {
    pressure: &'static str,
    /// The competing workload's throughput, in 10^6 bytes of values per second.
    pressure_mb_per_s: f64,
    #[serde(flatten)]
    latency: Percentiles,
    /// The median of the p99 latencies of the individual rounds. Unlike the overall `p99_ms`, it is
    /// not skewed by a stall in one round.
    round_p99_ms: f64,
    /// `round_p99_ms` divided by the same figure without a competing workload.
    p99_ratio: f64,
}

/// The produce latencies measured while one competing workload ran, with one histogram per round.
/// Holds at least one round.
#[derive(Clone, Default)]
struct Rounds(Vec<Latencies>);

impl Rounds {
    fn together(&self) -> Percentiles {
        let mut all = Latencies::new();
        self.0.iter().for_each(|round| all.add(round));
        all.percentiles()
    }

    fn median_p99_ms(&self) -> f64 {
        let mut p99s: Vec<_> = self.0.iter().map(|round| round.percentiles().p99_ms).collect();
        p99s.sort_by(f64::total_cmp);
        p99s[(p99s.len() - 1) / 2].midpoint(p99s[p99s.len() / 2])
    }
}

/// Runs the benchmark on a new local cluster.
pub(crate) async fn run(globals: &Globals, args: PressureArgs) -> Result<ExitCode, Failure> {
    if !cfg!(target_os = "linux") {
        return Err(Failure::new(
            "bench pressure needs Linux, to drop files from the page cache and set thread priorities",
        ));
    }
    nodes::in_work_dir(args.dir.as_deref(), "tidelog-pressure-", async |dir| {
        let report = measure(globals, &args, dir).await?;
        globals.output().item("bench", &report, |_| report.page())?;
        Ok(ExitCode::SUCCESS)
    })
    .await
}

async fn measure(globals: &Globals, args: &PressureArgs, dir: &Path) -> Result<Report, Failure> {
    eprintln!("starting {} brokers in {}", args.nodes, dir.display());
    let cluster = nodes::start(dir, args.nodes, args.settings()).await?;
    let client = nodes::connect(globals, &cluster).await?;
    let quiet = Topic::create(&client, "quiet", args.partitions).await?;
    let pressures = Pressure::all(globals, args, dir, &cluster, &client).await?;
    let load = || run_foreground(globals, args, &cluster, &quiet);
    load().await?;

    let mut all = vec![Rounds::default(); pressures.len() + 1];
    for round in 1..=args.rounds {
        eprintln!("round {round} of {}", args.rounds);
        all[0].0.push(load().await?);
        for (pressure, rounds) in pressures.iter().zip(&mut all[1..]) {
            rounds.0.push(pressure.beside(load()).await?);
        }
    }
    let seconds = (u64::from(args.rounds) * args.seconds) as f64;
    let pressed = pressures.iter().map(|one| (one.name(), one.counter.bytes() as f64 / 1e6));
    let kinds = std::iter::once(("nothing", 0.0)).chain(pressed);
    let alone = all[0].median_p99_ms();
    let beside = kinds.zip(&all).map(|((pressure, megabytes), rounds)| {
        let (latency, round_p99_ms) = (rounds.together(), rounds.median_p99_ms());
        let (pressure_mb_per_s, p99_ratio) = (megabytes / seconds, round_p99_ms / alone);
        Beside { pressure, pressure_mb_per_s, latency, round_p99_ms, p99_ratio }
    });
    Ok(Report {
        nodes: args.nodes,
        partitions: args.partitions,
        rate: args.rate,
        rounds: args.rounds,
        seconds: args.seconds,
        read_rate_max_mib: args.read_rate_max,
        partition_rate_max_mib: args.partition_rate_max,
        gives_way: !args.no_throttling,
        beside: beside.collect(),
    })
}

/// Runs one round of the light produce load that the benchmark measures, and returns its ack
/// latencies.
async fn run_foreground(
    globals: &Globals,
    args: &PressureArgs,
    cluster: &LocalCluster,
    topic: &Topic,
) -> Result<Latencies, Failure> {
    let client = nodes::connect(globals, cluster).await?;
    let plan = Plan {
        records: Some(args.rate * args.seconds),
        rate: Some(args.rate),
        linger: Some(Duration::ZERO),
        ..Plan::new(topic)
    };
    let payloads = Payloads::random(VALUE_BYTES);
    let sources = plan.start(&[client], |_| Acks::new(payloads.clone())).await?;
    let (acks, _) = sources.join().await?;
    let mut latencies = Latencies::new();
    acks.iter().for_each(|acks| latencies.add(&acks.latencies));
    Ok(latencies)
}

const COLUMNS: &[Column] = &[
    Column::text("COMPETING LOAD"),
    Column::number("COMPETING MB/S"),
    Column::number("P50 MS"),
    Column::number("P99 MS"),
    Column::number("P99.9 MS"),
    Column::number("MAX MS"),
    Column::number("MEDIAN PER-ROUND P99 (MS)"),
    Column::number("P99 RATIO (WITH/WITHOUT COMPETING LOAD)"),
];

impl Report {
    fn page(&self) -> Page {
        let rows = self.beside.iter().map(|beside| {
            let Percentiles { p50_ms, p99_ms, p999_ms, max_ms } = beside.latency;
            let figures = [
                beside.pressure_mb_per_s,
                p50_ms,
                p99_ms,
                p999_ms,
                max_ms,
                beside.round_p99_ms,
                beside.p99_ratio,
            ];
            let figures = figures.iter().map(|figure| format!("{figure:.2}"));
            std::iter::once(beside.pressure.to_owned()).chain(figures).collect()
        });
        Page::new().table(COLUMNS, rows)
    }
}
