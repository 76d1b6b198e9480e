//! `tidelog cluster health`: reports dead brokers and offline or under-replicated partitions.

use std::io;
use std::process::ExitCode;
use std::time::Duration;

use clap::Args;
use serde::Serialize;
use tidelog_client::Client;
use tidelog_client::admin::{self, BrokerDescription, Health, HealthStatus};
use tidelog_terminal::connection::connect;
use tidelog_terminal::moment::now;
use tidelog_terminal::{Exit, Failure, Globals, Interrupt, Output, Page, Zone};
use tidelog_types::{Timestamp, TopicPartition};
use tokio::time::{sleep, timeout};

use super::outage::Outage;
use super::reachability;

/// How often `--watch` polls.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// How long listing the brokers, and then asking one for its warnings, may each delay the report.
const WARNINGS_TIMEOUT: Duration = Duration::from_secs(1);
const KIND: &str = "cluster.health";
/// The maximum number of partitions named in text output. JSON lists all that the broker returns.
const NAMES_MAX: usize = 10;

/// Arguments of `cluster health`.
#[derive(Args, Debug)]
pub struct HealthArgs {
    /// Keep checking and print every change, until Ctrl-C
    #[arg(short, long)]
    watch: bool,
    /// Keep checking, and exit with 0 once the cluster is healthy
    #[arg(long)]
    exit_when_healthy: bool,
    /// Like --exit-when-healthy, but also wait until leaderships have returned to their preferred replicas
    #[arg(long, conflicts_with = "exit_when_healthy")]
    exit_when_balanced: bool,
}

/// The cluster's health, as one of its brokers sees it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct HealthView {
    healthy: bool,
    /// `healthy`, `degraded`, `unavailable`, or `unreachable` if no broker responded.
    status: &'static str,
    summary: String,
    answered_by: Option<u32>,
    controller: Option<u32>,
    dead_brokers: Vec<u32>,
    /// For each dead broker, the progress of rebuilding its replicas on other brokers.
    outages: Vec<Outage>,
    /// How long a broker may be down before its replicas are rebuilt elsewhere, or 0 if automatic
    /// rebuilds are off. `null` if no broker is dead or the value is unknown.
    rebuild_after_ms: Option<u64>,
    low_on_space: Vec<u32>,
    clocks_off: Vec<u32>,
    slow_brokers: Vec<u32>,
    /// How many leaderships are yet to return to their preferred replicas.
    returning_leaders: u32,
    one_way_links: Vec<OneWayLink>,
    awaited_brokers: Vec<AwaitedBroker>,
    replacements: Vec<Replacement>,
    partitions: u32,
    leaderless_count: u32,
    under_replicated_count: u32,
    leaderless: Vec<String>,
    under_replicated: Vec<String>,
    /// The partitions that have reached `partition.max.bytes`.
    full_count: u32,
    full: Vec<String>,
    /// Problems that don't affect the status, such as a listener that admits anyone.
    warnings: Vec<String>,
}

/// Broker `from` cannot connect to broker `to`, although the opposite direction works.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
struct OneWayLink {
    from: u32,
    to: u32,
}

/// An absent broker that Raft groups wait for.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
struct AwaitedBroker {
    broker: u32,
    raft_groups: u32,
    /// The names of the first few.
    names: Vec<String>,
}

/// A broker that has lost its disk.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
struct Replacement {
    broker: u32,
    /// Whether it waits to be admitted.
    waiting: bool,
    /// The number of replicas that it has yet to copy.
    refilling: u32,
    advice: String,
}

/// Runs `cluster health`.
pub async fn run(globals: &Globals, args: &HealthArgs) -> Result<ExitCode, Failure> {
    if args.watch || args.exit_when_healthy || args.exit_when_balanced {
        return watch(globals, args).await;
    }
    let health = fetch(&connect(globals).await?).await?;
    health.print(globals.output())?;
    Ok(health.exit())
}

/// Prints the health whenever it changes. An unreachable cluster counts as unhealthy, not as an
/// error, so that scripts can wait for a cluster to start.
async fn watch(globals: &Globals, args: &HealthArgs) -> Result<ExitCode, Failure> {
    let mut interrupt = Interrupt::listen_with_stdout()?;
    let mut shown = None;
    let mut client = None;
    let mut has_waited = false;
    loop {
        let health = refresh(globals, &mut client).await;
        let mut health = health.unwrap_or_else(|failure| HealthView::unreachable(&failure));
        let exit = health.exit();
        let returning = health.returning_leaders;
        let is_done =
            health.healthy && (args.exit_when_healthy || args.exit_when_balanced && returning == 0);
        if shown.as_ref().is_none_or(|shown| !health.is_equivalent(shown)) {
            // Collecting the warnings connects to every broker, so only do it for a printed report.
            if let Some(client) = &client {
                health.add_warnings(client).await;
            }
            health.print(globals.output())?;
            shown = Some(health);
        }
        if args.exit_when_balanced && returning > 0 && !std::mem::replace(&mut has_waited, true) {
            eprintln!(
                "waiting: leaderships are returning to their preferred replicas ({returning} left)"
            );
        }
        if is_done {
            return Ok(ExitCode::SUCCESS);
        }
        if interrupt.race(sleep(POLL_INTERVAL)).await.is_none() {
            return Ok(exit);
        }
    }
}

async fn refresh(globals: &Globals, client: &mut Option<Client>) -> Result<HealthView, Failure> {
    let connected = match client.take() {
        Some(client) => client,
        None => connect(globals).await?,
    };
    let health = connected.admin().health().await?.into();
    *client = Some(connected);
    Ok(health)
}

/// Fetches the cluster's health.
pub async fn fetch(client: &Client) -> Result<HealthView, Failure> {
    let mut view = HealthView::from(client.admin().health().await?);
    view.add_warnings(client).await;
    Ok(view)
}

/// Returns `None` if the broker is too old to have warnings, or the caller may not see them.
async fn security_warnings(
    client: &Client,
    broker: Option<&BrokerDescription>,
) -> Option<Vec<String>> {
    let described =
        timeout(WARNINGS_TIMEOUT, client.security().describe_at(&broker?.address)).await;
    Some(described.ok()?.ok()?.warnings)
}

impl From<Health> for HealthView {
    fn from(health: Health) -> Self {
        let status = match health.status {
            HealthStatus::Healthy => "healthy",
            HealthStatus::Degraded => "degraded",
            _ => "unavailable",
        };
        let names = |list: &[TopicPartition]| list.iter().map(ToString::to_string).collect();
        let links = health.one_way_links.iter();
        Self {
            healthy: health.status == HealthStatus::Healthy,
            status,
            summary: health.summary,
            answered_by: Some(health.answered_by.0),
            controller: health.controller.map(|broker| broker.0),
            dead_brokers: health.dead_brokers.into_iter().map(|broker| broker.0).collect(),
            outages: health.outages.into_iter().map(Outage::from).collect(),
            rebuild_after_ms: health.rebuild_after.map(|after| after.as_millis() as u64),
            low_on_space: health.low_on_space.into_iter().map(|broker| broker.0).collect(),
            clocks_off: health.clocks_off.into_iter().map(|broker| broker.0).collect(),
            slow_brokers: health.slow_brokers.into_iter().map(|broker| broker.0).collect(),
            full_count: health.full_count,
            full: names(&health.full),
            returning_leaders: health.returning_leaders,
            one_way_links: links
                .map(|link| OneWayLink { from: link.from.0, to: link.to.0 })
                .collect(),
            awaited_brokers: health.awaited_brokers.iter().map(AwaitedBroker::from).collect(),
            replacements: health.replacements.into_iter().map(Replacement::from).collect(),
            partitions: health.partitions,
            leaderless_count: health.leaderless_count,
            under_replicated_count: health.under_replicated_count,
            leaderless: names(&health.leaderless),
            under_replicated: names(&health.under_replicated),
            warnings: [
                health.queue_warnings,
                health.mirror_warnings,
                health.remote_warnings,
                health.limit_warnings,
                health.storage_warnings,
                health.placement_warnings,
            ]
            .concat(),
        }
    }
}

impl HealthView {
    fn unreachable(failure: &Failure) -> Self {
        Self { status: "unreachable", summary: failure.to_string(), ..Self::default() }
    }

    /// Adds the security warnings of the broker that responded, and the brokers that this machine
    /// cannot reach.
    async fn add_warnings(&mut self, client: &Client) {
        let Ok(Ok(cluster)) = timeout(WARNINGS_TIMEOUT, client.admin().cluster()).await else {
            return;
        };
        let responder = cluster.brokers.iter().find(|broker| Some(broker.id.0) == self.answered_by);
        let (security, unreachable) = tokio::join!(
            security_warnings(client, responder),
            reachability::warnings(&cluster.brokers)
        );
        self.warnings.extend(security.unwrap_or_default());
        self.warnings.extend(unreachable);
    }

    /// Compares two reports, ignoring progress, which broker responded, and its own warnings.
    fn is_equivalent(&self, other: &Self) -> bool {
        let without_timers = |view: &Self| Self {
            answered_by: None,
            warnings: Vec::new(),
            outages: view.outages.iter().map(Outage::without_timers).collect(),
            returning_leaders: 0,
            ..view.clone()
        };
        without_timers(self) == without_timers(other)
    }

    fn exit(&self) -> ExitCode {
        if self.healthy { ExitCode::SUCCESS } else { Exit::Unhealthy.into() }
    }

    fn print(&self, output: Output) -> io::Result<()> {
        output.item(KIND, self, |zone| self.page(now(), zone))
    }

    fn page(&self, now: Timestamp, zone: Zone) -> Page {
        let names = |ids: &[u32]| ids.iter().map(ToString::to_string).collect::<Vec<_>>().join(" ");
        let properties = [
            ("dead brokers", names(&self.dead_brokers)),
            ("full or failing disks", names(&self.low_on_space)),
            ("clock skew", names(&self.clocks_off)),
            ("offline", abbreviate(&self.leaderless, self.leaderless_count)),
            ("under-replicated", abbreviate(&self.under_replicated, self.under_replicated_count)),
            ("at partition.max.bytes", abbreviate(&self.full, self.full_count)),
        ];
        let page = Page::new()
            .verdict(self.healthy, format!("{}: {}", self.status, self.summary))
            .properties(properties.into_iter().filter(|(_, names)| !names.is_empty()));
        let page = self.one_way_links.iter().fold(page, |page, link| page.sentence(link.line()));
        let outages = self.outages.iter().map(|it| it.line(self.rebuild_after_ms, now, zone));
        let advice = self.replacements.iter().map(|replacement| replacement.advice.clone());
        let warnings = self.warnings.iter().map(|warning| format!("warning: {warning}"));
        let awaited = self.awaited_brokers.iter().map(AwaitedBroker::line);
        awaited.chain(outages).chain(advice).chain(warnings).fold(page, Page::sentence)
    }
}

impl From<admin::BrokerReplacement> for Replacement {
    fn from(replacement: admin::BrokerReplacement) -> Self {
        let admin::BrokerReplacement { broker, is_waiting, refilling, advice, .. } = replacement;
        Self { broker: broker.0, waiting: is_waiting, refilling, advice }
    }
}

impl From<&admin::AwaitedBroker> for AwaitedBroker {
    fn from(awaited: &admin::AwaitedBroker) -> Self {
        let names = awaited.names.clone();
        Self { broker: awaited.broker.0, raft_groups: awaited.raft_groups, names }
    }
}

impl AwaitedBroker {
    fn line(&self) -> String {
        let (broker, names) = (self.broker, abbreviate(&self.names, self.raft_groups));
        format!(
            "broker {broker} may hold the only copy of acked records of {names}: start it, or give \
             those records up with `tidelog cluster stop-waiting {broker}`"
        )
    }
}

impl OneWayLink {
    fn line(self) -> String {
        let Self { from, to } = self;
        format!(
            "broker {from} cannot connect to broker {to}, but the opposite direction works: check \
             firewalls and the internal address of broker {to}"
        )
    }
}

/// Formats the first few of `names`, followed by "and N more" if `count`, the total, is larger.
pub(super) fn abbreviate(names: &[String], count: u32) -> String {
    let shown = names.len().min(NAMES_MAX);
    let more = (count as usize).saturating_sub(shown);
    let names = names[..shown].join(" ");
    if more == 0 { names } else { format!("{names} and {more} more") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_problems_are_listed() {
        let good = HealthView { healthy: true, status: "healthy", ..HealthView::default() };
        let shown = format!("{:?}", good.page(now(), Zone::Utc));
        assert!(!shown.contains("dead brokers"), "{shown}");
        let bad = HealthView { healthy: false, dead_brokers: vec![2, 3], ..good };
        let shown = format!("{:?}", bad.page(now(), Zone::Utc));
        assert!(shown.contains("dead brokers") && shown.contains("\"2 3\""), "{shown}");
        assert_eq!(bad.exit(), ExitCode::from(10));
    }

    #[test]
    fn a_broken_direction_is_named_in_text_and_json() {
        let one_way_links = vec![OneWayLink { from: 1, to: 2 }];
        let health = HealthView { status: "degraded", one_way_links, ..HealthView::default() };
        let text = health.page(now(), Zone::Utc).to_plain();
        assert!(text.contains("\nbroker 1 cannot connect to broker 2, "), "{text}");
        let json = serde_json::to_value(&health).unwrap();
        assert_eq!(json["one_way_links"], serde_json::json!([{"from": 1, "to": 2}]));
    }

    #[test]
    fn long_lists_are_shortened() {
        let names: Vec<String> = (0..12).map(|number| format!("t/{number}")).collect();
        assert!(abbreviate(&names, 1200).ends_with("t/9 and 1190 more"));
        assert_eq!(abbreviate(&names[..2], 2), "t/0 t/1");
        assert_eq!(abbreviate(&[], 0), "");
    }
}
