//! A broker's Raft node, which hosts all of its replicas and runs the tasks that they share.
//!
//! [`Node::open`] starts the tasks below, and the broker then opens each of its [`replicas`]. Every
//! task covers all Raft groups, so an idle Raft group needs no timers of its own.
//!
//! - [`failover`] reacts to peers that fail or return.
//! - [`heartbeats`] sends the coalesced heartbeats, and [`pace`] notices when the node is slow.
//! - [`maintenance`] and [`compaction`] clean the logs.
//! - [`disk_monitor`] watches the free space, and [`recovery`] handles corruption and data loss.
//!   [`missing_files`] notices deleted segments, and [`problems`] names what they all have found.

pub(crate) mod bootstrap;
mod clock_skew;
pub(crate) mod compaction;
mod disk_monitor;
pub(crate) mod error;
mod failover;
mod heartbeats;
mod log_creator;
mod log_opening;
mod maintenance;
mod missing_files;
mod pace;
mod problems;
pub(crate) mod recovery;
mod recycling;
mod release;
mod replica_locks;
mod replicas;
mod services;
pub(crate) mod settings;
mod shutdown;
pub(crate) mod status;
mod waits;

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::{Arc, Mutex, OnceLock, RwLock};
use std::time::Duration;

use futures_util::future::FutureExt;
use tidelog_log::disk::Disk;
use tidelog_log::{self as log, CacheBudget, Log, VotesLog};
use tidelog_remote::Bucket;
use tidelog_types::opaque::Opaque;
use tidelog_types::sync::{MutexExt, RwLockExt};
use tidelog_types::{NodeId, RaftGroupId, Timestamp};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::Instant;

use self::clock_skew::AgreedClock;
use self::error::Error;
use self::log_creator::LogCreator;
use self::problems::Problems;
use self::recovery::power_loss::CatchUpLogs;
use self::recovery::unsafe_recovery::Recovery;
use self::recovery::{divergence, prefix_repair, scrub};
use self::replica_locks::ReplicaLocks;
use self::settings::NodeConfig;
use crate::coordinator::Coordinator;
use crate::environment::ticker::Ticker;
use crate::environment::{Environment, executor};
use crate::link::fence::Fence;
use crate::link::heartbeat_tracker::HeartbeatTracker;
use crate::link::peer::{Pace, Probing};
use crate::link::peers::{Peers, panic_among};
use crate::link::server::{Introduce, RaftServer};
use crate::partition::Partition;
use crate::partition::settings::{Configs, LatestConfigs};
use crate::replica::Replica;
use crate::replica::recovery_slots::RecoverySlots;
use crate::store::disk_space::DiskSpace;
use crate::store::space_budget::SpaceBudget;
use crate::throttle::Throttle;
use crate::throttle::background::BackgroundThrottle;
use crate::throttle::learners::LearnerThrottle;
use crate::throttle::proposals::ProposalSlots;

/// A handle to a broker's Raft node. Clones refer to the same node.
#[derive(Clone, Debug)]
pub struct Node {
    shared: Opaque<Arc<Shared>>,
}

#[derive(derive_more::Debug)]
// The replicas refer back to this struct, so printing them would recurse forever.
#[debug("Shared {{ config: {config:?}, .. }}")]
struct Shared {
    config: NodeConfig,
    env: Environment,
    run: u64,
    ticker: Ticker,
    votes: Arc<VotesLog>,
    recovery: Recovery,
    cache: Arc<CacheBudget>,
    reads: Option<Arc<Throttle>>,
    background: Arc<BackgroundThrottle>,
    producers_max: Arc<AtomicU32>,
    may_merge: AtomicBool,
    proposals: Arc<ProposalSlots>,
    started: Instant,
    peers: Arc<Peers>,
    heartbeats: Arc<HeartbeatTracker>,
    recovery_slots: Arc<RecoverySlots>,
    pace: Mutex<Pace>,
    configs: OnceLock<Arc<dyn Configs>>,
    bucket: OnceLock<Arc<Bucket>>,
    groups: RwLock<BTreeMap<RaftGroupId, Arc<Hosted>>>,
    scrubber: scrub::Scrubber,
    compacted: compaction::Counters,
    /// The Raft groups under repair. Two concurrent repairs would corrupt the directory.
    repairing: Mutex<BTreeSet<RaftGroupId>>,
    behind: CatchUpLogs,
    /// Takes the Raft groups whose replica has committed entries that the leader lacks.
    diverged: mpsc::Sender<RaftGroupId>,
    /// Why the node cannot continue.
    fatal: OnceLock<String>,
    /// One lock per Raft group, so that opening, closing and deleting its replica never overlap.
    replica_locks: ReplicaLocks,
    log_creator: Arc<LogCreator>,
    /// Whether the node has begun to stop.
    is_closing: AtomicBool,
    is_opening: AtomicBool,
    stopped: watch::Sender<bool>,
    /// The state of the disk.
    space: watch::Sender<DiskSpace>,
    /// The space on the disk, once known.
    measured: watch::Sender<Option<tidelog_log::disk::Measurement>>,
    /// Makes the disk monitor measure at once.
    measurement_wanted: tokio::sync::Notify,
    budget: Arc<SpaceBudget>,
    problems: Problems,
    /// The skew-corrected clock that all Raft groups use.
    clocks: Arc<AgreedClock>,
    /// Whether the local clock was skewed at the last check.
    clock_was_skewed: AtomicBool,
    tasks: Mutex<JoinSet<()>>,
}

/// An open replica.
#[derive(Debug)]
struct Hosted {
    replica: Arc<Replica>,
    kind: Kind,
}

impl Hosted {
    fn log(&self) -> Arc<Log> {
        Arc::clone(&self.replica.log)
    }
}

/// The kind of Raft group that a replica belongs to. For a partition or a coordinator, it also
/// holds the handle through which the broker uses the replica.
#[derive(Debug)]
enum Kind {
    Metadata,
    Partition(Partition),
    Coordinator(Coordinator),
}

impl Node {
    /// Opens `votes.log` and starts the node's tasks. The caller then opens each replica.
    ///
    /// # Errors
    /// `votes.log` is corrupt or belongs to another node.
    pub async fn open(config: NodeConfig, mut env: Environment) -> Result<Self, Error> {
        let ticker = Ticker::from_now();
        let probing = Probing { every: config.probe, missed: config.probe_missed, ticker };
        let (disk, executor) = (Arc::clone(&env.disk), Arc::clone(&env.executor));
        let fence = Arc::new(Fence::open(disk, config.data_dir.clone(), executor).await?);
        let (peers, died) = Peers::new(
            config.node,
            config.cluster_id.clone(),
            config.address.clone().unwrap_or_default(),
            &env,
            probing,
            LearnerThrottle::new(config.learn_rate_max),
            fence,
        );
        let clocks = Arc::new(AgreedClock::new(env.clock, Arc::clone(&peers)));
        env.clock = Arc::clone(&clocks) as _;
        let (disk, flusher) = (Arc::clone(&env.disk), Arc::clone(&env.flusher));
        let (path, node) = (config.data_dir.join("votes.log"), config.node);
        let votes = executor::run(&*env.executor, move || {
            check_votes_exist(&*disk, &path)?;
            VotesLog::open(disk, path, flusher, node)
        });
        let votes = votes
            .await?
            .map_err(|source| Error::Log { what: "this broker's Raft votes".to_owned(), source })?;
        let (scrubber, suspects) = scrub::Scrubber::new();
        let (diverged, divergences) = mpsc::channel(divergence::REPORTS_MAX);
        let shared = Arc::new(Shared {
            diverged,
            fatal: OnceLock::new(),
            scrubber,
            compacted: compaction::Counters::default(),
            repairing: Mutex::default(),
            behind: CatchUpLogs::default(),
            run: (env.entropy)(),
            ticker,
            cache: Arc::new(CacheBudget::new(config.tail_cache_bytes as u64)),
            reads: Throttle::new(config.read_rate_max).map(Arc::new),
            background: BackgroundThrottle::new(config.bulk),
            producers_max: Arc::default(),
            may_merge: AtomicBool::new(false),
            proposals: Arc::new(ProposalSlots::new(peers.hooks())),
            started: Instant::now(),
            budget: SpaceBudget::new(config.free_min),
            problems: Problems::default(),
            config,
            env,
            votes,
            recovery: Recovery::default(),
            peers,
            heartbeats: Arc::default(),
            recovery_slots: Arc::default(),
            pace: Mutex::default(),
            configs: OnceLock::new(),
            bucket: OnceLock::new(),
            groups: RwLock::new(BTreeMap::new()),
            replica_locks: ReplicaLocks::default(),
            log_creator: Arc::default(),
            is_closing: AtomicBool::new(false),
            is_opening: AtomicBool::new(false),
            stopped: watch::Sender::new(false),
            space: watch::Sender::new(DiskSpace::default()),
            measured: watch::Sender::default(),
            measurement_wanted: tokio::sync::Notify::new(),
            clocks,
            clock_was_skewed: AtomicBool::new(false),
            tasks: Mutex::new(JoinSet::new()),
        });
        let node = Self { shared: Opaque::new(Arc::clone(&shared)) };
        node.detect_power_loss().await?;
        // Start the tasks last. They keep the node alive, so they would run forever if this function
        // then failed or was cancelled. They are boxed, so that tokio's task code is compiled once
        // for all of them instead of once for each.
        let mut tasks = shared.tasks.locked();
        tasks.spawn(failover::follow_deaths(Arc::clone(&shared), died).boxed());
        tasks.spawn(failover::follow_returns(Arc::clone(&shared)).boxed());
        tasks.spawn(maintenance::clean(Arc::clone(&shared)).boxed());
        tasks.spawn(maintenance::age_cache(Arc::clone(&shared)).boxed());
        tasks.spawn(recycling::delete_when_low(Arc::clone(&shared)).boxed());
        tasks.spawn(heartbeats::send_heartbeats(Arc::clone(&shared)).boxed());
        tasks.spawn(pace::monitor(Arc::clone(&shared)).boxed());
        tasks.spawn(compaction::compact(Arc::clone(&shared)).boxed());
        tasks.spawn(maintenance::save_votes(Arc::clone(&shared)).boxed());
        tasks.spawn(failover::hand_over_when_full(Arc::clone(&shared)).boxed());
        tasks.spawn(failover::hand_over_when_cut(Arc::clone(&shared)).boxed());
        tasks.spawn(scrub::scrub(Arc::clone(&shared), suspects).boxed());
        tasks.spawn(prefix_repair::repair_prefixes(Arc::clone(&shared)).boxed());
        tasks.spawn(divergence::quarantine_diverged(node.clone(), divergences).boxed());
        tasks.spawn(missing_files::report_missing_segments(Arc::clone(&shared)).boxed());
        tasks.spawn(disk_monitor::monitor_disk(Arc::clone(&shared)).boxed());
        Ok(node)
    }

    /// This node's id.
    #[must_use]
    pub fn id(&self) -> NodeId {
        self.shared.config.node
    }

    /// The wall-clock time. If this node's clock is far from most other brokers', returns the
    /// median of all clocks.
    #[must_use]
    pub fn now(&self) -> Timestamp {
        self.shared.env.clock.now()
    }

    /// The node's shared ticker. Frequent periodic tasks should use it, so that an idle process
    /// wakes less often.
    #[must_use]
    pub fn ticker(&self) -> Ticker {
        self.shared.ticker
    }

    /// The gRPC service for the internal listener.
    #[must_use]
    pub fn service(&self, introduce: Arc<dyn Introduce>) -> RaftServer {
        let Shared { config, run, stopped, .. } = &**self.shared;
        let (cluster_id, groups) = (config.cluster_id.clone(), Arc::clone(&self.shared));
        RaftServer::new(config.node, cluster_id, groups, introduce, *run, stopped.subscribe())
    }

    /// Sets the source of the latest partition configurations. Without one, each partition uses the
    /// configuration that it was last given.
    pub fn set_configs(&self, configs: Arc<dyn Configs>) {
        // Setting the source fails only on a second call, and the broker calls this once, at
        // startup.
        let _ = self.shared.configs.set(configs);
    }

    /// Sets the object store. Call this once, before any partition is opened.
    pub fn set_bucket(&self, bucket: Arc<Bucket>) {
        self.shared.bucket.get_or_init(|| bucket);
    }

    /// The object store, if the node has one.
    #[must_use]
    pub fn bucket(&self) -> Option<&Arc<Bucket>> {
        self.shared.bucket.get()
    }

    /// Lets the partitions that this node leads admit up to `max` recent producers. Call this only once
    /// the cluster has reached [`FeatureLevel::PRODUCERS`](tidelog_types::FeatureLevel::PRODUCERS).
    pub fn set_producers_max(&self, max: u32) {
        self.shared.producers_max.store(max, Ordering::Relaxed);
    }

    /// Lets compaction merge segments. Call this only once the cluster has reached
    /// [`FeatureLevel::MERGING`](tidelog_types::FeatureLevel::MERGING).
    pub fn enable_merging(&self) {
        self.shared.may_merge.store(true, Ordering::Relaxed);
    }

    /// Lets small writes share one fsync of the journal while at least `partitions_min` partitions
    /// get them, or never if it is 0, which is the default. Call this only once the cluster has
    /// reached [`FeatureLevel::JOURNAL_REUSE`](tidelog_types::FeatureLevel::JOURNAL_REUSE).
    pub fn enable_journal(&self, partitions_min: usize) {
        let journal = self.shared.votes.journal();
        journal.set_logs_min((partitions_min > 0).then_some(partitions_min));
        journal.enable_reuse(Arc::clone(&self.shared.env.entropy));
    }

    /// Sets the addresses of the brokers' internal listeners.
    pub fn set_addresses(&self, addresses: BTreeMap<NodeId, String>) {
        self.shared.peers.set_addresses(addresses);
    }

    /// Completes with the reason when one of the node's tasks panics, or the metadata replica has to
    /// be repaired. The node does not recover from either, so the caller should exit. Cancel safe.
    pub async fn panicked(&self) -> String {
        loop {
            let fatal = self.shared.fatal.get().cloned();
            let of_node = fatal.or_else(|| panic_among(&mut self.shared.tasks.locked()));
            if let Some(reason) = of_node.or_else(|| self.shared.peers.panicked()) {
                return reason;
            }
            self.shared.ticker.tick(PANIC_CHECK_INTERVAL).await;
        }
    }

    /// Runs one round of log cleaning now. For tests.
    pub async fn clean_now(&self) {
        maintenance::clean_once(&self.shared).await;
    }

    fn log_config(&self, segment_bytes: u64) -> log::Config {
        log::Config { segment_bytes, ..log::Config::new(Arc::clone(&self.shared.cache)) }
    }

    /// The log settings of the metadata and coordinator Raft groups.
    fn commands_log_config(&self) -> log::Config {
        self.log_config(self.shared.config.commands_segment_bytes)
    }
}

impl Shared {
    fn log_env(&self) -> log::Env {
        log::Env {
            disk: Arc::clone(&self.env.disk),
            data: self.config.data_dir.clone(),
            votes: Arc::clone(&self.votes),
            flusher: Arc::clone(&self.env.flusher),
            generations: Arc::clone(&self.env.entropy),
        }
    }
}

/// Fails if `votes.log` is missing from a data directory that has been used. A new file would replay no
/// journal, and would keep the operator from restoring the old one.
fn check_votes_exist(disk: &dyn Disk, path: &Path) -> Result<(), log::OpenError> {
    let metadata = path.with_file_name(RaftGroupId::METADATA.to_string());
    if !matches!((disk.exists(path), disk.exists(&metadata)), (Ok(false), Ok(true))) {
        return Ok(());
    }
    let reason = "the file is missing; restore it, or empty the directory and let the broker rejoin the \
                  cluster without its data";
    Err(log::OpenError::Corrupt {
        path: path.to_owned(),
        position: 0,
        index: None,
        reason: reason.to_owned(),
    })
}

/// How often to check whether a task has panicked.
const PANIC_CHECK_INTERVAL: Duration = Duration::from_secs(1);

impl Shared {
    fn groups(&self) -> std::sync::RwLockReadGuard<'_, BTreeMap<RaftGroupId, Arc<Hosted>>> {
        self.groups.read_locked()
    }

    /// Runs blocking work on the node's executor.
    async fn blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> std::io::Result<T> {
        executor::run(&*self.env.executor, work).await
    }

    fn latest_configs(&self) -> LatestConfigs {
        LatestConfigs::new(self.configs.get().cloned())
    }

    fn replicas(&self) -> Vec<Arc<Replica>> {
        self.groups().values().map(|hosted| Arc::clone(&hosted.replica)).collect()
    }

    fn replica(&self, group: RaftGroupId) -> Option<Arc<Replica>> {
        self.groups().get(&group).map(|hosted| Arc::clone(&hosted.replica))
    }

    fn log_of(&self, group: RaftGroupId) -> Option<Arc<Log>> {
        self.groups().get(&group).map(|hosted| hosted.log())
    }
}
