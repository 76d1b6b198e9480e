//! `tidelog cluster replace`: admits a broker that has lost its disk, and waits until it has refilled.

use std::process::ExitCode;
use std::time::Duration;

use clap::Args;
use serde::Serialize;
use tidelog_client::admin::{Admin, Health, ReplaceBroker};
use tidelog_terminal::connection::connect;
use tidelog_terminal::progress::Step;
use tidelog_terminal::{Failure, Globals, Interrupt, Page, confirm, parse_duration};
use tidelog_types::BrokerId;
use tokio::time::{Instant, sleep};

/// How often the progress is polled.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Arguments of `cluster replace`.
#[derive(Args, Debug)]
pub struct ReplaceArgs {
    /// ID of the broker, which must be running with an empty data directory
    #[arg(value_name = "ID")]
    broker: u32,
    /// Replace it even if some partitions have no replica on another broker; they stay offline
    #[arg(long)]
    force: bool,
    /// Wait at most this long for the broker to copy its replicas; the default is no limit
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    wait: Option<Duration>,
    /// Return immediately while the broker copies its replicas in the background
    #[arg(long, conflicts_with = "wait")]
    detach: bool,
}

#[derive(Debug, Serialize)]
struct Replaced {
    broker: u32,
    incarnation: u32,
    /// Whether the broker has all its replicas again.
    refilled: bool,
}

/// How far a replaced broker is.
#[derive(Clone, Copy, Debug)]
enum Progress {
    Refilled,
    /// This many replicas are left, or the broker has not connected yet.
    Refilling(u32),
    /// This other broker waits too. After an unsafe recovery, neither refills until both are replaced.
    BesideWaiting(BrokerId),
}

/// Runs `cluster replace`.
pub async fn run(globals: &Globals, args: &ReplaceArgs) -> Result<ExitCode, Failure> {
    let client = connect(globals).await?;
    let (admin, id) = (client.admin(), args.broker);
    let effect = "its old disk can never rejoin the cluster";
    confirm(globals, &format!("this refills broker {id} from its peers, and {effect}"))?;
    let replacement = ReplaceBroker::new(BrokerId(id)).force(args.force);
    let incarnation = admin.replace_broker(replacement).await?;
    let progress = if args.detach { Progress::Refilling(0) } else { wait(&admin, args).await? };
    let admitted = format!("admitted broker {id} as incarnation {incarnation}");
    let page = match progress {
        Progress::Refilled => Page::new().verdict(true, format!("{admitted}, and refilled it")),
        Progress::Refilling(_) => {
            Page::new().sentence(admitted).sentence("follow the progress: tidelog cluster health")
        }
        Progress::BesideWaiting(other) => Page::new()
            .sentence(admitted)
            .sentence(format!("broker {other} is waiting too: tidelog cluster replace {other}")),
    };
    let refilled = matches!(progress, Progress::Refilled);
    let replaced = Replaced { broker: id, incarnation, refilled };
    globals.output().item("cluster.replace", &replaced, |_| page)?;
    Ok(ExitCode::SUCCESS)
}

/// Waits until the broker has refilled, or needs the operator again.
async fn wait(admin: &Admin, args: &ReplaceArgs) -> Result<Progress, Failure> {
    let id = BrokerId(args.broker);
    let mut interrupt = Interrupt::listen()?;
    let deadline = args.wait.map(|wait| Instant::now() + wait);
    let mut step: Option<(Step, u32)> = None;
    loop {
        match admin.health().await.map(|health| progress(&health, id)) {
            Ok(Progress::Refilling(0)) => {}
            Ok(Progress::Refilling(left)) => {
                let (step, all) =
                    step.get_or_insert_with(|| (Step::new("refilling", left.into()), left));
                step.reach(all.saturating_sub(left).into());
            }
            Ok(ended) => {
                if let (Progress::Refilled, Some((step, all))) = (ended, step) {
                    step.end(all.into());
                }
                return Ok(ended);
            }
            Err(error) if error.is_retriable() => {}
            Err(error) => return Err(error.into()),
        }
        let unfinished = |how: &str| {
            Failure::new(format!(
                "{how} while broker {id} is refilling, which continues: run the command again to \
                 wait for it"
            ))
        };
        if deadline.is_some_and(|deadline| Instant::now() + POLL_INTERVAL >= deadline) {
            return Err(unfinished("timed out"));
        }
        if interrupt.race(sleep(POLL_INTERVAL)).await.is_none() {
            return Err(unfinished("interrupted"));
        }
    }
}

fn progress(health: &Health, id: BrokerId) -> Progress {
    let own = health.replacements.iter().find(|replacement| replacement.broker == id);
    // A broker without a controller may not know of the replacement yet.
    if own.is_none() && health.controller.is_some() && !health.dead_brokers.contains(&id) {
        return Progress::Refilled;
    }
    match health.replacements.iter().find(|other| other.is_waiting && other.broker != id) {
        Some(other) => Progress::BesideWaiting(other.broker),
        None => Progress::Refilling(own.map_or(0, |own| own.refilling)),
    }
}
