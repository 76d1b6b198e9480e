//! `tidelog cluster can-stop`: checks whether a broker or a rack can be stopped safely right now.

use std::process::ExitCode;
use std::time::Duration;

use clap::Args;
use serde::Serialize;
use tidelog_client::admin::{CanStop, StopRisk};
use tidelog_terminal::connection::connect;
use tidelog_terminal::{Column, Exit, Failure, Globals, Page, parse_duration};
use tidelog_types::{BrokerId, TopicPartition};
use tokio::time::{Instant, sleep};

/// How often `--wait` repeats the check.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
const KIND: &str = "cluster.can-stop";
/// The name shown for the metadata Raft group.
const METADATA: &str = "(metadata)";

const COLUMNS: &[Column] = &[Column::text("PARTITION"), Column::text("REASON")];

/// Arguments of `cluster can-stop`.
#[derive(Args, Debug)]
pub struct CanStopArgs {
    /// ID of the broker to stop
    // The broker also reads its ID from `TIDELOG_BROKER_ID`, so a pre-stop hook in the broker's
    // container needs no shell to pass the ID.
    #[arg(value_name = "ID", env = "TIDELOG_BROKER_ID", required_unless_present = "rack")]
    broker: Option<u32>,
    /// Check all brokers of this rack at once, instead of one broker
    #[arg(long, value_name = "RACK", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    rack: Option<String>,
    /// Keep checking for up to this long, until the broker can be stopped
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    wait: Option<Duration>,
    /// If the broker can be stopped, refuse all others until it has restarted, for up to a minute
    #[arg(long, conflicts_with = "rack")]
    reserve: bool,
    /// End the broker's reservation, and check nothing
    #[arg(long, conflicts_with_all = ["rack", "reserve", "wait"])]
    release: bool,
}

/// The result of the check.
#[derive(Debug, Serialize)]
struct StopCheck {
    broker: Option<u32>,
    rack: Option<String>,
    can_stop: bool,
    summary: String,
    risk_count: u32,
    risks: Vec<Risk>,
}

#[derive(Debug, Serialize)]
struct Risk {
    partition: String,
    reason: String,
}

#[derive(Debug, Serialize)]
struct Released {
    broker: u32,
}

fn name(partition: Option<&TopicPartition>) -> String {
    partition.map_or_else(|| METADATA.to_owned(), TopicPartition::to_string)
}

fn format_risk(risk: &StopRisk) -> String {
    format!("{}: {}", name(risk.partition.as_ref()), risk.reason)
}

/// Runs `cluster can-stop`.
pub async fn run(globals: &Globals, args: &CanStopArgs) -> Result<ExitCode, Failure> {
    if let Some(broker) = args.broker.filter(|_| args.release) {
        return release(globals, broker).await;
    }
    let response = poll(globals, args).await?;
    let risks = response.risks.into_iter();
    let check = StopCheck {
        broker: args.broker.filter(|_| args.rack.is_none()),
        rack: args.rack.clone(),
        can_stop: response.can_stop,
        summary: response.summary,
        risk_count: response.risk_count,
        risks: risks
            .map(|risk| Risk { partition: name(risk.partition.as_ref()), reason: risk.reason })
            .collect(),
    };
    globals.output().item(KIND, &check, |_| check.page())?;
    Ok(if check.can_stop { ExitCode::SUCCESS } else { Exit::Unhealthy.into() })
}

async fn release(globals: &Globals, broker: u32) -> Result<ExitCode, Failure> {
    connect(globals).await?.admin().release_stop(BrokerId(broker)).await?;
    let page = Page::new().sentence(format!("broker {broker} now holds no reservation"));
    globals.output().item("cluster.stop-released", &Released { broker }, |_| page)?;
    Ok(ExitCode::SUCCESS)
}

async fn poll(globals: &Globals, args: &CanStopArgs) -> Result<CanStop, Failure> {
    let deadline = Instant::now() + args.wait.unwrap_or_default();
    let client = loop {
        match connect(globals).await {
            // With `--wait`, retry a failed connection, since the broker may only be busy. Giving
            // up early is unsafe when this command is a container's pre-stop hook: the broker is
            // stopped as soon as the hook exits, even though the check never ran.
            Err(_) if args.wait.is_some() && Instant::now() + POLL_INTERVAL < deadline => {
                sleep(POLL_INTERVAL).await;
            }
            connected => break connected?,
        }
    };
    let admin = client.admin();
    let broker = BrokerId(args.broker.unwrap_or_default());
    let mut reason = String::new();
    loop {
        let response = match &args.rack {
            Some(rack) => admin.can_stop_rack(rack).await,
            None => match admin.can_stop(broker).await {
                Ok(check) if check.can_stop && args.reserve => admin.reserve_stop(broker).await,
                check => check,
            },
        };
        let timed_out = Instant::now() + POLL_INTERVAL >= deadline;
        match response {
            Ok(response) if response.can_stop || timed_out => return Ok(response),
            Err(error) if timed_out || !error.is_retriable() => return Err(error.into()),
            Ok(response) => {
                // Print the reason why the broker cannot be stopped yet, so that the user can tell
                // whether waiting will help. Print it again only when it changes.
                let now = response.risks.first().map_or(response.summary, format_risk);
                if now != reason {
                    eprintln!("waiting: {now}");
                    reason = now;
                }
            }
            Err(_) => {}
        }
        sleep(POLL_INTERVAL).await;
    }
}

impl StopCheck {
    fn page(&self) -> Page {
        let page = Page::new().verdict(self.can_stop, self.summary.clone());
        if self.risks.is_empty() {
            return page;
        }
        let rows = self.risks.iter().map(|risk| vec![risk.partition.clone(), risk.reason.clone()]);
        page.table(COLUMNS, rows)
    }
}
