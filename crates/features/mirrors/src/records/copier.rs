//! The task that assigns a mirror's local partitions to the source's brokers.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tidelog_core::cluster::Cluster;
use tidelog_core::partition::{Need, Serving, serving};
use tidelog_core::{Core, Error, limits};
use tidelog_types::{PartitionId, RaftGroupId, Term, Tree};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};

use super::cursor::Cursor;
use super::policies;
use super::round::{Round, in_time};
use crate::link::Link;
use crate::seeds::LocalSeed;
use crate::source::{Connection, FetchSession, Layout, Located};

/// How often the task looks for new leaderships, and for cursors whose backoff has ended.
const SCAN_INTERVAL: Duration = Duration::from_millis(250);
/// How often the source's file and metadata are read again: always, and after an error.
const REFRESH_INTERVAL: Duration = Duration::from_secs(10);
const REFRESH_INTERVAL_MIN: Duration = Duration::from_millis(500);
/// The bounds on the size that one fetch asks for.
const FETCH_BYTES_MIN: usize = 64 << 10;
const FETCH_BYTES_MAX: usize = 8 << 20;

type View = Result<(Arc<Link>, Layout), Error>;

struct Copier {
    core: Arc<Core>,
    cluster: Arc<Cluster>,
    name: String,
    /// The partitions that have a cursor, which is either in `idle` or in a task.
    owned: BTreeSet<RaftGroupId>,
    idle: Vec<Cursor>,
    /// The source's brokers that have a round in progress.
    busy: BTreeSet<String>,
    connections: BTreeMap<String, (Connection, FetchSession)>,
    view: Option<View>,
    /// When the view was last read. `None` while a task reads it.
    viewed_at: Option<Instant>,
    is_view_suspect: bool,
    tasks: JoinSet<Done>,
}

enum Done {
    Round(Round),
    /// A step of one cursor, which needs no connection.
    Step(Box<Cursor>),
    View(View),
}

/// Copies until the task is aborted.
pub(crate) async fn copy(core: Arc<Core>, cluster: Arc<Cluster>, name: String) {
    let mut confirming = std::pin::pin!(policies::keep_confirming(&core, &cluster, &name));
    let mut copier = Copier {
        core: Arc::clone(&core),
        cluster: Arc::clone(&cluster),
        name: name.clone(),
        owned: BTreeSet::new(),
        idle: Vec::new(),
        busy: BTreeSet::new(),
        connections: BTreeMap::new(),
        view: None,
        viewed_at: Some(Instant::now()),
        is_view_suspect: false,
        tasks: JoinSet::new(),
    };
    let mut scan_at = Instant::now();
    loop {
        tokio::select! {
            biased;
            () = &mut confirming => return,
            () = sleep_until(scan_at) => {
                copier.adopt_partitions();
                scan_at = Instant::now() + SCAN_INTERVAL;
            }
            Some(done) = copier.tasks.join_next() => match done {
                Ok(done) => copier.take(done),
                // The task's cursors are lost, so the supervisor must start a new copier.
                Err(err) if err.is_panic() => std::panic::resume_unwind(err.into_panic()),
                Err(_) => return,
            },
        }
        copier.start_rounds();
        copier.refresh_view();
    }
}

impl Copier {
    fn adopt_partitions(&mut self) {
        let machine = self.cluster.machine();
        for topic in
            machine.mirrors().unpromoted(&self.name).into_iter().filter_map(|id| machine.topic(id))
        {
            let source_id = machine.mirrors().mode(topic.id).map_or(0, |mode| mode.source_id);
            for number in 0..topic.partitions.len() as u32 {
                let group = RaftGroupId::new(topic.id, PartitionId(number));
                if !self.owned.contains(&group)
                    && let Some((serving, revision)) = self.copied_here(group)
                {
                    self.owned.insert(group);
                    self.idle.push(Cursor::new(&self.core, &serving, revision, source_id));
                    self.is_view_suspect = true;
                }
            }
        }
    }

    /// Returns a partition that this broker should copy now, with the revision of its write mode.
    fn copied_here(&self, group: RaftGroupId) -> Option<(Serving, u64)> {
        self.cluster.hosted.find(group).filter(|replica| replica.leads())?;
        let machine = self.cluster.machine();
        machine.mirrors().copying(group.topic)?;
        let serving = serving(&self.cluster, group, Need::Leader).ok()?;
        let writes = serving.partition().write_state();
        let is_current = writes.revision == machine.mirrors().mode(group.topic)?.revision;
        (is_current && writes.source.stop.is_empty()).then_some((serving, writes.revision))
    }

    fn tenure(&self, group: RaftGroupId) -> Option<(Term, u64)> {
        self.copied_here(group).map(|(serving, revision)| (serving.term, revision))
    }

    fn take(&mut self, done: Done) {
        match done {
            Done::Round(round) => {
                self.busy.remove(&round.address);
                if self.uses_source_of(&round.link) {
                    self.connections
                        .extend(round.connection.map(|connection| (round.address, connection)));
                }
                self.is_view_suspect |=
                    round.cursors.iter().any(|(cursor, _)| cursor.confirmed_by.is_none());
                self.idle.extend(round.cursors.into_iter().map(|(cursor, _)| cursor));
            }
            Done::Step(cursor) => self.idle.push(*cursor),
            Done::View(view) => {
                let same = view.as_ref().ok().filter(|(link, _)| self.uses_source_of(link));
                self.connections.retain(|address, _| {
                    same.is_some_and(|(_, layout)| {
                        layout.brokers.values().any(|known| known == address)
                    })
                });
                self.view = Some(view);
                self.viewed_at = Some(Instant::now());
            }
        }
    }

    fn uses_source_of(&self, other: &Link) -> bool {
        matches!(&self.view, Some(Ok((link, _))) if Arc::ptr_eq(&link.source, &other.source))
    }

    fn start_rounds(&mut self) {
        let mut by_broker = BTreeMap::<String, Vec<_>>::new();
        for cursor in std::mem::take(&mut self.idle) {
            let group = cursor.partition.group();
            if self.tenure(group) != Some(cursor.tenure) {
                self.owned.remove(&group);
            } else if let Some((cursor, at)) = self.route(cursor) {
                by_broker.entry(at.address.clone()).or_default().push((cursor, at));
            }
        }
        let Some(Ok((link, layout))) = &self.view else { return };
        // Every source broker gets an equal share of the memory, and of one second's rate limit.
        let rate = Some(self.core.config.mirror.rate_max.bytes()).filter(|rate| *rate > 0);
        let share = rate.unwrap_or(usize::MAX).min(limits::MIRROR_BYTES_MAX / 2)
            / layout.brokers.len().max(1);
        let bytes_max = share.clamp(FETCH_BYTES_MIN, FETCH_BYTES_MAX);
        for (address, mut cursors) in by_broker {
            if let Some(index) = cursors.iter().position(|(cursor, _)| cursor.is_alone) {
                cursors.swap(0, index);
                self.idle.extend(cursors.drain(1..).map(|(cursor, _)| cursor));
            }
            self.busy.insert(address.clone());
            let connection = self.connections.remove(&address);
            let round = Round { link: Arc::clone(link), address, connection, cursors, bytes_max };
            self.tasks.spawn(async { Done::Round(round.run().await) });
        }
    }

    /// Returns a cursor with its source leader if it can fetch now. Otherwise keeps it.
    fn route(&mut self, mut cursor: Cursor) -> Option<(Cursor, Located)> {
        let located = match self.view.as_ref().filter(|_| cursor.due <= Instant::now()) {
            None => None,
            Some(Err(error)) => Some(Err(error.clone())),
            Some(Ok((link, layout))) => {
                let topic = cursor.topic.as_str();
                if let Some(reason) = layout.why_gone(topic, cursor.source_id) {
                    self.is_view_suspect = true;
                    self.tasks.spawn(deny(Arc::clone(link), cursor, reason));
                    return None;
                }
                if let Some(seed) = cursor.seed(link) {
                    self.tasks.spawn(copy_locally(Arc::clone(link), cursor, seed));
                    return None;
                }
                let topic = cursor.topic.as_str();
                let number = cursor.partition.group().partition.0;
                layout
                    .topics
                    .contains_key(topic)
                    .then(|| layout.locate(topic, cursor.source_id, number))
            }
        };
        match located {
            Some(Ok(at)) if !self.busy.contains(&at.address) => return Some((cursor, at)),
            Some(Err(error)) => {
                self.is_view_suspect = true;
                cursor.finish(Err(error));
            }
            _ => {}
        }
        self.idle.push(cursor);
        None
    }

    fn refresh_view(&mut self) {
        let interval = if self.is_view_suspect { REFRESH_INTERVAL_MIN } else { REFRESH_INTERVAL };
        if self.owned.is_empty() {
            self.connections.clear();
            return;
        } else if self
            .viewed_at
            .take_if(|time| time.elapsed() >= interval || self.view.is_none())
            .is_none()
        {
            return;
        }
        let is_suspect = std::mem::take(&mut self.is_view_suspect);
        let machine = self.cluster.machine();
        let topics = BTreeSet::from_items(self.owned.iter().map(|group| group.topic));
        let topics =
            topics.into_iter().filter_map(|id| Some(machine.topic(id)?.name.to_string())).collect();
        let core = Arc::clone(&self.core);
        let name = self.name.clone();
        let view = async move {
            let link = Link::open(&core, &name).await?;
            if is_suspect {
                link.source.rotate_contacts();
            }
            let layout = link.layout(Some(topics)).await?;
            Ok((Arc::new(link), layout))
        };
        self.tasks.spawn(async { Done::View(view.await) });
    }
}

async fn deny(link: Arc<Link>, mut cursor: Cursor, reason: &str) -> Done {
    let outcome = in_time(cursor.deny(&link, reason.to_owned())).await;
    cursor.finish(outcome);
    Done::Step(Box::new(cursor))
}

async fn copy_locally(link: Arc<Link>, mut cursor: Cursor, seed: LocalSeed) -> Done {
    let outcome = in_time(cursor.copy_from(&link, &seed)).await;
    cursor.finish(outcome);
    Done::Step(Box::new(cursor))
}
