//! `tidelog bench`: benchmarks that use the standard client.
//!
//! `produce`, `consume` and `e2e` run against the cluster given on the command line. `failover`,
//! `partitions` and `pressure` start their own local cluster, and `disk` needs none. The other
//! modules hold shared code.
//!
//! All benchmarks use the same JSON keys: `records_per_s`, `mb_per_s` (record values only, in 10^6
//! bytes), `p50_ms`, `p99_ms`, `p999_ms` and `max_ms`.

mod consume;
mod disk;
mod e2e;
mod failover;
mod latency;
mod measured;
mod nodes;
mod options;
mod partitions;
mod payload;
mod pressure;
mod process;
mod produce;
mod progress;
mod quantity;
mod source;
mod subscriber;
mod ticker;
mod topic;
mod unacked;
mod verify;

use std::process::ExitCode;

use clap::Subcommand;
use tidelog_terminal::{Failure, Globals, block_on};

/// Commands of `tidelog bench`.
#[derive(Debug, Subcommand)]
pub enum BenchCommand {
    /// Measure produce throughput and ack latency
    Produce(produce::ProduceArgs),
    /// Measure consume throughput, and how long the consumer waits for each batch
    Consume(consume::ConsumeArgs),
    /// Measure end-to-end latency from producer to consumer
    E2e(e2e::EndToEndArgs),
    /// Measure how long a partition is unavailable after its leader fails (starts a local cluster)
    Failover(failover::FailoverArgs),
    /// Measure the resource usage of many idle partitions (starts a local cluster)
    Partitions(partitions::PartitionsArgs),
    /// Measure how slow consumers, reads of uncached data and a heavily written partition affect
    /// produce latency (starts a local cluster)
    Pressure(pressure::PressureArgs),
    /// Measure the disk's write throughput with fdatasync, without a broker
    Disk(disk::DiskArgs),
    /// Run a writer process for `bench disk`
    #[command(hide = true)]
    DiskWriter(disk::WriterArgs),
}

/// Runs a benchmark.
pub fn run(globals: &Globals, command: BenchCommand) -> Result<ExitCode, Failure> {
    match command {
        BenchCommand::Produce(args) => block_on(produce::run(globals, args)),
        BenchCommand::Consume(args) => block_on(consume::run(globals, args)),
        BenchCommand::E2e(args) => block_on(e2e::run(globals, args)),
        BenchCommand::Failover(args) => block_on(failover::run(globals, args)),
        BenchCommand::Partitions(args) => block_on(partitions::run(globals, args)),
        BenchCommand::Pressure(args) => block_on(pressure::run(globals, args)),
        BenchCommand::Disk(args) => block_on(disk::run(globals, args)),
        BenchCommand::DiskWriter(args) => disk::run_writer(&args),
    }
}

fn interrupted() -> Failure {
    Failure::new("interrupted, nothing was measured")
}
