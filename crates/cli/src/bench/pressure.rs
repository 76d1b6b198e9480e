//! `tidelog bench pressure`: what others do to the latency of a load that asks for little.
//!
//! A cluster of its own. A quiet load writes at a rate to partitions that are told nothing of the others: alone,
//! then beside each kind of pressure in turn, over and over, so that what changes in the course of the
//! measurement hits all. Brokers, loads and readers share one machine: where that is busy, so is everybody.

mod bystander;
mod press;

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use clap::Args;
use serde::Serialize;
use tidelog_client::admin::NewTopic;
use tidelog_client::{Client, TopicName};

use self::press::Pressure;
use super::latency::{Latencies, Percentiles};
use super::nodes;
use super::payload::Payloads;
use super::produce::Acks;
use super::quantity::{self, Unit};
use super::source::Plan;
use super::topic::{self, Topic};
use crate::Failure;
use crate::args::Globals;
use crate::local::LocalCluster;
use crate::output::{Column, Page};
use crate::progress::Teller;

/// Arguments of `tidelog bench pressure`.
#[derive(Args, Debug)]
pub(crate) struct PressureArgs {
    /// How often each kind of pressure has its turn
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..=1_000))]
    rounds: u32,
    /// Seconds of each turn
    #[arg(long, default_value_t = 5, value_name = "SECONDS", value_parser = quantity::parser(Unit::Seconds, 1..=3_600_u64))]
    seconds: u64,
    /// Partitions that the quiet load writes to
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..=1_000))]
    partitions: u32,
    /// Records per second of the quiet load
    #[arg(long, default_value_t = 500, value_parser = clap::value_parser!(u64).range(1..))]
    rate: u64,
    /// Megabytes that the readers have to read
    #[arg(long, default_value_t = 512, value_name = "MB", value_parser = quantity::parser(Unit::Megabytes, 1..=u64::MAX / 1_000_000))]
    stored: u64,
    /// The brokers' `storage.read_rate_max`; 0: none
    #[arg(long, default_value_t = 0, value_name = "MIB", value_parser = quantity::parser(Unit::Mebibytes, 0..=10_240_u32))]
    read_rate_max: u32,
    /// The brokers' `limits.partition_rate_max`; 0: none
    #[arg(long, default_value_t = 0, value_name = "MIB", value_parser = quantity::parser(Unit::Mebibytes, 0..=10_240_u32))]
    partition_rate_max: u32,
    /// Turn the brokers' `storage.read_percent` and `limits.bulk_write_bytes` off, to see what they gain
    #[arg(long)]
    no_giving_way: bool,
    /// Brokers of the cluster that is started for it
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(3..=9))]
    nodes: u32,
    /// Directory for data and logs, kept at the end; without it a temporary one, which is kept only when
    /// something fails
    #[arg(long)]
    dir: Option<PathBuf>,
}

impl PressureArgs {
    /// What the brokers are told.
    fn settings(&self) -> toml::Table {
        let (read, partition) = (self.read_rate_max, self.partition_rate_max);
        let mut text = format!(
            "storage.read_rate_max = '{read}MiB'\nlimits.partition_rate_max = '{partition}MiB'"
        );
        if self.no_giving_way {
            text.push_str("\nstorage.read_percent = 100\nlimits.bulk_write_bytes = '0B'");
        }
        text.parse().expect("it is TOML")
    }
}

/// Bytes of each value.
const VALUE_BYTES: u32 = 1_024;

/// Of each partition.
const REPLICAS: u32 = 3;

/// What was measured.
#[derive(Debug, Serialize)]
struct Report {
    nodes: u32,
    partitions: u32,
    rate: u64,
    rounds: u32,
    seconds: u64,
    read_rate_max_mib: u32,
    partition_rate_max_mib: u32,
    gives_way: bool,
    /// The first is the quiet load alone.
    beside: Vec<Beside>,
}

/// The latency of the quiet load's acks beside one kind of pressure, over all rounds.
#[derive(Debug, Serialize)]
struct Beside {
    pressure: &'static str,
    /// What it has read or written meanwhile: values alone, 10^6 bytes.
    pressure_mb_per_s: f64,
    #[serde(flatten)]
    latency: Percentiles,
    /// The median of the rounds' own p99: one stall of the machine decides `p99_ms`, and not this.
    round_p99_ms: f64,
    /// `round_p99_ms` divided by that of the quiet load alone.
    p99_ratio: f64,
}

/// The latencies of each round beside one kind of pressure; at least one.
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

/// Measures with a cluster of its own.
pub(crate) async fn run(globals: &Globals, args: PressureArgs) -> Result<ExitCode, Failure> {
    if !cfg!(target_os = "linux") {
        return Err(Failure::new(
            "bench pressure needs Linux, to drop files from the page cache and set thread priorities",
        ));
    }
    nodes::in_place(args.dir.as_deref(), "tidelog-pressure-", async |dir| {
        let report = measure(globals, &args, dir).await?;
        globals.output().item("bench", &report, |_| report.page())?;
        Ok(ExitCode::SUCCESS)
    })
    .await
}

async fn measure(globals: &Globals, args: &PressureArgs, dir: &Path) -> Result<Report, Failure> {
    let teller = Teller::new();
    teller.say(&format!("starting {} brokers in {}", args.nodes, dir.display()));
    let cluster = nodes::start_with(dir, args.nodes, args.settings()).await?;
    let client = nodes::connect(globals, &cluster).await?;
    let quiet = create(&client, "quiet", args.partitions).await?;
    let pressures = Pressure::all(globals, args, dir, &cluster, &client).await?;
    let load = Quiet { globals, cluster: &cluster, topic: quiet, args };
    load.run().await?;

    let mut all = vec![Rounds::default(); pressures.len() + 1];
    for round in 1..=args.rounds {
        teller.say(&format!("round {round} of {}", args.rounds));
        all[0].0.push(load.run().await?);
        for (pressure, rounds) in pressures.iter().zip(&mut all[1..]) {
            rounds.0.push(pressure.beside(load.run()).await?);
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
        gives_way: !args.no_giving_way,
        beside: beside.collect(),
    })
}

async fn create(client: &Client, name: &str, partitions: u32) -> Result<Topic, Failure> {
    let name = TopicName::new(name).expect("it is a topic name");
    let new = NewTopic::new(name.clone()).partitions(partitions).replication_factor(REPLICAS);
    let partitions = topic::create(client, new).await?;
    Ok(Topic { name, partitions })
}

/// The load whose latency counts.
struct Quiet<'a> {
    globals: &'a Globals,
    cluster: &'a LocalCluster,
    topic: Topic,
    args: &'a PressureArgs,
}

impl Quiet<'_> {
    async fn run(&self) -> Result<Latencies, Failure> {
        let client = nodes::connect(self.globals, self.cluster).await?;
        let plan = Plan {
            records: Some(self.args.rate * self.args.seconds),
            rate: Some(self.args.rate),
            linger: Some(Duration::ZERO),
            ..Plan::new(&self.topic)
        };
        let payloads = Payloads::random(VALUE_BYTES);
        let sources = plan.start(&[client], |_, _| Acks::new(payloads.clone())).await?;
        let (acks, _) = sources.join().await?;
        let mut latencies = Latencies::new();
        acks.iter().for_each(|acks| latencies.add(acks.latencies()));
        Ok(latencies)
    }
}

const COLUMNS: &[Column] = &[
    Column::text("BESIDE"),
    Column::number("ITS MB/S"),
    Column::number("P50 MS"),
    Column::number("P99 MS"),
    Column::number("P99.9 MS"),
    Column::number("MAX MS"),
    Column::number("P99 OF A ROUND"),
    Column::number("RATIO"),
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
