//! `tidelog bench partitions`: measures the cost of many idle partitions.
//!
//! The benchmark starts a local cluster and measures, in order:
//!
//! - the time to create the topic;
//! - each broker's CPU and memory usage while idle;
//! - the disk space and open files per replica;
//! - the latency of the first write to an idle partition, which has stopped its Raft heartbeats;
//! - the recovery time when a broker is killed and restarted.

mod scenario;
mod usage;

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::Args;
use serde::Serialize;
use tidelog_terminal::{Column, Failure, Globals, Page};

use super::latency::Percentiles;
use super::nodes;
use super::quantity::{self, Unit};

/// Arguments of `tidelog bench partitions`.
#[derive(Args, Debug)]
pub struct PartitionsArgs {
    /// Number of partitions, each with three replicas
    #[arg(long, default_value_t = 1_000, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    count: u32,
    /// Seconds to wait after creating the partitions, before measuring the idle brokers' resource
    /// usage
    #[arg(long, default_value_t = 120, value_name = "SECONDS", value_parser = quantity::parser(Unit::Seconds, 0..=u32::MAX))]
    settle: u32,
    /// Seconds over which to measure the idle brokers' CPU usage
    #[arg(long, default_value_t = 60, value_name = "SECONDS", value_parser = quantity::parser(Unit::Seconds, 1..=u32::MAX))]
    idle: u32,
    /// Number of brokers to start
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(3..=9))]
    nodes: u32,
    /// Directory for the brokers' data and log files; it is not deleted afterwards [default: a
    /// temporary directory, deleted unless the benchmark fails]
    #[arg(long)]
    dir: Option<PathBuf>,
}

/// The benchmark's results.
#[derive(Debug, Serialize)]
struct Report {
    nodes: u32,
    partitions: u32,
    replicas_per_partition: u32,
    settle_s: u32,
    idle_s: u32,
    /// The startup time of a single broker with no topics.
    empty_ready_ms: f64,
    /// The resident memory of a single broker with no topics, in MiB.
    empty_rss_mib: f64,
    /// The time from the create request until the topic exists.
    create_ms: f64,
    /// The time from the create request until every partition has a serving leader.
    ready_ms: f64,
    /// Each broker's resource usage while idle.
    brokers: Vec<Idle>,
    /// The disk space that the topic uses per replica.
    disk_bytes_per_replica: f64,
    /// The files and sockets that the topic keeps open per replica.
    open_files_per_replica: f64,
    /// The number of idle partitions that each received one record, to measure the latency of a
    /// first write.
    first_writes: u32,
    /// The latency of the first write to an idle partition.
    #[serde(flatten)]
    first_write: Percentiles,
    killed_broker: u32,
    /// The number of partitions that the killed broker led.
    leaders_lost: u32,
    /// The time from SIGKILL until every partition that the killed broker led has a new leader that
    /// serves requests.
    leaders_again_ms: f64,
    /// The time from the broker's restart until it is ready and all its replicas are in sync.
    in_sync_ms: f64,
}

/// A broker's resource usage while idle.
#[derive(Debug, Serialize)]
struct Idle {
    broker: u32,
    /// CPU usage as a percentage of one core.
    cpu_percent: f64,
    /// Resident memory in MiB.
    rss_mib: f64,
    open_files: u64,
    disk_bytes: u64,
}

/// Runs the benchmark on a new local cluster.
pub(crate) async fn run(globals: &Globals, args: PartitionsArgs) -> Result<ExitCode, Failure> {
    if !Path::new("/proc/self/stat").exists() {
        return Err(Failure::new(
            "bench partitions needs /proc to measure resource usage, but this system does not \
             have it",
        ));
    }
    nodes::in_work_dir(args.dir.as_deref(), "tidelog-partitions-", async |dir| {
        let report = scenario::measure(globals, &args, dir).await?;
        globals.output().item("bench", &report, |_| report.page())?;
        Ok(ExitCode::SUCCESS)
    })
    .await
}

const COLUMNS: &[Column] = &[
    Column::number("BROKER"),
    Column::number("CPU %"),
    Column::number("RSS MIB"),
    Column::number("OPEN FILES"),
    Column::number("DISK BYTES"),
];

impl Report {
    fn page(&self) -> Page {
        let rows = self.brokers.iter().map(Idle::cells);
        let ms = |ms: f64| format!("{ms:.0}");
        Page::new()
            .properties([
                ("startup of an empty broker, ms", ms(self.empty_ready_ms)),
                ("memory of an empty broker, MiB", format!("{:.1}", self.empty_rss_mib)),
                ("partitions", self.partitions.to_string()),
                ("time to create the topic, ms", ms(self.create_ms)),
                ("time until all partitions have a leader, ms", ms(self.ready_ms)),
                ("disk bytes per replica", ms(self.disk_bytes_per_replica)),
                ("open files per replica", format!("{:.2}", self.open_files_per_replica)),
            ])
            .table(COLUMNS, rows)
            .sentence(format!(
                "latency of the first write to each of {} idle partitions",
                self.first_writes
            ))
            .properties(self.first_write.properties())
            .sentence(format!(
                "killed broker {}, leader of {} partitions",
                self.killed_broker, self.leaders_lost
            ))
            .properties([
                ("time from the kill to new leaders, ms", ms(self.leaders_again_ms)),
                ("time from the restart to replicas in sync, ms", ms(self.in_sync_ms)),
            ])
    }
}

impl Idle {
    fn cells(&self) -> Vec<String> {
        vec![
            self.broker.to_string(),
            format!("{:.2}", self.cpu_percent),
            format!("{:.1}", self.rss_mib),
            self.open_files.to_string(),
            self.disk_bytes.to_string(),
        ]
    }
}
