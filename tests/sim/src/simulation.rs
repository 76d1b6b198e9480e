//! One run: load with faults, then recovery, then the final checks.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use tokio::task::JoinSet;
use turmoil::Sim;

use crate::cluster::{CLIENTS, Machine, Storms};
use crate::combined::ACCOUNTED;
use crate::faults::{Injector, Kind};
use crate::figures::Figures;
use crate::grouping::MEMBERS;
use crate::history::{Changes, Shared, Shown, Violation};
use crate::invariants::{self, replicas_agree, rot_is_found};
use crate::kafka::RESUMED;
use crate::mirroring::Standby;
use crate::observer::Observer;
use crate::plan::Plan;
use crate::recovering::WorstDay;
use crate::tiering::{self, SimStore};
use crate::torn_tail_wait::TornTailWaits;
use crate::trace::Trace;
use crate::workload::Stage;
use crate::{replacing, workloads};

/// The simulation step: how far each host advances before the next one runs and messages are
/// delivered. Timers within a step still fire in order, to the millisecond. Halving the step would
/// cost a sixth more time and find nothing more.
const TICK: Duration = Duration::from_millis(2);

/// A run that continues this long after the load ends is considered hung.
const OVERTIME_MAX: Duration = Duration::from_secs(180);

/// The time limit for replicas to converge after the last write.
const AGREE_WITHIN: Duration = Duration::from_secs(60);

/// How often replicas are compared.
const COMPARE_EVERY: Duration = Duration::from_secs(1);

/// A run with fewer acks is void.
const ACKED_MIN: usize = 1_000;

/// The same limit for the appends of a run with `--only-keys`.
const KEY_VERSIONS_MIN: u64 = 100;

/// The same limit for the messages of a run with `--only-combined`.
const MESSAGES_MIN: u64 = 30;

/// A run with fewer faults is void.
const FAULTS_MIN: u32 = 3;

/// The counter of Raft groups whose torn-tail wait postponed a check.
pub(crate) const EXCUSED_WAITS: &str = "excused waits";

/// A counter's name, and its least value in a conclusive run.
type Work = (&'static str, u64);

/// The statistics of a run.
#[derive(Clone, Debug, Default)]
pub(crate) struct Report {
    acked: usize,
    read: usize,
    /// Records that readers and group members received while the load ran.
    followed: usize,
    delivered: usize,
    register_calls: usize,
    /// Acks that were verified on the disks.
    looked_up: u64,
    fired: BTreeMap<Kind, u32>,
    paired: u32,
    /// The membership changes that happened. The next two fields count those that were planned.
    changes: Changes,
    to_join: usize,
    to_leave: usize,
    /// Whether a wiped broker was admitted again.
    has_replaced: bool,
    /// The number of unsafe recoveries from a lost majority.
    worst_days: u64,
    /// What the Kafka clients did.
    kafka: Figures,
    /// What the transactional clients did.
    transactions: Figures,
    /// What the clients of the queue did.
    queues: Figures,
    /// What the clients of the versioned topic did.
    keys: Figures,
    /// What happened to the mirror.
    mirror: Figures,
    /// What happened to the object store.
    tiering: Figures,
    /// What the balancer did.
    balancer: Figures,
    /// The Raft groups in which a torn tail still blocked an election after healing.
    excused_waits: u64,
    /// The optional workloads and scenarios of the run.
    workloads: Vec<&'static str>,
    has_only_keys: bool,
    has_only_combined: bool,
    forgets_producers: bool,
    /// For a separate scenario: its description, its counters, and the counter of its work.
    scenario: Option<(String, Figures, Work)>,
    simulated: Duration,
}

impl Report {
    pub(crate) fn of_scenario(
        scenario: String,
        figures: Figures,
        work: Work,
        simulated: Duration,
    ) -> Self {
        Self { scenario: Some((scenario, figures, work)), simulated, ..Self::default() }
    }

    /// Returns why the run is void (inconclusive), if it is.
    pub(crate) fn void(&self) -> Option<String> {
        if let Some((_, figures, (work, least))) = &self.scenario {
            let has_few = figures.get(work).unwrap_or(0) < *least;
            return has_few.then(|| format!("too few {work}"));
        }
        let fired: u32 = self.fired.values().sum();
        let why = |few: bool, what: &str| few.then(|| format!("too few {what}"));
        let has_few_acks = match self.has_only_keys {
            true => self.keys.get("key versions").unwrap_or(0) < KEY_VERSIONS_MIN,
            _ if self.has_only_combined => self.queues.get(ACCOUNTED).unwrap_or(0) < MESSAGES_MIN,
            _ if self.forgets_producers => self.kafka.get(RESUMED).is_none(),
            false => self.acked < ACKED_MIN,
        };
        why(has_few_acks, "acks").or_else(|| why(fired < FAULTS_MIN, "faults"))
    }
}

impl Report {
    /// Converts the statistics to counters that can be summed over runs.
    pub(crate) fn figures(&self) -> Figures {
        if let Some((_, figures, _)) = &self.scenario {
            return figures.clone();
        }
        let mut figures = self.kafka.clone();
        figures.add(self.transactions.clone());
        figures.add(self.queues.clone());
        figures.add(self.keys.clone());
        figures.add(self.mirror.clone());
        figures.add(self.tiering.clone());
        figures.add(self.balancer.clone());
        // The report needs these figures even if no seed had Kafka clients.
        figures.count("Kafka records acked", 0);
        figures.count("Kafka records read", 0);
        figures.count("records acked", self.acked as u64);
        figures.count("records read", self.read as u64);
        figures.count("acks looked up on disks", self.looked_up);
        figures.count("faults beside others", u64::from(self.paired));
        figures.count("simulated ms", self.simulated.as_millis() as u64);
        figures.count("majorities lost for good", self.worst_days);
        for (what, count) in [
            ("records followed", self.followed),
            ("records delivered to groups", self.delivered),
            ("calls on offsets", self.register_calls),
            ("brokers to join", self.to_join),
            ("brokers joined", self.changes.joined.len()),
            ("brokers to leave", self.to_leave),
            ("brokers drained", self.changes.drained.len()),
            ("brokers removed", self.changes.removed.len()),
            ("brokers replaced", usize::from(self.has_replaced)),
            ("drains called off", self.changes.called_off as usize),
        ] {
            figures.count(what, count as u64);
        }
        figures.count(EXCUSED_WAITS, self.excused_waits);
        for workload in self.workloads.iter().filter(|_| self.void().is_none()) {
            figures.count(format!("workload {workload}"), 1);
        }
        for (kind, times) in &self.fired {
            figures.count(format!("fault {kind:?}"), u64::from(*times));
        }
        figures
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { acked, read, fired, changes, to_join, to_leave, worst_days, simulated, .. } =
            self;
        if let Some((scenario, figures, (work, _))) = &self.scenario {
            let count = figures.get(work).unwrap_or(0);
            return write!(f, "{scenario}, {count} {work} in {simulated:?}");
        }
        write!(f, "{acked} acked, {read} read, faults {fired:?}")?;
        if let Some(acked) = self.kafka.get("Kafka records acked") {
            let read = self.kafka.get("Kafka records read").unwrap_or(0);
            write!(f, ", {acked} acked and {read} read by Kafka clients")?;
        }
        if let Some(resumed) = self.kafka.get(RESUMED) {
            write!(f, ", {resumed} {RESUMED}")?;
        }
        if let Some(committed) = self.transactions.get("transactions committed") {
            write!(f, ", {committed} transactions committed")?;
        }
        if let Some(finished) = self.queues.get("jobs finished") {
            write!(f, ", {finished} jobs finished")?;
        }
        if let Some(messages) = self.queues.get(ACCOUNTED) {
            write!(f, ", {messages} {ACCOUNTED}")?;
        }
        if let Some(versions) = self.keys.get("key versions") {
            write!(f, ", {versions} key versions")?;
        }
        if to_join + to_leave > 0 {
            let Changes { joined, called_off, drained, removed, .. } = changes;
            let (joined, drained, removed) = (joined.len(), drained.len(), removed.len());
            write!(f, ", {joined} of {to_join} brokers joined, {drained} of {to_leave} drained")?;
            write!(f, " ({called_off} times called off), {removed} removed")?;
        }
        if let moves @ [_, ..] = &self.balancer.with("moves for ")[..] {
            write!(f, ", the balancer's moves {moves:?}")?;
        }
        if self.has_replaced {
            write!(f, ", a broker replaced")?;
        }
        if self.excused_waits > 0 {
            write!(f, ", {} Raft groups waited after a torn tail", self.excused_waits)?;
        }
        let day = if *worst_days > 0 { " and the worst day" } else { "" };
        write!(f, "{day} in {simulated:?}")
    }
}

/// The result of a run.
#[derive(Clone, Debug)]
pub(crate) struct Verdict {
    pub(crate) violations: Vec<Violation>,
    pub(crate) report: Report,
}

/// Runs `plan`, recording what clients observe in `history`.
pub(crate) fn run(plan: &Plan, trace: &Trace, history: &Shared) -> Verdict {
    trace.at(Duration::ZERO, format_args!("plan {plan}"));
    let mut sim = new_sim(plan, plan.end + OVERTIME_MAX);
    TornTailWaits::listen(history.clone(), plan.heal);
    let storms = Storms::default();
    let store = SimStore::new(plan, history, trace);
    let mut machines = Machine::all(plan, &mut sim, &storms, &store, trace);
    let stage = Stage {
        plan: Arc::new(plan.clone()),
        history: history.clone(),
        disks: Arc::new(machines.iter().map(|machine| machine.disk.clone()).collect()),
        storms,
        trace: trace.clone(),
        open: Arc::default(),
        done: Arc::default(),
        store,
    };
    add_clients(&stage, &mut sim);
    let mut injector = Injector::new(plan.faults.clone(), trace.clone());
    let disks = stage.disks.to_vec();
    let mut observer =
        Observer::new(trace.clone(), stage.history.clone(), disks, Arc::clone(&stage.plan));
    let worst_day = WorstDay::of(plan);
    let hung = |err| ("clients_come_to_an_end", err);
    let mut held =
        run_load(&stage, &mut sim, &mut machines, &mut injector, &mut observer).map_err(hung);
    held = held.and_then(|()| settle(&mut sim, &stage).map_err(|err| ("replicas_agree", err)));
    if let (Ok(()), Some(roster)) = (&held, &plan.roster) {
        held = roster.turn_away(&mut sim, &mut machines, &stage).map_err(hung);
    }
    let comes = held.is_ok() && worst_day.is_some();
    if let (Ok(()), Some(day)) = (&held, worst_day) {
        held = day.run(&mut sim, &mut machines, &stage).map_err(hung);
    }
    if held.is_ok() && tiering::loses_cluster(plan) {
        held = tiering::lose_cluster(&mut sim, &mut machines, &stage).map_err(hung);
    }
    if let Err((invariant, what)) = held {
        stage.history.violated(invariant, what);
    }
    let found = trace.look(|text| rot_is_found::check(observer.rotten(), text));
    stage.history.note("rot_is_found", found);
    let steered = plan.roster.as_ref().filter(|_| plan.estate.is_none());
    let history = stage.history.lock();
    let report = Report {
        acked: history.acks.len(),
        read: history.end.as_ref().map_or(0, BTreeMap::len),
        followed: history.read.len(),
        delivered: history.delivered.len(),
        register_calls: history.register.iter().filter(|it| it.shown != Shown::Unknown).count(),
        looked_up: history.looked_up,
        fired: injector.fired,
        paired: injector.paired,
        changes: history.changes.clone(),
        to_join: steered.map_or(0, |roster| roster.joins.len()),
        to_leave: steered.map_or(0, |roster| roster.leaves.len()),
        has_replaced: trace.look(|text| text.contains(replacing::ADMITTED)),
        worst_days: u64::from(comes),
        kafka: history.kafka.clone(),
        transactions: history.transactions.figures.clone(),
        queues: history.queues.clone(),
        keys: history.keys.clone(),
        mirror: history.mirror.clone(),
        tiering: history.tiering.clone(),
        balancer: history.balancer.clone(),
        has_only_keys: plan.has_only_keys,
        has_only_combined: plan.has_only_combined,
        forgets_producers: plan.forgets_producers,
        scenario: None,
        excused_waits: history.torn_tail_waits.count(),
        workloads: workloads::of(plan),
        simulated: sim.elapsed(),
    };
    Verdict { violations: invariants::check(&history, trace), report }
}

/// Creates the simulated network of `plan`. A run that takes longer than `duration_max` fails.
pub(crate) fn new_sim<'a>(plan: &Plan, duration_max: Duration) -> Sim<'a> {
    turmoil::Builder::new()
        .rng_seed(plan.seed)
        .simulation_duration(duration_max)
        .tick_duration(TICK)
        .min_message_latency(Duration::from_millis(1))
        .max_message_latency(Duration::from_millis(plan.latency_ms_max))
        .tcp_capacity(4096)
        .build()
}

/// Adds all clients on a single host. The simulation polls every host in every step, so a host per
/// client would cost as much as the clients' own work.
fn add_clients(stage: &Stage, sim: &mut Sim<'_>) {
    let stage = stage.clone();
    sim.client(CLIENTS, async move {
        let mut clients = JoinSet::new();
        clients.spawn_local(stage.clone().operate());
        clients.spawn_local(stage.clone().name_waiting_topics());
        clients.spawn_local(stage.clone().end_waits());
        let kafka = stage.plan.kafka;
        match kafka {
            Some(roles) if roles.tails => clients.spawn_local(stage.clone().read_with_kafka()),
            _ => clients.spawn_local(stage.clone().read()),
        };
        match kafka {
            Some(roles) if roles.glances => clients.spawn_local(stage.clone().glance_with_kafka()),
            _ => clients.spawn_local(stage.clone().glance()),
        };
        if let Some(estate) = &stage.plan.estate {
            clients.spawn_local(stage.clone().watch_balancer(estate.clone()));
        } else if let Some(roster) = &stage.plan.roster {
            clients.spawn_local(stage.clone().change_brokers(roster.clone()));
        }
        if let Some(approval) = stage.plan.replacement {
            clients.spawn_local(stage.clone().replace_wiped_broker(approval));
        }
        for number in 1..=stage.plan.producers {
            match kafka {
                Some(roles) if number <= roles.producers => {
                    clients.spawn_local(stage.clone().produce_with_kafka(number))
                }
                _ => clients.spawn_local(stage.clone().produce(number)),
            };
        }
        if stage.plan.groups {
            for number in 1..=MEMBERS {
                clients.spawn_local(stage.clone().use_register(number));
                match kafka {
                    Some(roles) if number <= roles.members => {
                        clients.spawn_local(stage.clone().work_with_kafka(number, roles.protocol))
                    }
                    _ => clients.spawn_local(stage.clone().work(number)),
                };
            }
            if kafka.is_some() {
                clients.spawn_local(stage.clone().read_register_with_kafka());
            }
        }
        if stage.plan.views {
            clients.spawn_local(stage.clone().write_views());
            clients.spawn_local(stage.clone().read_views());
        }
        if stage.plan.trims {
            clients.spawn_local(stage.clone().keep_ledger());
        }
        if stage.plan.keys {
            clients.spawn_local(stage.clone().run_keys());
        }
        if stage.plan.forgets_producers {
            clients.spawn_local(stage.clone().forget_producers());
        }
        if stage.plan.queues {
            clients.spawn_local(stage.clone().run_queues());
        }
        if stage.plan.combined {
            clients.spawn_local(stage.clone().run_combined());
        }
        if stage.plan.tiering {
            clients.spawn_local(stage.clone().watch_archives());
        }
        if stage.plan.mirror {
            clients.spawn_local(stage.clone().run_mirror());
        }
        if stage.plan.transactions {
            clients.spawn_local(stage.clone().run_transactions());
        }
        while let Some(ended) = clients.join_next().await {
            ended??;
        }
        Ok(())
    });
}

fn run_load(
    stage: &Stage,
    sim: &mut Sim<'_>,
    machines: &mut [Machine],
    injector: &mut Injector,
    observer: &mut Observer,
) -> Result<(), String> {
    let plan = &stage.plan;
    let mut healed = false;
    let mut standby = plan.mirror.then(|| Standby::new(stage, sim));
    loop {
        let now = sim.elapsed();
        observer.step(now);
        if !healed && now < plan.heal {
            injector.step(now, sim, machines, observer);
        } else if !healed {
            injector.heal(now, sim, machines);
            healed = true;
        }
        for machine in machines.iter_mut().filter_map(|it| it.ended_for_nothing().then_some(it.id))
        {
            let what = format!("broker {machine} at {now:?}");
            stage.history.violated("brokers_end_by_faults_alone", what);
        }
        if let Some(roster) = &plan.roster {
            roster.step(now, sim, machines, stage);
        }
        if let Some(standby) = &mut standby {
            standby.step(now, sim, stage);
        }
        if sim.step().map_err(|err| err.to_string())? {
            standby.into_iter().for_each(|standby| standby.stop(sim));
            return Ok(());
        }
    }
}

/// Runs the simulation for `time`, even if all clients have finished.
pub(crate) fn go_on(sim: &mut Sim<'_>, time: Duration) -> Result<(), String> {
    let until = sim.elapsed() + time;
    while sim.elapsed() < until {
        sim.step().map_err(|err| err.to_string())?;
    }
    Ok(())
}

/// Runs the simulation until the replicas agree.
fn settle(sim: &mut Sim<'_>, stage: &Stage) -> Result<(), String> {
    let deadline = sim.elapsed() + AGREE_WITHIN;
    let disks = stage.disks_left();
    let copies_min = |group: &str| stage.plan.voters_min(group) - usize::from(stage.plan.wipes());
    loop {
        go_on(sim, COMPARE_EVERY)?;
        match replicas_agree::check(&disks, copies_min) {
            Ok(()) => return Ok(()),
            Err(_) if sim.elapsed() < deadline => {}
            Err(what) => return Err(what),
        }
    }
}
