//! `tidelog cluster resize`: brings the cluster to the brokers 1 to N, as a StatefulSet numbers them.
//!
//! Shrinking runs before the surplus brokers are stopped, and growing after the new ones are
//! started. Both derive their work from the cluster's state, so they can be interrupted and repeated.

use std::process::ExitCode;
use std::time::Duration;

use clap::{Args, ValueEnum, value_parser};
use serde::Serialize;
use tidelog_client::admin::{Admin, BrokerDescription};
use tidelog_terminal::connection::connect;
use tidelog_terminal::{
    Exit, Failure, Globals, Interrupt, Page, confirm, ids, parse_duration, plural, warn,
};
use tidelog_types::{BrokerId, ErrorCode};
use tokio::time::{Instant, sleep};

/// The pause between two attempts of a step.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The controller never reduces the metadata Raft group below this many voters.
const VOTERS_MIN: usize = 3;

/// Arguments of `cluster resize`.
#[derive(Args, Debug)]
#[command(after_help = "It starts and stops no process. Run it before you stop the brokers above \
    N, or after you start new ones. It rebalances only if a broker has less than half of its share \
    of the replicas, and the moves continue in the background.")]
pub struct ResizeArgs {
    /// Number of brokers, whose IDs are 1 to N
    #[arg(value_name = "N", value_parser = value_parser!(u32).range(1..=10_000))]
    size: u32,
    /// Perform only this part
    #[arg(long, value_name = "PART")]
    only: Option<Part>,
    /// Do not rebalance
    #[arg(long)]
    no_rebalance: bool,
    /// Succeed with a warning if no broker can describe the cluster
    #[arg(long)]
    if_reachable: bool,
    /// Give up after this long; the default is no limit
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    wait: Option<Duration>,
    /// Show what would change, without changing anything, waiting or checking disk space
    #[arg(long)]
    dry_run: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Part {
    /// Drain and remove the brokers above N
    Shrink,
    /// Wait for the brokers 1 to N, and rebalance
    Grow,
}

/// What the command did, or would do.
#[derive(Debug, Default, Serialize)]
struct Resized {
    dry_run: bool,
    removed: Vec<u32>,
    /// The brokers that a dry run would have to wait for.
    awaited: Vec<u32>,
    rebalanced: bool,
}

/// Runs `cluster resize`.
pub async fn run(globals: &Globals, args: &ResizeArgs) -> Result<ExitCode, Failure> {
    let mut resized = Resized { dry_run: args.dry_run, ..Resized::default() };
    let deadline = args.wait.map(|wait| Instant::now() + wait);
    // A cluster that is about to grow may still be forming.
    let waits_for_cluster = args.only == Some(Part::Grow) && !args.dry_run && !args.if_reachable;
    let described = match waits_for_cluster {
        true => {
            retry(deadline, async || describe(globals).await.map_err(Setback::unless_fatal)).await
        }
        false => describe(globals).await,
    };
    match described {
        Ok((admin, brokers)) => {
            let resize = Resize { args, admin, deadline };
            if args.only != Some(Part::Grow) {
                resized.removed = resize.shrink(globals, &brokers).await?;
            }
            if args.only != Some(Part::Shrink) {
                resize.grow(&brokers, &mut resized).await?;
            }
        }
        Err(failure) if args.if_reachable && !is_fatal(&failure) => {
            warn(globals.color(), &format!("the cluster was not resized: {failure}"));
        }
        Err(failure) => return Err(failure),
    }
    globals.output().item("cluster.resize", &resized, |_| resized.page())?;
    Ok(ExitCode::SUCCESS)
}

async fn describe(globals: &Globals) -> Result<(Admin, Vec<BrokerDescription>), Failure> {
    let admin = connect(globals).await?.admin();
    let brokers = admin.cluster().await?.brokers;
    Ok((admin, brokers))
}

struct Resize<'a> {
    args: &'a ResizeArgs,
    admin: Admin,
    deadline: Option<Instant>,
}

impl Resize<'_> {
    /// Returns the brokers that it removed.
    async fn shrink(
        &self,
        globals: &Globals,
        brokers: &[BrokerDescription],
    ) -> Result<Vec<u32>, Failure> {
        let surplus = Vec::from_iter(brokers.iter().filter(|broker| broker.id.0 > self.args.size));
        let numbers = Vec::from_iter(surplus.iter().map(|broker| broker.id.0));
        let remaining = brokers.len() - surplus.len();
        if remaining == 0 || remaining < VOTERS_MIN && brokers.len() >= VOTERS_MIN {
            return Err(Failure::new(format!(
                "cannot remove {}: {} would remain, but the metadata needs {}",
                named(&numbers),
                plural(remaining as u64, "broker"),
                if brokers.len() >= VOTERS_MIN { VOTERS_MIN } else { 1 },
            )));
        }
        if surplus.is_empty() || self.args.dry_run {
            return Ok(numbers);
        }
        confirm(globals, &format!("this drains and permanently removes {}", named(&numbers)))?;
        self.start_drains(&surplus).await?;
        for broker in surplus.iter().rev() {
            self.remove(broker.id).await.map_err(|failure| {
                failure.next_step(
                    "the drains continue: run this again, or cancel each with `tidelog cluster \
                     drain ID --cancel`",
                )
            })?;
        }
        Ok(numbers)
    }

    /// Drains all brokers at once, so that no replica moves to a broker that leaves next. If the
    /// cluster refuses one, cancels the drains that this call has started.
    async fn start_drains(&self, surplus: &[&BrokerDescription]) -> Result<(), Failure> {
        let mut started = Vec::new();
        for broker in surplus.iter().filter(|broker| !broker.draining) {
            let drain = async || Ok(self.admin.drain_broker(broker.id).await?);
            if let Err(mut failure) = retry(self.deadline, drain).await {
                for id in started {
                    if let Err(error) = self.admin.cancel_drain(id).await {
                        let cancel = format!("run `tidelog cluster drain {id} --cancel`");
                        failure = failure.and(Failure::from(error).next_step(cancel));
                    }
                }
                return Err(failure);
            }
            started.push(broker.id);
        }
        Ok(())
    }

    /// The cluster refuses the removal until the broker has lost its replicas and its vote.
    async fn remove(&self, id: BrokerId) -> Result<(), Failure> {
        let remove = async || match self.admin.remove_broker(id).await {
            Err(error) if error.code() == Some(ErrorCode::ReassignmentInProgress) => {
                Err(Setback::Wait(Failure::from(error).to_string()))
            }
            removed => Ok(removed?),
        };
        retry(self.deadline, remove).await
    }

    async fn grow(
        &self,
        brokers: &[BrokerDescription],
        resized: &mut Resized,
    ) -> Result<(), Failure> {
        if self.args.dry_run {
            resized.awaited = self.missing(brokers);
        } else {
            retry(self.deadline, async || self.check_alive().await).await?;
        }
        if !self.args.no_rebalance {
            resized.rebalanced = retry(self.deadline, async || self.rebalance().await).await?;
        }
        Ok(())
    }

    async fn check_alive(&self) -> Result<(), Setback> {
        let cluster = self.admin.cluster().await?;
        match self.missing(&cluster.brokers).as_slice() {
            [] if cluster.controller.is_some() => Ok(()),
            [] => Err(Setback::Wait("the cluster has no controller".to_owned())),
            missing => Err(Setback::Wait(format!("{} must be running", named(missing)))),
        }
    }

    /// Returns the brokers from 1 to N that are down or have not registered.
    fn missing(&self, brokers: &[BrokerDescription]) -> Vec<u32> {
        let running = || brokers.iter().filter(|broker| broker.alive && !broker.address.is_empty());
        (1..=self.args.size).filter(|id| running().all(|broker| broker.id.0 != *id)).collect()
    }

    /// Returns whether a rebalance was needed. A smaller imbalance may be the operator's choice.
    async fn rebalance(&self) -> Result<bool, Setback> {
        let loads = self.admin.plan_rebalance().await?.loads;
        let brokers = self.admin.cluster().await?.brokers;
        // The controller may learn that a broker is alive later than the broker that reported it.
        let is_left_out = |broker: &&BrokerDescription| {
            broker.replicas == 0
                && !broker.draining
                && broker.id.0 <= self.args.size
                && loads.iter().all(|load| load.broker != broker.id)
        };
        if let Some(broker) = brokers.iter().find(is_left_out).filter(|_| !self.args.dry_run) {
            return Err(Setback::Wait(format!("broker {} cannot take replicas", broker.id)));
        }
        let is_needed = loads.iter().any(|load| load.replicas.0 * 2 < load.replicas.1);
        if is_needed && !self.args.dry_run {
            self.admin.rebalance().await?;
        }
        Ok(is_needed)
    }
}

/// Why an attempt did not succeed.
enum Setback {
    Wait(String),
    Fail(Failure),
}

impl Setback {
    fn unless_fatal(failure: Failure) -> Self {
        if is_fatal(&failure) { Self::Fail(failure) } else { Self::Wait(failure.to_string()) }
    }
}

impl From<tidelog_client::Error> for Setback {
    fn from(error: tidelog_client::Error) -> Self {
        match error.is_retriable() {
            true => Self::Wait(Failure::from(error).to_string()),
            false => Self::Fail(error.into()),
        }
    }
}

/// Whether a failure to connect is the caller's fault, and not the cluster's.
fn is_fatal(failure: &Failure) -> bool {
    failure.is(ErrorCode::Unauthenticated)
        || failure.is_denied()
        || failure.exit_code() == ExitCode::from(Exit::Usage)
}

/// Repeats `attempt` until it succeeds or fails permanently, and prints each new reason to wait.
async fn retry<T>(
    deadline: Option<Instant>,
    mut attempt: impl AsyncFnMut() -> Result<T, Setback>,
) -> Result<T, Failure> {
    // As the first process of a container, the command would otherwise ignore SIGTERM.
    let mut interrupt = Interrupt::listen()?;
    let mut printed = String::new();
    loop {
        let reason = match attempt().await {
            Ok(done) => return Ok(done),
            Err(Setback::Fail(failure)) => return Err(failure),
            Err(Setback::Wait(reason)) => reason,
        };
        if deadline.is_some_and(|deadline| Instant::now() >= deadline) {
            return Err(Failure::new(format!("timed out: {reason}")));
        }
        if reason != printed {
            eprintln!("waiting: {reason}");
            printed = reason;
        }
        if interrupt.race(sleep(POLL_INTERVAL)).await.is_none() {
            return Err(Failure::new(format!("interrupted: {printed}")));
        }
    }
}

fn named(brokers: &[u32]) -> String {
    format!("{} {}", if brokers.len() == 1 { "broker" } else { "brokers" }, ids(brokers))
}

impl Resized {
    fn page(&self) -> Page {
        let mut lines = Vec::new();
        if !self.removed.is_empty() {
            let verb = if self.dry_run { "would drain and remove" } else { "drained and removed" };
            lines.push(format!("{verb} {}", named(&self.removed)));
        }
        if !self.awaited.is_empty() {
            lines.push(format!("would wait for {}", named(&self.awaited)));
        }
        match (self.rebalanced, self.dry_run) {
            (true, true) => lines.push("would start a rebalance".to_owned()),
            (true, false) => {
                lines.push("started a rebalance".to_owned());
                lines.push("follow the progress: tidelog partition list --moving".to_owned());
            }
            (false, _) if lines.is_empty() => lines.push("nothing was changed".to_owned()),
            (false, _) => {}
        }
        lines.into_iter().fold(Page::new(), |page, line| page.sentence(line))
    }
}
