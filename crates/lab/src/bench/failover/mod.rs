//! `tidelog bench failover`: measures how long a partition is unavailable when its leader fails.
//!
//! The benchmark starts a local cluster and produces at a fixed rate. Each round kills or freezes
//! the leader of partition 0, and measures the longest gap between that partition's acks. The
//! broker is then restarted or resumed, and the next round starts once all replicas are in sync. A
//! final audit checks that every acked record is stored exactly once.
//!
//! The measurement is only as precise as the interval between two records of partition 0. That
//! interval is 8 ms at 1000 records/s and 8 partitions.

mod ack_times;
mod audited;

use std::path::{Path, PathBuf};
use std::pin::pin;
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use clap::Args;
use rand::Rng;
use serde::Serialize;
use tidelog_client::Client;
use tidelog_terminal::{Column, Failure, Globals, Page};
use tokio::time::Instant;

use self::ack_times::AckTimes;
use self::audited::Run;
use super::latency::{Latencies, Percentiles};
use super::measured::Rate;
use super::nodes::{self, READY_TIMEOUT};
use super::payload::Payloads;
use super::quantity::{self, Unit};
use super::source::Plan;
use super::topic::Topic;
use crate::audit::Verdict;
use crate::local::LocalCluster;

/// The number of producers, each with its own connections.
const CLIENTS: u32 = 2;
/// How long to wait for a new leader, and for acks to resume.
const LEADER_TIMEOUT: Duration = Duration::from_secs(120);
/// How long to wait for a restarted broker to catch up.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(300);
/// The number of new acks that a partition must return before it counts as available again.
const ACKS: usize = 3;
/// The maximum lag, in log entries, at which a follower under load counts as in sync.
const LAG_ENTRIES_MAX: u64 = 64;

/// Arguments of `tidelog bench failover`.
#[derive(Args, Debug)]
pub struct FailoverArgs {
    /// Number of leader failures to measure
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    rounds: u32,
    /// Freeze the leader with SIGSTOP instead of killing it with SIGKILL
    #[arg(long)]
    freeze: bool,
    /// Number of partitions in the topic
    #[arg(long, default_value_t = 8, value_parser = clap::value_parser!(u32).range(1..=1_000))]
    partitions: u32,
    /// Size of each random value in bytes
    #[arg(long, default_value_t = 1024, value_parser = quantity::parser(Unit::Bytes, 20..=1_000_000_u32))]
    size: u32,
    /// Target rate in records per second, across all partitions
    #[arg(long, default_value_t = 1_000, value_parser = clap::value_parser!(u64).range(1..))]
    rate: u64,
    /// Number of brokers to start
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(3..=9))]
    nodes: u32,
    /// Directory for the brokers' data and log files; it is not deleted afterwards [default: a
    /// temporary directory, deleted unless the benchmark fails]
    #[arg(long)]
    dir: Option<PathBuf>,
}

/// The measurements for one leader failure.
#[derive(Debug, Serialize)]
struct Round {
    broker: u32,
    new_leader: u32,
    /// The longest gap between partition 0's acks while the old leader was dead or frozen.
    pause_ms: f64,
    /// The longest gap between partition 0's acks while the old leader was catching up after its
    /// return.
    return_pause_ms: f64,
    /// The time from restarting or resuming the old leader until all replicas were in sync.
    in_sync_ms: f64,
}

/// The benchmark's results.
#[derive(Debug, Serialize)]
struct Report {
    nodes: u32,
    partitions: u32,
    clients: u32,
    value_bytes: u32,
    freeze: bool,
    rounds: Vec<Round>,
    /// Percentiles of `pause_ms` across the rounds.
    #[serde(flatten)]
    pauses: Percentiles,
    #[serde(flatten)]
    rate: Rate,
    /// Whether every acked record was read back exactly once.
    holds: bool,
    #[serde(flatten)]
    verdict: Verdict,
}

/// Runs the benchmark on a new local cluster.
pub(crate) async fn run(globals: &Globals, args: FailoverArgs) -> Result<ExitCode, Failure> {
    nodes::in_work_dir(args.dir.as_deref(), "tidelog-failover-", async |dir| {
        let report = measure(globals, &args, dir).await?;
        globals.output().item("bench", &report, |_| report.page())?;
        match report.holds {
            true => Ok(ExitCode::SUCCESS),
            false => Err(Failure::new(
                "audit failed: the acked records were not all read back exactly once",
            )),
        }
    })
    .await
}

async fn measure(globals: &Globals, args: &FailoverArgs, dir: &Path) -> Result<Report, Failure> {
    eprintln!("starting {} brokers in {}", args.nodes, dir.display());
    let mut cluster = nodes::start(dir, args.nodes, toml::Table::new()).await?;
    let client = nodes::connect(globals, &cluster).await?;
    let topic = Topic::create(&client, "failover", args.partitions).await?;
    let mut clients = Vec::new();
    for _ in 0..CLIENTS {
        clients.push(nodes::connect(globals, &cluster).await?);
    }

    let run = Run { id: rand::rng().next_u64(), payloads: Payloads::random(args.size) };
    let ack_times = Arc::new(AckTimes::new());
    let plan = Plan { rate: Some(args.rate), ..Plan::new(&topic) };
    let sources = plan.start(&clients, |client| run.workload(client, &ack_times)).await?;
    let mut sources = pin!(sources.join());
    let all_rounds = async {
        let mut rounds = Vec::new();
        for number in 1..=args.rounds {
            let round = lose_leader(&mut cluster, &client, &topic, &ack_times, args.freeze).await?;
            eprintln!("{}", round.line(number, args));
            rounds.push(round);
        }
        Ok::<_, Failure>(rounds)
    };
    let rounds = tokio::select! {
        biased;
        // The producers run until they are stopped, so finishing early is an error.
        ended = &mut sources => return Err(ended.err().unwrap_or_else(|| Failure::new("the producers stopped unexpectedly"))),
        rounds = all_rounds => rounds?,
    };
    plan.stop.store(true, Ordering::Relaxed);
    let (workload, took) = sources.await?;
    let verdict = run.audit(&client, &topic, workload).await?;
    let pauses = rounds.iter().map(|round| Duration::from_secs_f64(round.pause_ms / 1e3));
    Ok(Report {
        nodes: args.nodes,
        partitions: topic.partitions,
        clients: CLIENTS,
        value_bytes: args.size,
        freeze: args.freeze,
        pauses: pauses.collect::<Latencies>().percentiles(),
        rounds,
        rate: Rate::new(&plan.counter, took),
        holds: verdict.holds() && verdict.acked == plan.counter.records(),
        verdict,
    })
}

/// Kills or freezes the leader of partition 0, measures the failover, and brings the broker back.
/// All replicas are in sync before and after.
async fn lose_leader(
    cluster: &mut LocalCluster,
    client: &Client,
    topic: &Topic,
    ack_times: &AckTimes,
    freeze: bool,
) -> Result<Round, Failure> {
    wait_for_acks(ack_times).await?;
    let leader = nodes::leader(client, topic, 0, LEADER_TIMEOUT, |_| true).await?;
    let lost_us = ack_times.now_us();
    let broker = cluster.broker_mut(leader);
    let lost = if freeze { broker.pause() } else { broker.kill() };
    lost.map_err(nodes::local)?;
    let new_leader =
        nodes::leader(client, topic, 0, LEADER_TIMEOUT, |other| other != leader).await?;
    wait_for_acks(ack_times).await?;

    let (back, back_us) = (Instant::now(), ack_times.now_us());
    let broker = cluster.broker_mut(leader);
    let restored = if freeze { broker.resume() } else { broker.start() };
    restored.map_err(nodes::local)?;
    broker.ready(READY_TIMEOUT).await.map_err(nodes::local)?;
    nodes::caught_up(client, topic, broker, CATCH_UP_TIMEOUT).await?;
    nodes::in_sync(client, topic, LAG_ENTRIES_MAX, CATCH_UP_TIMEOUT).await?;
    let in_sync_ms = back.elapsed().as_secs_f64() * 1e3;
    let in_sync_us = ack_times.now_us();
    wait_for_acks(ack_times).await?;
    Ok(Round {
        broker: leader,
        new_leader,
        pause_ms: ack_times.longest_pause_ms(lost_us, back_us),
        return_pause_ms: ack_times.longest_pause_ms(back_us, in_sync_us),
        in_sync_ms,
    })
}

/// Waits until the producers have received `ACKS` more acks from partition 0, which shows that it
/// accepts writes.
async fn wait_for_acks(ack_times: &AckTimes) -> Result<(), Failure> {
    let goal = ack_times.count() + ACKS;
    let missed = "partition 0 did not ack new records";
    nodes::until(missed, LEADER_TIMEOUT, async || Ok(ack_times.count() >= goal)).await
}

impl Round {
    fn line(&self, number: u32, args: &FailoverArgs) -> String {
        let (of, broker, pause, in_sync) =
            (args.rounds, self.broker, self.pause_ms, self.in_sync_ms);
        let lost = if args.freeze { "froze" } else { "killed" };
        format!(
            "round {number} of {of}: {lost} broker {broker}, new leader is broker {}; \
             partition unavailable for {pause:.0} ms, replicas in sync {:.1} s after the broker \
             was brought back",
            self.new_leader,
            in_sync / 1e3
        )
    }
}

const COLUMNS: &[Column] = &[
    Column::number("FAILED LEADER"),
    Column::number("NEW LEADER"),
    Column::number("PARTITION UNAVAILABLE (MS)"),
    Column::number("LONGEST WAIT FOR AN ACK DURING CATCH-UP (MS)"),
    Column::number("OLD LEADER'S CATCH-UP TIME (MS)"),
];

impl Report {
    fn page(&self) -> Page {
        let rows = self.rounds.iter().map(|round| {
            let ms = |ms: f64| format!("{ms:.0}");
            vec![
                round.broker.to_string(),
                round.new_leader.to_string(),
                ms(round.pause_ms),
                ms(round.return_pause_ms),
                ms(round.in_sync_ms),
            ]
        });
        let page = Page::new()
            .table(COLUMNS, rows)
            .properties(self.pauses.properties().into_iter().chain(self.rate.properties()));
        let verdict = if self.holds {
            "every acked record was read back exactly once"
        } else {
            "audit failed"
        };
        page.verdict(self.holds, format!("{verdict}: {}", self.verdict))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::bench::payload::Stamp;

    #[test]
    fn the_minimum_size_fits_a_stamp() {
        use clap::Parser;
        #[derive(Debug, Parser)]
        struct Line {
            #[command(flatten)]
            args: FailoverArgs,
        }
        let least = Stamp::BYTES.to_string();
        assert_eq!(Line::parse_from(["failover", "--size", &least]).args.size, Stamp::BYTES);
        let below = (Stamp::BYTES - 1).to_string();
        assert!(Line::try_parse_from(["failover", "--size", &below]).is_err());
    }
}
