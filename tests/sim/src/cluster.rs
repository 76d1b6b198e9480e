//! The simulated hosts: brokers, which can crash and restart, and clients.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};

use tidelog_broker::Broker;
use tidelog_broker::config::{ByteSize, Config, HostPort, InitialBroker, Span};
use tidelog_log::sim::CrashPlan;
use tidelog_types::BrokerId;
use turmoil::Sim;

use crate::dice::{Dice, mix};
use crate::disk::TracedDisk;
use crate::flusher::SimFlusher;
use crate::grouping::SESSION;
use crate::index_store::IndexStore;
use crate::kafka;
use crate::network::HostNetwork;
use crate::plan::Plan;
use crate::replacing::Approval;
use crate::surroundings::{self, SimClock};
use crate::tiering::SimStore;
use crate::trace::Trace;

/// The data directory on each broker's disk.
pub(crate) const DATA_DIR: &str = "/data";

/// The replication factor of the coordinators, and of all partitions in runs that change brokers or
/// move replicas.
pub(crate) const REPLICAS: u32 = 3;

/// The number of consumer group coordinators: enough to span several brokers.
pub(crate) const COORDINATORS: u32 = 2;

/// The port of each broker's gRPC listener for clients.
pub(crate) const GRPC_PORT: u16 = 7071;

/// The port of each broker's listener for other brokers.
pub(crate) const INTERNAL_PORT: u16 = 7171;

/// The port of each broker's metrics.
pub(crate) const HTTP_PORT: u16 = 8071;

/// The name of the host on which the clients run.
pub(crate) const CLIENTS: &str = "clients";

/// The name of the host that runs a broker.
pub(crate) fn host(id: u32) -> String {
    format!("broker-{id}")
}

/// A broker's usual `storage.free_min`. Some brokers reject writes before the disk is full, and the
/// others run into ENOSPC.
pub(crate) const fn free_min(id: u32) -> u64 {
    if id.is_multiple_of(2) { 256 << 10 } else { 0 }
}

/// Returns the bootstrap addresses: the initial brokers and those that the operator has `added`.
pub(crate) fn bootstrap(plan: &Plan, added: &BTreeSet<u32>, port: u16) -> Vec<String> {
    let all: BTreeSet<u32> = plan.first_ids().chain(added.iter().copied()).collect();
    all.into_iter().map(|id| format!("{}:{port}", host(id))).collect()
}

/// Storms: periods in which the operator repeats one administrative action.
#[derive(Clone, Debug, Default)]
pub(crate) struct Storms {
    /// Leadership transfers.
    pub(crate) transfers: Storm,
    /// Replica moves.
    pub(crate) moves: Storm,
}

/// Counts the active storms of one kind.
#[derive(Clone, Debug, Default)]
pub(crate) struct Storm {
    on: Arc<AtomicU32>,
    /// Whether any of them has had an effect.
    raged: Arc<AtomicBool>,
}

impl Storm {
    pub(crate) fn begin(&self) {
        self.on.fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn end(&self) {
        self.on.fetch_sub(1, Ordering::Relaxed);
    }

    /// Whether any storm is active.
    pub(crate) fn is_on(&self) -> bool {
        self.on.load(Ordering::Relaxed) > 0
    }

    /// Records that the cluster carried out a request of the storm.
    pub(crate) fn rages(&self) {
        self.raged.store(true, Ordering::Relaxed);
    }

    /// Whether the cluster has carried out a request since the last call.
    pub(crate) fn raged(&self) -> bool {
        self.raged.swap(false, Ordering::Relaxed)
    }
}

/// A broker's machine: the state that survives a restart of the process.
#[derive(Clone, Debug)]
pub(crate) struct Machine {
    /// The broker's id.
    pub(crate) id: u32,
    /// The name of its host.
    pub(crate) name: String,
    pub(crate) disk: TracedDisk,
    pub(crate) flusher: Arc<SimFlusher>,
    pub(crate) clock: SimClock,
    pub(crate) index: IndexStore,
    pub(crate) network: HostNetwork,
    /// The operator's storms, shared by all machines.
    pub(crate) storms: Storms,
    /// Whether the machine exists. False before its broker joins and after it is decommissioned.
    pub(crate) is_there: bool,
    /// Whether the broker's process is running.
    pub(crate) runs: bool,
    /// Whether the disk has failed since the process started, so replicas may have stopped.
    pub(crate) hurt: bool,
    /// Whether the process may exit on its own, because of a disk fault or because the broker joins
    /// or leaves the cluster.
    pub(crate) may_end: bool,
    /// Whether the process exited on its own.
    gave_up: Arc<AtomicBool>,
}

impl Machine {
    /// Adds the machines of `plan` to `sim`, each with an empty disk. Only the initial brokers
    /// start running.
    pub(crate) fn all(
        plan: &Plan,
        sim: &mut Sim<'_>,
        storms: &Storms,
        store: &SimStore,
        trace: &Trace,
    ) -> Vec<Self> {
        let machines = plan.ids().map(|id| {
            Self::new(plan, host(id), config(id, plan, host), sim, storms.clone(), store, trace)
        });
        let mut machines: Vec<_> = machines.collect();
        for (machine, bytes) in machines.iter_mut().zip(plan.estate.iter().flat_map(|it| &it.disks))
        {
            machine.disk.set_known_size(*bytes);
            machine.may_end = true;
        }
        let first = plan.brokers as usize;
        machines[first..].iter_mut().for_each(|machine| machine.take_away(sim));
        machines
    }

    /// Adds the host `name` to `sim`, and starts its broker.
    pub(crate) fn new(
        plan: &Plan,
        name: String,
        config: Config,
        sim: &mut Sim<'_>,
        storms: Storms,
        store: &SimStore,
        trace: &Trace,
    ) -> Self {
        let id = config.broker().0;
        let machine = Self {
            id,
            name: name.clone(),
            disk: TracedDisk::new(&name, trace.clone()),
            flusher: SimFlusher::new(Dice::new(plan.seed, &name), plan.flush_ms_max),
            index: IndexStore::new(plan.seed, &name),
            clock: SimClock::default(),
            network: HostNetwork::new(&name, trace.clone()).with_store(store.for_broker(id)),
            storms,
            is_there: true,
            runs: true,
            hurt: false,
            may_end: plan.roster.as_ref().is_some_and(|roster| roster.changes(id)),
            gave_up: Arc::default(),
        };
        let (machine_of_host, seed) = (machine.clone(), plan.seed);

        let (lives, trace) = (AtomicU64::new(0), trace.clone());
        sim.host(name.clone(), move || {
            let life = lives.fetch_add(1, Ordering::Relaxed);
            let seed = mix(seed ^ mix(u64::from(id) << 32 | life));
            let env = surroundings::of_broker(seed, &machine_of_host);
            let (name, trace) = (name.clone(), trace.clone());
            let gave_up = Arc::clone(&machine_of_host.gave_up);
            gave_up.store(false, Ordering::Relaxed);
            let config = config.clone();
            async move {
                let ended = match Broker::builder(config, env).start().await {
                    Ok(broker) => broker.wait().await.map_err(|err| err.to_string()),
                    Err(err) => Err(err.to_string()),
                };
                // The process exited. The fault injector restarts it when the fault ends.
                trace.line(format_args!("broker {name} ended: {ended:?}"));
                gave_up.store(true, Ordering::Relaxed);
                std::future::pending().await
            }
        });
        machine
    }

    /// Kills the process if it is running.
    pub(crate) fn kill(&mut self, sim: &mut Sim<'_>) {
        if std::mem::take(&mut self.runs) {
            sim.crash(self.name.as_str());
            self.disk.kill();
            self.hurt = false;
        }
    }

    /// Cuts the power. `plan` decides what happens to unsynced data.
    pub(crate) fn lose_power(&mut self, sim: &mut Sim<'_>, plan: CrashPlan) {
        if std::mem::take(&mut self.runs) {
            sim.crash(self.name.as_str());
            self.disk.lose_power(plan);
            self.hurt = false;
        }
    }

    /// Kills the process and wipes its disk.
    pub(crate) fn lose_disk(&mut self, sim: &mut Sim<'_>) {
        self.kill(sim);
        self.disk.wipe();
    }

    /// Whether the process exited on its own and has not been restarted.
    pub(crate) fn has_given_up(&self) -> bool {
        self.runs && self.gave_up.load(Ordering::Relaxed)
    }

    /// Whether the process exited without an injected cause. Returns true only once.
    pub(crate) fn ended_for_nothing(&mut self) -> bool {
        let ended = self.has_given_up() && !self.may_end;
        self.may_end |= ended;
        ended
    }

    /// Kills the process if it is running, then starts it.
    pub(crate) fn restart(&mut self, sim: &mut Sim<'_>) {
        self.kill(sim);
        self.start(sim);
    }

    /// Commissions the machine and starts its process.
    pub(crate) fn set_up(&mut self, sim: &mut Sim<'_>) {
        self.is_there = true;
        self.start(sim);
    }

    /// Kills the process and decommissions the machine.
    pub(crate) fn take_away(&mut self, sim: &mut Sim<'_>) {
        self.kill(sim);
        self.is_there = false;
    }

    /// Starts the process, unless it is running or the machine does not exist.
    pub(crate) fn start(&mut self, sim: &mut Sim<'_>) {
        if self.is_there && !std::mem::replace(&mut self.runs, true) {
            sim.bounce(self.name.as_str());
        }
    }
}

/// Returns the configuration of broker `id`. Initial brokers bootstrap the cluster and the others
/// join it. `host` names the hosts of its cluster.
pub(crate) fn config(id: u32, plan: &Plan, host: fn(u32) -> String) -> Config {
    let at = |host: &str, port| HostPort { host: host.to_owned(), port };
    let initial = |id| InitialBroker { id: BrokerId(id), address: at(&host(id), INTERNAL_PORT) };
    let mut config = Config {
        broker_id: Some(id),
        data_dir: PathBuf::from(DATA_DIR),
        rack: plan.racks.then(|| plan.rack(id)),
        initial_brokers: plan.first_ids().map(initial).collect(),
        ..Config::default()
    };
    // A new broker with an odd id keeps the initial brokers' list, which then serves as its seeds.
    if id > plan.brokers && id.is_multiple_of(2) {
        let seeds = std::mem::take(&mut config.initial_brokers);
        config.seeds = seeds.into_iter().map(|first| first.address).collect();
    }
    config.groups.coordinators = COORDINATORS;
    config.storage.free_min = ByteSize(plan.free_min(id));
    // Some brokers throttle reads and writes.
    if id.is_multiple_of(3) {
        config.storage.read_rate_max = ByteSize::mib(4);
        config.limits.partition_rate_max = ByteSize::mib(1);
    }
    config.storage.clean_every = Span::ms(1_000);
    config.storage.scrub_every = Span::ms(4_000);
    config.storage.commands_segment = ByteSize(plan.commands_segment_bytes);
    config.raft.probe = Span(plan.probe);
    config.raft.sleep_after = Span(plan.sleep_after);
    let listener = &mut config.listener;
    for (listener, port) in [
        (&mut listener.client, GRPC_PORT),
        (&mut listener.internal, INTERNAL_PORT),
        (&mut listener.http, HTTP_PORT),
    ] {
        listener.bind = at("0.0.0.0", port);
        listener.advertised = Some(at(&host(id), port));
    }
    let mut settings = config;
    settings.replicas.auto_replace = plan.replacement == Some(Approval::Automatic);
    // The cluster must exist before the faults begin.
    settings.raft.bootstrap_wait = Some(Span::ms(0));
    // Brokers use the journal always, only while several partitions are written, or never.
    settings.journal.partitions_min = (id + plan.brokers + plan.partitions) % 3;
    // A small cache evicts all the time, and makes the logs store their late entries early.
    if (id + plan.partitions).is_multiple_of(2) {
        settings.storage.tail_cache = ByteSize(16 << 10);
    }
    if let Some(estate) = &plan.estate {
        settings.replicas.respread_after = Span(estate.stable_for);
    }
    settings.mirror.sources_dir = Some(concat!(env!("CARGO_MANIFEST_DIR"), "/sources").into());
    settings.remote.url = plan.tiering.then(|| "file:///simulated".to_owned());
    settings.remote.delete_after = Span::ms(2_000);
    settings.remote.offsets_every = Span::ms(5_000);
    settings.security.insecure = true;
    if plan.kafka.is_some() || plan.mirror || plan.forgets_producers {
        settings.kafka.bind = Some(at("0.0.0.0", kafka::PORT));
        settings.kafka.advertised = Some(at(&host(id), kafka::PORT));
        settings.kafka.group_initial_rebalance_delay = Span::ms(500);
        settings.kafka.group_session_timeout = Span(SESSION);
    }
    settings
}
