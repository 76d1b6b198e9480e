//! `tidelog queue receive`.

use std::time::Duration;

use clap::{Args, ValueEnum};
use tidelog_client::Client;
use tidelog_client::queue::{Action, Job, Outcome, Queue, Receipt};
use tidelog_terminal::record::conversion::consumed;
use tidelog_terminal::{Failure, Globals, Interrupt, parse_duration, plural, warn};
use tokio::time::Instant;

use super::Target;
use crate::consume::{RecordFormat, Sink};

/// How long one call waits. Ctrl-C takes effect between calls, so that no lease is abandoned.
const CALL_WAIT: Duration = Duration::from_millis(500);
const CALL_RECORDS_MAX: usize = 100;

/// Arguments of `queue receive`.
#[derive(Args, Debug)]
#[command(
    after_help = "To look at a queue's records without leasing them, use `tidelog consume` on its topic."
)]
pub struct ReceiveArgs {
    #[command(flatten)]
    target: Target,
    /// Stop after this many records
    #[arg(short = 'n', long, value_name = "N", default_value_t = 1)]
    count: usize,
    /// Stop when no record has arrived for this long
    #[arg(long, value_name = "DURATION", default_value = "5s", value_parser = parse_duration)]
    wait: Duration,
    /// What to do with each record after printing it
    #[arg(long, value_name = "ACTION", default_value = "ack")]
    then: Then,
    #[command(flatten)]
    format: RecordFormat,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Then {
    /// Finish the record
    Ack,
    /// Hand it back without counting a failure
    Release,
    /// Hand it back as failed
    Retry,
    /// Dead-letter it
    Reject,
}

pub(super) async fn run(
    globals: &Globals,
    client: &Client,
    args: ReceiveArgs,
) -> Result<(), Failure> {
    let queue = args.target.open(client);
    let mut held = Vec::new();
    let result =
        receive(globals, &queue, &args, Sink::stdout(globals, client, &args.format), &mut held)
            .await;
    settle(globals, &queue, &mut held, &args.then.action()).await?;
    result
}

/// Prints records, and leaves the receipts of those that are printed but not settled in `held`.
async fn receive(
    globals: &Globals,
    queue: &Queue,
    args: &ReceiveArgs,
    mut sink: Sink,
    held: &mut Vec<Receipt>,
) -> Result<(), Failure> {
    let interrupt = Interrupt::listen()?;
    let (mut left, mut idle_since) = (args.count, Instant::now());
    while left > 0 && !interrupt.is_requested() {
        let wait = args.wait.saturating_sub(idle_since.elapsed()).min(CALL_WAIT);
        let jobs = queue.receive(left.min(CALL_RECORDS_MAX), wait).await?;
        if !jobs.is_empty() {
            idle_since = Instant::now();
        } else if idle_since.elapsed() >= args.wait {
            break;
        }
        left = left.saturating_sub(jobs.len());
        let mut receipts: Vec<_> = jobs.iter().map(|job| job.receipt).collect();
        if let Err(error) = print(&mut sink, jobs).await {
            // The reader may not have seen the records, so they must not be acked.
            settle(globals, queue, &mut receipts, &Then::Release.action()).await?;
            return Err(error.into());
        }
        held.append(&mut receipts);
        // Records that go back to the queue are held until the end, or this would receive them again.
        if matches!(args.then, Then::Ack | Then::Reject) {
            settle(globals, queue, held, &args.then.action()).await?;
        }
    }
    Ok(())
}

async fn print(sink: &mut Sink, jobs: Vec<Job>) -> std::io::Result<()> {
    for job in jobs {
        sink.print(consumed(job.record)).await?;
    }
    sink.flush()
}

async fn settle(
    globals: &Globals,
    queue: &Queue,
    receipts: &mut Vec<Receipt>,
    action: &Action,
) -> Result<(), Failure> {
    let actions: Vec<_> = receipts.drain(..).map(|receipt| (receipt, action.clone())).collect();
    let outcomes = queue.settle_all(&actions).await?;
    let lost = outcomes.into_iter().filter(|outcome| *outcome == Outcome::LeaseLost).count() as u64;
    if lost > 0 {
        warn(
            globals.color(),
            &format!(
                "{} ended early, so the queue may deliver those records again",
                plural(lost, "lease")
            ),
        );
    }
    Ok(())
}

impl Then {
    fn action(self) -> Action {
        match self {
            Self::Ack => Action::Ack,
            Self::Release => Action::Release(Duration::ZERO),
            Self::Retry => Action::Retry("failed by `tidelog queue receive`".to_owned()),
            Self::Reject => Action::Reject("rejected by `tidelog queue receive`".to_owned()),
        }
    }
}
