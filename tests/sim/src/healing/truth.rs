//! Truth: once the real state is stable, every broker's health and metrics agree with it.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::time::Duration;

use tidelog_client::admin::{Health, HealthStatus};
use tidelog_client::{BoxError, Client, Connector, Dial, TopicPartition};
use tidelog_types::sync::MutexExt;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::sleep;
use turmoil::net::TcpStream;

use super::reality::Problems;
use super::scenario::{Breakage, Limit};
use super::{CAPPED, World};
use crate::cluster::{HTTP_PORT, host};
use crate::network::HostNetwork;
use crate::workload::now;

/// How long the real state must be the same. A follower counts as lagging after 10 s.
pub(super) const STABLE_FOR: Duration = Duration::from_secs(15);

/// A mismatch counts only if the real state stays the same for this long afterwards. The simulator
/// derives that state from acks, so a broker can notice a change first.
const CONFIRMED_AFTER: Duration = Duration::from_secs(5);

const SAMPLE_EVERY: Duration = Duration::from_secs(1);

/// Lets a client reach only one broker.
#[derive(Debug)]
pub(super) struct OneBroker {
    pub(super) network: HostNetwork,
    pub(super) address: String,
}

impl Connector for OneBroker {
    fn connect(&self, address: String) -> Dial {
        match address == self.address {
            true => self.network.connect(address),
            false => Box::pin(async { Err(io::ErrorKind::ConnectionRefused.into()) }),
        }
    }
}

/// The real problems, with the faults that cause them.
type State = (Problems, BTreeMap<u32, Breakage>, Option<(u32, u32)>);

impl World {
    /// Compares until the task is aborted.
    pub(super) async fn compare_reports(self: Arc<Self>) -> Result<(), BoxError> {
        let mut clients = Vec::new();
        for id in self.plan.ids() {
            clients.push((id, self.connect(&format!("monitor-{id}"), Some(id)).await?));
        }
        let (mut state, mut since) = (self.state(), now());
        let mut pending: Option<(Result<(), String>, Duration)> = None;
        loop {
            sleep(SAMPLE_EVERY).await;
            let sample = self.state();
            if sample != state {
                (state, since, pending) = (sample, now(), None);
            } else if let Some((found, _)) =
                pending.take_if(|(_, at)| now() >= *at + CONFIRMED_AFTER)
            {
                self.figures.locked().count("comparisons of the reports", 1);
                self.history.note("reports_are_true", found);
            } else if pending.is_none() && now() >= since + STABLE_FOR {
                let found = compare(&clients, &state, self.scenario.limit).await;
                let found = found.map_err(|what| format!("at {:?}, {what}, but {state:?}", now()));
                pending = Some((found, now()));
            }
        }
    }

    fn state(&self) -> State {
        let problems = self.real_problems();
        let reality = self.reality.locked();
        (problems, reality.broken.clone(), reality.cut)
    }
}

async fn compare(
    clients: &[(u32, Client)],
    state: &State,
    limit: Option<Limit>,
) -> Result<(), String> {
    let (real, _, cut) = state;
    // A partition that relieves itself is full for moments, which the writer's retries hide.
    let may_be_full =
        real.full.is_empty() && matches!(limit, Some(Limit::Compacted | Limit::Retained));
    let (mut pages, mut under_replicated) = (String::new(), 0);
    for (id, client) in clients.iter().filter(|(id, _)| !real.dead.contains(id)) {
        let health = client.admin().health().await;
        let mut health = health.map_err(|err| format!("broker {id} reports nothing: {err}"))?;
        health.full.retain(|partition| !may_be_full || partition.topic.as_str() != CAPPED);
        let is_cut_off = cut.is_some_and(|(one, other)| [one, other].contains(id));
        check_health(&health, state, is_cut_off)
            .map_err(|what| format!("broker {id} {what}: {health:?}"))?;
        let has_leader = |partition: &&TopicPartition| !health.leaderless.contains(partition);
        if !is_cut_off {
            under_replicated = health.under_replicated.iter().filter(has_leader).count();
        }
        pages += &scrape(*id).await.map_err(|err| format!("broker {id} has no metrics: {err}"))?;
    }
    let sum = |metric: &str| -> usize {
        let values = pages.lines().filter_map(|line| line.strip_prefix(metric)?.strip_prefix(' '));
        values.filter_map(|value| value.parse::<usize>().ok()).sum()
    };
    let measured = (
        sum("tidelog_partitions_leaderless") > 0,
        sum("tidelog_partitions_under_replicated"),
        sum("tidelog_partitions_full").saturating_sub(usize::from(may_be_full)),
    );
    if measured == (!real.offline.is_empty(), under_replicated, real.full.len()) {
        return Ok(());
    }
    Err(format!(
        "the metrics say {measured:?} beside {under_replicated} under-replicated in health"
    ))
}

/// A broker that `is_cut_off` from another cannot know what only that one reports. It may then miss a
/// problem, but must invent none, and must not call the cluster healthy.
fn check_health(
    health: &Health,
    (real, broken, cut): &State,
    is_cut_off: bool,
) -> Result<(), &'static str> {
    // Nothing is written to the coordinators, so their real state is unknown.
    let names = |partitions: &[TopicPartition]| -> BTreeSet<String> {
        let names = partitions.iter().map(ToString::to_string);
        names.filter(|name| !name.starts_with("__")).collect()
    };
    let reported = Problems {
        dead: health.dead_brokers.iter().map(|broker| broker.0).collect(),
        offline: names(&health.leaderless),
        under_replicated: names(&health.under_replicated),
        full: names(&health.full),
    };
    let says = |text: &str| health.summary.contains(text);
    let has = |breakage| broken.values().any(|other| *other == breakage);
    let is_cut =
        cut.is_some_and(|(one, other)| !real.dead.contains(&one) && !real.dead.contains(&other));
    let has_fault = is_cut || broken.values().any(|breakage| *breakage != Breakage::WriteErrors);
    let is_sound = !has_fault && real.offline.is_empty() && real.under_replicated.is_empty();
    let is_part = reported.dead == real.dead
        && reported.offline.is_subset(&real.offline)
        && reported.under_replicated.is_subset(&real.under_replicated)
        && reported.full.is_subset(&real.full);
    let names = |text, breakage| says(text) == has(breakage) || is_cut_off && has(breakage);
    let checks = [
        (reported == *real || is_cut_off && is_part, "reports other brokers or partitions"),
        (health.status != HealthStatus::Healthy || is_sound, "reports a healthy cluster"),
        (says("cannot reach each other") == is_cut, "is wrong about a cut link"),
        (names("inodes", Breakage::NoInodes), "is wrong about inodes"),
        (names("not responding", Breakage::HungDisk), "is wrong about a hung disk"),
        (!says("nearly full"), "reports a disk as nearly full"),
    ];
    checks.into_iter().try_for_each(|(holds, what)| holds.then_some(()).ok_or(what))
}

async fn scrape(id: u32) -> io::Result<String> {
    let mut stream = TcpStream::connect((host(id), HTTP_PORT)).await?;
    stream.write_all(b"GET /metrics HTTP/1.0\r\nHost: localhost\r\n\r\n").await?;
    let mut page = String::new();
    stream.read_to_string(&mut page).await?;
    Ok(page)
}
