//! `tidelog cluster pre-stop`: delays a container's termination while the quorum needs its broker.
//!
//! The kubelet stops the broker as soon as its preStop hook exits, whatever the exit code. So unlike
//! `can-stop`, this command outlasts every error, and returns early where waiting protects nothing:
//!
//! - The broker is not a member: it has an empty disk, has been removed, or cannot finish starting.
//! - The cluster is healthy, and only Raft groups with one or two replicas need the broker.
//! - The whole cluster is being deleted, so the last brokers would wait for each other.

use std::io;
use std::process::ExitCode;
use std::time::Duration;

use clap::Args;
use serde::Serialize;
use tidelog_client::admin::{Admin, CanStop, HealthStatus};
use tidelog_terminal::connection::connect;
use tidelog_terminal::{Exit, Failure, Globals, Page, parse_duration};
use tidelog_types::{BrokerId, ErrorCode};
use tokio::net::lookup_host;
use tokio::time::{Instant, sleep, timeout};

/// The pause between two checks.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The command stops waiting once the broker has been starting for this long, or the name in
/// `--while-resolves` has not resolved for this long.
const STREAK_TIMEOUT: Duration = Duration::from_secs(30);
/// How long the command waits for leaderships to return to the broker that restarted before. Without
/// that wait, the last of three brokers would lead three quarters of the partitions.
const BALANCE_TIMEOUT: Duration = Duration::from_secs(120);
/// How long a DNS lookup may delay the next check.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(5);

/// Arguments of `cluster pre-stop`.
#[derive(Args, Debug)]
#[command(after_help = "Run it in the broker's container, with only that broker as the bootstrap \
    address. Unlike can-stop, it retries after every error. It does not wait for a broker that is \
    not a member of a cluster, or for a healthy partition with fewer than three replicas.")]
pub struct PreStopArgs {
    /// ID of the broker to stop
    #[arg(value_name = "ID", env = "TIDELOG_BROKER_ID")]
    broker: u32,
    /// Give up after this long, and exit with 10; the default is no limit
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    wait: Option<Duration>,
    /// Stop waiting once DNS has reported for 30 s that this name does not exist, such as that of
    /// a service which is deleted with the cluster
    #[arg(long, value_name = "HOST")]
    while_resolves: Option<String>,
}

/// The result of one check, with its reason.
enum Verdict {
    Stop(String),
    Wait(String),
    /// The broker has not reached a controller since it started.
    Starting(String),
}

#[derive(Debug, Serialize)]
struct Released {
    broker: u32,
    reason: String,
}

/// Runs `cluster pre-stop`.
pub async fn run(globals: &Globals, args: &PreStopArgs) -> Result<ExitCode, Failure> {
    let released = Released { broker: args.broker, reason: wait(globals, args).await? };
    let page = Page::new().verdict(true, released.reason.clone());
    globals.output().item("cluster.pre-stop", &released, |_| page)?;
    Ok(ExitCode::SUCCESS)
}

/// Returns the reason why the broker may stop.
async fn wait(globals: &Globals, args: &PreStopArgs) -> Result<String, Failure> {
    let began = Instant::now();
    let (mut starting, mut deleted) = (Streak::default(), Streak::default());
    let mut printed = String::new();
    let balance_until =
        began + args.wait.map_or(BALANCE_TIMEOUT, |wait| BALANCE_TIMEOUT.min(wait / 4));
    loop {
        let verdict = check(globals, BrokerId(args.broker), balance_until).await;
        let is_stuck = starting.lasts(matches!(verdict, Verdict::Starting(_)));
        let reason = match verdict {
            Verdict::Stop(reason) => return Ok(reason),
            Verdict::Starting(reason) if is_stuck => return Ok(reason),
            Verdict::Starting(reason) | Verdict::Wait(reason) => reason,
        };
        if let Some(host) = &args.while_resolves
            && deleted.lasts(is_unknown(host).await)
        {
            return Ok(format!("{host} no longer exists, so the cluster is being deleted"));
        }
        if args.wait.is_some_and(|wait| began.elapsed() >= wait) {
            return Err(Failure::new(format!("timed out: {reason}")).exit(Exit::Unhealthy));
        }
        if reason != printed {
            eprintln!("waiting: {reason}");
            printed = reason;
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Reconnects, because only the first request of a client is certain to reach the local broker.
/// Later ones may fail over to another broker, whose state says nothing about this one.
async fn check(globals: &Globals, broker: BrokerId, balance_until: Instant) -> Verdict {
    match connect(globals).await {
        Ok(client) => {
            let verdict = check_member(&client.admin(), broker, balance_until).await;
            verdict.unwrap_or_else(|failure| Verdict::Wait(failure.to_string()))
        }
        Err(failure) if failure.is(ErrorCode::ClusterNotFormed) => {
            Verdict::Stop(format!("broker {broker} has not joined a cluster"))
        }
        Err(failure) if failure.is(ErrorCode::BrokerWiped) => {
            Verdict::Stop(format!("broker {broker} has lost its data"))
        }
        Err(failure) if failure.is(ErrorCode::BrokerNotAvailable) => {
            Verdict::Starting(format!("broker {broker} is not in service: {failure}"))
        }
        Err(failure) => Verdict::Wait(failure.to_string()),
    }
}

async fn check_member(
    admin: &Admin,
    broker: BrokerId,
    balance_until: Instant,
) -> Result<Verdict, Failure> {
    if admin.cluster().await?.brokers.iter().all(|known| known.id != broker) {
        return Ok(Verdict::Stop(format!("broker {broker} is not a member of the cluster")));
    }
    match judge(admin, broker, admin.can_stop(broker).await?).await? {
        Verdict::Stop(_) if Instant::now() < balance_until && is_balancing(admin).await? => {
            Ok(Verdict::Wait("leaderships are returning to their preferred replicas".to_owned()))
        }
        Verdict::Stop(_) => judge(admin, broker, admin.reserve_stop(broker).await?).await,
        verdict => Ok(verdict),
    }
}

async fn is_balancing(admin: &Admin) -> Result<bool, Failure> {
    let health = admin.health().await?;
    Ok(health.status == HealthStatus::Healthy && health.returning_leaders > 0)
}

async fn judge(admin: &Admin, broker: BrokerId, check: CanStop) -> Result<Verdict, Failure> {
    if check.can_stop {
        return Ok(Verdict::Stop(check.summary));
    }
    if let Some(risk) = check.risks.iter().find(|risk| !is_permanent(&risk.reason)) {
        return Ok(Verdict::Wait(format!("{}: {}", check.summary, risk.reason)));
    }
    // A Raft group may have two voters only until a third has caught up.
    let health = admin.health().await?;
    Ok(match health.status {
        HealthStatus::Healthy => Verdict::Stop(format!(
            "only Raft groups with fewer than three replicas need broker {broker}"
        )),
        _ => Verdict::Wait(format!("{}: {}", check.summary, health.summary)),
    })
}

/// Whether a risk remains even with every replica in sync. Brokers report that only in this text.
fn is_permanent(reason: &str) -> bool {
    ["needs 1 of 1 replicas, but 0 would remain", "needs 2 of 2 replicas, but 1 would remain"]
        .contains(&reason)
}

async fn is_unknown(host: &str) -> bool {
    matches!(timeout(LOOKUP_TIMEOUT, lookup_host((host, 0))).await, Ok(Err(err)) if is_no_name(&err))
}

/// Tells `EAI_NONAME` from a DNS outage. The standard library exposes only the message.
fn is_no_name(err: &io::Error) -> bool {
    let message = err.to_string();
    message.ends_with("not known") || message.ends_with("Name does not resolve")
}

/// Tracks since when a condition has held at every check.
#[derive(Default)]
struct Streak(Option<Instant>);

impl Streak {
    /// Records a check, and returns whether the condition has held for [`STREAK_TIMEOUT`].
    fn lasts(&mut self, holds: bool) -> bool {
        self.0 = holds.then(|| self.0.unwrap_or_else(Instant::now));
        self.0.is_some_and(|since| since.elapsed() >= STREAK_TIMEOUT)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_dns_outage_is_not_a_deleted_name() {
        let lookup = |cause: &str| {
            is_no_name(&io::Error::other(format!("failed to lookup address information: {cause}")))
        };
        assert!(lookup("Name or service not known") && lookup("Name does not resolve"));
        assert!(!lookup("Temporary failure in name resolution") && !lookup("Try again"));
    }

    #[test]
    fn one_check_that_fails_ends_a_streak() {
        let mut streak = Streak(Instant::now().checked_sub(STREAK_TIMEOUT));
        assert!(streak.lasts(true));
        assert!(!streak.lasts(false));
        assert!(!streak.lasts(true));
    }
}
