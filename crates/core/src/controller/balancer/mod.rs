//! The one loop that starts partition moves by itself.
//!
//! On every tick, the controller notes the [`Situation`], which needs no request. If that gives it a
//! reason, it *reviews* the cluster: it asks the brokers for their replicas' sizes, lets the
//! [planner](tidelog_metadata::plan) choose the next few moves, proposes them, and publishes a
//! [`Report`]. A cluster that needs nothing is reviewed once per `balancer.stable_for`.
//!
//! The loop keeps only timers and progress in memory. A new controller starts the timers again, and
//! continues a relief only above the high mark.

mod growth;
mod policy;
mod progress;
mod report;
mod written_off;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use tidelog_metadata::plan::{Facts, Goals, Mark, Proposal, next_moves, worst_loss};
use tidelog_metadata::{
    BalancerMode, Command, Machine, Outcome, PlannedMove, REPLICATION_FACTOR_DEFAULT_MAX,
};
use tidelog_proto::v1::Error;
use tidelog_raft::Role;
use tidelog_types::{BrokerId, CollectTree, RaftGroupId, TopicId, Tree};
use tokio::time::Instant;
use tracing::{info, warn};

use self::growth::Growth;
pub(crate) use self::policy::Policy;
use self::progress::Progress;
pub(crate) use self::report::{describe_shortfall, mode_warning};
use crate::Core;
use crate::cluster::balancer_report::Report;
use crate::cluster::lasting::Lasting;
use crate::cluster::{Cluster, unexpected};
use crate::request::task_failed;

/// How often the controller notes the situation.
const TICK: Duration = Duration::from_millis(500);

/// The pause between reviews while a goal is unmet and nothing changes.
const RETRY_PAUSE: Duration = Duration::from_secs(5);

/// A review visits every partition, so the pauses grow by their own length for this many.
const PARTITIONS_PER_PAUSE: usize = 2_000;

/// The timeout for proposing a command.
const PROPOSE_TIMEOUT: Duration = Duration::from_secs(5);

/// Runs the balancer until the broker stops.
pub(crate) async fn follow(core: Arc<Core>, cluster: Arc<Cluster>) {
    let mut balancer: Option<Balancer> = None;
    loop {
        let policy = Policy::new(&cluster.machine(), &core.config);
        cluster.node.set_learn_rate_max(policy.move_rate_max);
        let now = *cluster.metadata.leadership().borrow();
        if now.role == Role::Leader && now.ready {
            balancer.get_or_insert_with(Balancer::new).tick(&core, &cluster, policy).await;
        } else if balancer.take().is_some() {
            cluster.down_brokers.send_replace(None);
            cluster.balancer.send_replace(None);
        }
        cluster.node.ticker().tick(TICK).await;
    }
}

/// Starts planned moves, and returns how many were still valid.
pub(crate) async fn start_moves(
    cluster: &Cluster,
    moves: Vec<PlannedMove>,
    deadline: Instant,
) -> Result<usize, Error> {
    match cluster.propose(&Command::Balance { moves }, deadline).await? {
        Outcome::PartitionsMove { changed } => Ok(changed as usize),
        other => Err(unexpected(&other)),
    }
}

/// What decides whether a review is due, besides the metadata.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Situation {
    live: BTreeSet<BrokerId>,
    takers: BTreeSet<BrokerId>,
    lost: BTreeSet<BrokerId>,
    written_off: BTreeSet<BrokerId>,
    draining: BTreeSet<BrokerId>,
    /// The brokers whose disks are above the high mark.
    crowded: BTreeSet<BrokerId>,
    lacks_coordinators: bool,
    /// Whether a voter lags, which it also does while it is out of service.
    has_laggards: bool,
    goals: Goals,
}

#[derive(Debug)]
struct Balancer {
    /// Since when the same brokers have been running, with none about to stop.
    stable_since: Instant,
    situation: Situation,
    /// The metadata at the last tick, and the topics that have a move in progress there.
    machine: Arc<Machine>,
    moving: BTreeSet<TopicId>,
    /// Whether either has changed since the last review, in a way that can matter.
    has_news: bool,
    reviewed_at: Instant,
    /// How long the last review's result holds without news.
    valid_for: Duration,
    /// The factor by which the cluster's size stretches the pauses.
    stretch: u32,
    /// The brokers whose relief has begun, and needs more moves.
    relieving: BTreeSet<BrokerId>,
    /// The running brokers whose storage has failed, and the voters that are out of service.
    failed: Lasting<BrokerId>,
    broken: Lasting<(RaftGroupId, BrokerId)>,
    progress: Progress,
    growth: Growth,
}

impl Balancer {
    fn new() -> Self {
        Self {
            stable_since: Instant::now(),
            situation: Situation::default(),
            machine: Arc::default(),
            moving: BTreeSet::new(),
            has_news: false,
            reviewed_at: Instant::now(),
            valid_for: Duration::MAX,
            stretch: 1,
            relieving: BTreeSet::new(),
            failed: Lasting::new(),
            broken: Lasting::new(),
            progress: Progress::default(),
            growth: Growth::default(),
        }
    }

    async fn tick(&mut self, core: &Core, cluster: &Cluster, policy: Policy) {
        let situation = self.observe(core, cluster, &policy);
        written_off::mark_draining(cluster, &situation.written_off).await;
        super::replacement::forget_old_replicas(cluster).await;
        let is_emptying = [&situation.lost, &situation.written_off, &situation.draining]
            .iter()
            .any(|brokers| !brokers.is_empty());
        let has_changed = self.follow_metadata(cluster.machine());
        self.has_news |= has_changed && (is_emptying || situation.lacks_coordinators);
        self.has_news |= !self.moving.is_empty() || situation != self.situation;
        self.situation = situation;
        let pause = if self.has_news { TICK * (self.stretch - 1) } else { self.valid_for };
        if self.reviewed_at.elapsed() < pause.min(policy.review_every() * self.stretch) {
            return;
        }
        (self.has_news, self.valid_for) = (false, RETRY_PAUSE * self.stretch);
        if let Err(err) = self.review(core, cluster, &policy).await {
            warn!(%err, "failed to start partition moves, retrying");
            self.has_news = true;
        }
        self.reviewed_at = Instant::now();
    }

    fn observe(&mut self, core: &Core, cluster: &Cluster, policy: &Policy) -> Situation {
        let machine = cluster.machine();
        let Facts { live, failed, takers, disks, .. } = cluster.local_facts(&machine);
        self.failed.update(failed.iter().copied());
        let mut lost = policy.given_up(&self.failed);
        cluster.down_brokers.send_modify(|down| {
            let down = down.get_or_insert_with(Lasting::new);
            down.update(machine.brokers().map(|broker| broker.id).filter(|id| !live.contains(id)));
            lost.extend(policy.lost(&machine, down));
        });
        let since = self.stable_since;
        let has_restarted =
            machine.brokers().any(|broker| cluster.node.has_restarted_since(broker.node(), since));
        if live != self.situation.live || has_restarted || core.stop_reservation.is_held() {
            self.stable_since = Instant::now();
        }
        let draining = machine.brokers().filter(|broker| broker.is_draining);
        let draining = BTreeSet::from_items(draining.map(|broker| broker.id));
        let works = |id| live.contains(id) && !failed.contains(id);
        let is_awaited = |id| !works(id) && !lost.contains(id) && !draining.contains(id);
        let is_complete = !machine.brokers().any(|broker| is_awaited(&broker.id));
        let goals = policy.goals(self.stable_since.elapsed(), is_complete);
        let crowded = disks.iter().filter(|(_, disk)| disk.used() > Mark::High.on(disk, &machine));
        let factor = REPLICATION_FACTOR_DEFAULT_MAX as usize;
        let mut coordinators = machine.live_partitions_of(TopicId::CONSUMER_GROUPS);
        Situation {
            crowded: crowded.filter(|_| goals.relief).map(|(id, _)| *id).collect_tree(),
            lacks_coordinators: takers.len() >= factor
                && coordinators.any(|(_, partition)| partition.replicas.len() < factor),
            has_laggards: cluster.node.has_lagging_voters(),
            written_off: written_off::declared_lost(cluster),
            live,
            takers,
            lost,
            draining,
            goals,
        }
    }

    /// Returns whether the metadata has changed.
    fn follow_metadata(&mut self, machine: Arc<Machine>) -> bool {
        if Arc::ptr_eq(&machine, &self.machine) {
            return false;
        }
        // The last moves may have finished, which lets the next ones start.
        self.has_news |= !self.moving.is_empty();
        self.moving.extend(machine.changed_topics(&self.machine));
        self.moving.retain(|topic| {
            machine.live_partitions_of(*topic).any(|(_, partition)| !machine.is_settled(partition))
        });
        self.machine = machine;
        true
    }

    async fn review(
        &mut self,
        core: &Core,
        cluster: &Cluster,
        policy: &Policy,
    ) -> Result<(), Error> {
        let mut survey = cluster.survey_replicas().await;
        // Catch up first, so that a deposed controller does not undo a newer reassignment.
        let is_current = cluster.refresh().await.is_ok();
        let machine = cluster.machine();
        // A copy that has finished since its broker responded would count neither as used nor as incoming.
        let changed = machine.changed_topics(&survey.machine);
        if !is_current || changed.into_iter().any(|topic| self.moving.contains(&topic)) {
            self.has_news = true;
            return Ok(());
        }
        let Situation { lost, written_off, goals, .. } = self.situation.clone();
        let sizes = survey.known_sizes();
        let facts = &mut survey.facts;
        facts.lost = &lost - &(&facts.live - &facts.failed);
        self.broken.update(survey.out_of_service.iter().copied());
        facts.broken = policy.given_up(&self.broken);
        facts.written_off = written_off;
        facts.relieving.clone_from(&self.relieving);
        facts.takers.retain(|id| survey.respondents.contains(id));
        self.stretch = (1 + facts.bytes.len() / PARTITIONS_PER_PAUSE) as u32;
        let filling = self.growth.forecast(&machine, facts, &sizes, policy.stable_for);
        self.progress.update(&machine, &survey, policy.move_rate_max);
        survey.facts.blocked = self.progress.blocked(&machine);
        survey.facts.abandoned.clone_from(&self.progress.abandoned);
        let snapshot = Arc::clone(&machine);
        let planned = core.env.blocking(move || {
            let is_on = snapshot.balancer_mode() == BalancerMode::On;
            let loss = is_on.then(|| worst_loss(&snapshot, &survey.facts)).flatten();
            (next_moves(&snapshot, &survey.facts, goals), loss, survey)
        });
        let (Proposal { mut moves, shortfalls, relieving, .. }, loss, survey) =
            planned.await.map_err(task_failed)?;
        self.relieving = relieving;
        let Situation { crowded, live, has_laggards, .. } = &self.situation;
        let is_watching = (*has_laggards || !crowded.is_empty()) && live.len() > 1;
        let is_unfinished =
            !moves.is_empty() || !survey.facts.live.is_subset(&survey.respondents) || is_watching;
        moves.retain(|planned| {
            planned.to.group.topic.is_internal() || !survey.is_size_in_doubt(planned.to.group)
        });
        let mut report =
            Report::new(&machine, &self.progress, &shortfalls, loss, survey.facts.bytes);
        report.warnings.extend(filling.into_iter().take(report::WARNINGS_MAX));
        if report.warnings.is_empty() && !is_unfinished {
            self.valid_for = Duration::MAX;
        }
        cluster.balancer.send_replace(Some(Arc::new(report)));
        if !moves.is_empty() {
            moves.iter().for_each(|planned| log_move(&machine, planned));
            start_moves(cluster, moves, Instant::now() + PROPOSE_TIMEOUT).await?;
            self.has_news = true;
        }
        Ok(())
    }
}

fn log_move(machine: &Machine, planned: &PlannedMove) {
    let Some(partition) = machine.partition(planned.to.group) else { return };
    let list = |ids: &[BrokerId]| Vec::from_iter(ids.iter().map(BrokerId::to_string)).join(",");
    info!(
        name = %machine.partition_name(planned.to.group),
        from = %list(&partition.replicas),
        to = %list(&planned.to.replicas),
        reason = report::name_of(planned.reason),
        "starting a partition move"
    );
}
