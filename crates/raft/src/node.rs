//! A broker's Raft node, which hosts all of its replicas and runs the tasks that they share.

mod beats;
mod behind;
mod clocks;
mod compact;
mod creating;
mod founding;
mod groups;
mod opening;
mod recover;
mod repair;
mod scrub;
mod spares;
mod upkeep;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::io;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, OnceLock, PoisonError, RwLock};
use std::time::Duration;

use futures_util::future::{BoxFuture, join_all};
use tidelog_log as log;
use tidelog_log::{CacheBudget, Log, VotesLog};
use tidelog_proto::v1;
use tidelog_proto::v1::raft_request::Body as Ask;
use tidelog_proto::v1::raft_response::Body as Answer;
use tidelog_types::{GroupId, NodeId, Term, Timestamp};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::timeout;
use tonic::Status;
use tracing::warn;

use crate::bulk::Bulk;
use crate::cadence::Cadence;
use crate::coordinator::Coordinator;
use crate::environment::{Environment, NodeConfig};
use crate::executor::{self, Executor};
use crate::fence::Fence;
use crate::link::peer::{PeerStatus, Probing};
use crate::link::reachability::{OneWayLink, Reachability};
use crate::link::server::{Groups, Introduce, Port, RaftServer};
use crate::pace::Pace;
use crate::partition::{Configs, Newest, Partition};
use crate::peers::{Peers, panic_among};
use crate::pulse::Pulse;
use crate::replica::{Campaigner, Member};
use crate::space::{self, DiskSpace};
use crate::throttle::Throttle;

use creating::Creating;
use opening::Opening;

pub use compact::{COMPACT_INFLATE_BYTES_MAX, Compacting};
pub use founding::Founding;
pub use recover::{RecoverError, Standing, Turn};
pub use repair::{Refilled, RepairError};
pub(crate) use scrub::Suspect;
pub use scrub::{ScrubReport, Scrubbing, SteppedOut};

/// How long a peer may take to accept a request to campaign.
const CAMPAIGN_PATIENCE: Duration = Duration::from_millis(500);

/// Why a node or a replica failed to start.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The vote journal or a log cannot be opened.
    #[error("cannot open the log of {what}")]
    Log {
        /// Which log: a Raft group's id, or a description.
        what: String,
        /// The cause.
        source: log::OpenError,
    },
    /// The replica's files are corrupt or partly missing, so it must not vote.
    #[error("replica {group} is quarantined: {reason}")]
    Quarantined {
        /// The replica's Raft group.
        group: GroupId,
        /// A description of the damage.
        reason: String,
        /// Whether [`Node::refill`] can repair the replica: its vote is intact and it lacks only
        /// entries.
        is_repairable: bool,
    },
    /// openraft failed to start.
    #[error("cannot start the replica of {group}: {reason}")]
    Engine {
        /// The replica's Raft group.
        group: GroupId,
        /// The error from openraft.
        reason: String,
    },
    /// The disk or a thread failed.
    #[error("{0}")]
    Io(#[from] io::Error),
}

/// A node's counters since it started.
#[derive(Clone, Copy, Debug, Default)]
#[non_exhaustive]
pub struct Stats {
    /// The number of completed `fdatasync` calls.
    pub fdatasync_calls: u64,
    /// The bytes that those calls made durable.
    pub synced_bytes: u64,
    /// The number of open replicas.
    pub groups: usize,
    /// The number of open replicas that are quiesced.
    pub groups_asleep: usize,
    /// The bytes that the scrubber has read.
    pub scrubbed_bytes: u64,
    /// The number of corruptions found.
    pub damage_found: u64,
    /// The number of corruptions and whole replicas repaired.
    pub damage_repaired: u64,
    /// The bytes that compaction has freed.
    pub compacted_bytes: u64,
    /// The records that compaction has removed.
    pub compacted_records: u64,
}

/// A handle to a broker's Raft node. Clones refer to the same node.
#[derive(Clone, Debug)]
pub struct Node {
    shared: Arc<Shared>,
}

struct Shared {
    config: NodeConfig,
    env: Environment,
    run: u64,
    cadence: Cadence,
    votes: Arc<VotesLog>,
    /// The nodes that were declared permanently lost.
    fence: Arc<Fence>,
    recovery: recover::Recovery,
    cache: Arc<CacheBudget>,
    reads: Option<Arc<Throttle>>,
    bulk: Arc<Bulk>,
    peers: Arc<Peers>,
    pulse: Arc<Pulse>,
    configs: OnceLock<Arc<dyn Configs>>,
    groups: RwLock<BTreeMap<GroupId, Arc<Hosted>>>,
    scrubber: scrub::Scrubber,
    compacted: compact::Counters,
    /// The Raft groups under repair. Two concurrent repairs would corrupt the directory.
    refilling: Mutex<BTreeSet<GroupId>>,
    behind: behind::Behind,
    /// Serializes opening, closing and deleting each replica.
    opening: Opening,
    creating: Arc<Creating>,
    stopped: watch::Sender<bool>,
    /// The state of the disk.
    space: watch::Sender<DiskSpace>,
    /// The free bytes on the disk, once known.
    free: watch::Sender<Option<u64>>,
    /// The skew-corrected clock that all Raft groups use.
    clocks: Arc<clocks::AgreedClock>,
    /// Whether the local clock was skewed at the last check.
    clock_was_off: AtomicBool,
    tasks: Mutex<JoinSet<()>>,
}

impl fmt::Debug for Shared {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // The replicas refer back to this struct, so printing them would recurse forever.
        f.debug_struct("Shared").field("config", &self.config).finish_non_exhaustive()
    }
}

/// An open replica.
#[derive(Debug)]
struct Hosted {
    port: Arc<dyn Port>,
    member: Arc<dyn Member>,
    kind: Kind,
}

/// The kind of a Raft group, with its public handle.
#[derive(Debug)]
enum Kind {
    Metadata,
    Partition(Partition),
    Coordinator(Coordinator),
}

impl Node {
    /// Opens the vote journal and starts the node's tasks. The caller then opens each replica.
    ///
    /// # Errors
    /// The vote journal is corrupt or belongs to another node.
    pub async fn open(config: NodeConfig, mut env: Environment) -> Result<Self, Error> {
        let cadence = Cadence::from_now();
        let probing = Probing { every: config.probe, missed: config.probe_missed, cadence };
        let connector = Arc::clone(&env.connector);
        let (disk, executor) = (Arc::clone(&env.disk), Arc::clone(&env.executor));
        let fence = Arc::new(Fence::open(disk, config.data_dir.clone(), executor).await?);
        let (peers, died) = Peers::new(
            config.node,
            config.cluster_id.clone(),
            config.address.clone().unwrap_or_default(),
            connector,
            probing,
            Pace::new(config.learn_rate_max),
            Arc::clone(&fence),
        );
        let clocks = Arc::new(clocks::AgreedClock::new(env.clock, Arc::clone(&peers)));
        env.clock = Arc::clone(&clocks) as _;
        let (disk, flusher) = (Arc::clone(&env.disk), Arc::clone(&env.flusher));
        let (path, node) = (config.data_dir.join("votes.log"), config.node);
        let votes =
            executor::run(&*env.executor, move || VotesLog::open(disk, path, flusher, node));
        let votes =
            votes.await?.map_err(|source| Error::Log { what: "the votes".to_owned(), source })?;
        let (scrubber, suspects) = scrub::Scrubber::new();
        let shared = Arc::new(Shared {
            scrubber,
            compacted: compact::Counters::default(),
            refilling: Mutex::default(),
            behind: behind::Behind::default(),
            run: (env.entropy)(),
            cadence,
            cache: Arc::new(CacheBudget::new(config.tail_cache_bytes as u64)),
            reads: Throttle::new(config.read_rate_max).map(Arc::new),
            bulk: Bulk::new(config.bulk),
            config,
            env,
            votes,
            fence,
            recovery: recover::Recovery::default(),
            peers,
            pulse: Arc::default(),
            configs: OnceLock::new(),
            groups: RwLock::new(BTreeMap::new()),
            opening: Opening::default(),
            creating: Arc::default(),
            stopped: watch::Sender::new(false),
            space: watch::Sender::new(DiskSpace::default()),
            free: watch::Sender::default(),
            clocks,
            clock_was_off: AtomicBool::new(false),
            tasks: Mutex::new(JoinSet::new()),
        });
        {
            let mut tasks = shared.tasks.lock().unwrap_or_else(PoisonError::into_inner);
            tasks.spawn(upkeep::follow_deaths(Arc::clone(&shared), died));
            tasks.spawn(upkeep::follow_returns(Arc::clone(&shared)));
            tasks.spawn(upkeep::clean(Arc::clone(&shared)));
            tasks.spawn(spares::give_up_when_low(Arc::clone(&shared)));
            tasks.spawn(beats::beat(Arc::clone(&shared)));
            tasks.spawn(compact::compact(Arc::clone(&shared)));
            tasks.spawn(upkeep::save_votes(Arc::clone(&shared)));
            tasks.spawn(upkeep::hand_over_when_full(Arc::clone(&shared)));
            tasks.spawn(scrub::scrub(Arc::clone(&shared), suspects));
            tasks.spawn(space::follow(shared.watched_disk(), shared.space.clone()));
        }
        let node = Self { shared };
        node.begin_life().await?;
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
    pub fn cadence(&self) -> Cadence {
        self.shared.cadence
    }

    /// The gRPC service for the internal listener.
    #[must_use]
    pub fn service(&self, introduce: Arc<dyn Introduce>) -> RaftServer {
        let shared = &self.shared;
        let groups: Arc<dyn Groups> = Arc::clone(shared) as _;
        RaftServer::new(
            shared.config.node,
            shared.config.cluster_id.clone(),
            groups,
            introduce,
            shared.run,
            shared.stopped.subscribe(),
        )
    }

    /// Sets the source of the latest partition configurations. Without one, each partition uses the
    /// configuration that it was last given.
    pub fn set_configs(&self, configs: Arc<dyn Configs>) {
        // This is called once, at startup.
        let _ = self.shared.configs.set(configs);
    }

    /// Sets the addresses of the brokers' internal listeners.
    pub fn set_addresses(&self, addresses: BTreeMap<NodeId, String>) {
        self.shared.peers.set_addresses(addresses);
    }

    /// Returns the nodes that respond to probes, including this one.
    #[must_use]
    pub fn live(&self) -> BTreeSet<NodeId> {
        self.shared.peers.live()
    }

    /// The pairs of brokers that can connect in only one direction.
    #[must_use]
    pub fn one_way_links(&self) -> Vec<OneWayLink> {
        self.shared.peers.reachability.one_way_links()
    }

    /// Whether `node` can connect to a majority of `voters`, as a leader must.
    #[must_use]
    pub fn reaches_quorum(&self, node: NodeId, voters: &[NodeId]) -> bool {
        self.shared.peers.reachability.reaches_quorum(node, voters)
    }

    /// Watches the liveness of all peers.
    #[must_use]
    pub fn liveness_changes(&self) -> watch::Receiver<BTreeMap<NodeId, PeerStatus>> {
        self.shared.peers.liveness()
    }

    /// The free bytes on this node's disk at the last check, or `None` before the first.
    #[must_use]
    pub fn free_bytes(&self) -> Option<u64> {
        *self.shared.free.borrow()
    }

    /// The state of this node's disk.
    #[must_use]
    pub fn space(&self) -> DiskSpace {
        *self.shared.space.borrow()
    }

    /// Whether this node is fit to lead partitions. It is not if:
    ///
    /// - its disk is nearly full or hangs;
    /// - its metadata replica has failed, so it would miss changes to its partitions; or
    /// - its clock may be far ahead, since a leader's timestamps decide when records expire.
    #[must_use]
    pub fn should_lead(&self) -> bool {
        !self.shared.is_low_on_space() && !self.shared.is_clock_in_doubt()
    }

    /// Returns the nodes whose wall clock is far from the majority's, or far ahead if there is no
    /// majority.
    #[must_use]
    pub fn clocks_off(&self) -> BTreeSet<NodeId> {
        self.shared.clocks_off()
    }

    /// Returns the nodes that have reported that they are unfit to lead, possibly including this
    /// one.
    #[must_use]
    pub fn unfit_to_lead(&self) -> BTreeSet<NodeId> {
        let me = (!self.should_lead()).then_some(self.id());
        self.shared.peers.unfit_to_lead().into_iter().chain(me).collect()
    }

    /// Returns the nodes that are unfit to lead because of their storage. They should not get new
    /// replicas either.
    #[must_use]
    pub fn low_on_space(&self) -> BTreeSet<NodeId> {
        let me = self.shared.is_low_on_space().then_some(self.id());
        self.shared.peers.low_on_space().into_iter().chain(me).collect()
    }

    /// Returns the node's counters.
    #[must_use]
    pub fn stats(&self) -> Stats {
        let flushed = self.shared.votes.stats();
        let scrubbed = &self.shared.scrubber.counters;
        let of = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        let groups = self.shared.groups();
        Stats {
            scrubbed_bytes: of(&scrubbed.bytes),
            damage_found: of(&scrubbed.found),
            damage_repaired: of(&scrubbed.repaired),
            compacted_bytes: of(&self.shared.compacted.bytes),
            compacted_records: of(&self.shared.compacted.records),
            fdatasync_calls: flushed.syncs(),
            synced_bytes: flushed.synced_bytes(),
            groups: groups.len(),
            groups_asleep: groups.values().filter(|hosted| hosted.member.sleeps()).count(),
        }
    }

    /// Takes the queue of corrupt replicas that the caller must quarantine. Only the first call
    /// returns it.
    #[must_use]
    pub fn stepping_out(&self) -> Option<mpsc::Receiver<SteppedOut>> {
        self.shared.scrubber.outs()
    }

    /// Scrubs a whole log now, at `rate` bytes per second, and repairs any corruption. Returns
    /// `None` if the replica is not open.
    pub async fn scrub(&self, group: GroupId, rate: u64) -> Option<ScrubReport> {
        self.shared.scrub_group(group, rate).await
    }

    /// Completes with the reason when one of the node's tasks panics. The task is not restarted, so
    /// the caller should exit. Cancel safe.
    pub async fn panicked(&self) -> String {
        loop {
            let of_node = {
                let mut tasks = self.shared.tasks.lock().unwrap_or_else(PoisonError::into_inner);
                panic_among(&mut tasks)
            };
            if let Some(reason) = of_node.or_else(|| self.shared.peers.panicked()) {
                return reason;
            }
            self.shared.cadence.tick(LOOK_FOR_PANICS_EVERY).await;
        }
    }

    /// Transfers all leaderships and stops the replicas, waiting at most `within`. Then stops the
    /// node's tasks.
    pub async fn shutdown(&self, within: Duration) {
        let members: Vec<_> =
            self.shared.groups().values().map(|hosted| Arc::clone(&hosted.member)).collect();
        let live = self.live();
        let orderly = async {
            join_all(members.iter().map(|member| member.hand_over(&live, &*self.shared))).await;
            join_all(members.iter().map(|member| member.stop())).await;
        };
        let is_orderly = timeout(within, orderly).await.is_ok();
        if is_orderly {
            spares::give_up(&self.shared).await;
        }
        // Flush the lazily recorded commit indexes and durable marks.
        self.shared.votes.tick();
        let logs = self.shared.groups().values().map(|hosted| hosted.port.log()).collect();
        self.let_go();
        if is_orderly {
            self.end_life(logs).await;
        } else {
            warn!("shutdown timed out before all leaderships were transferred");
        }
    }

    fn let_go(&self) {
        self.shared.stopped.send_replace(true);
        self.shared.tasks.lock().unwrap_or_else(PoisonError::into_inner).abort_all();
        self.shared.peers.close();
        self.shared.groups.write().unwrap_or_else(PoisonError::into_inner).clear();
    }

    /// Stops without notifying the peers, as in a crash. For tests.
    #[doc(hidden)]
    pub async fn abandon(&self) {
        let members = self.shared.members();
        self.let_go();
        join_all(members.iter().map(|member| member.stop())).await;
    }

    /// Runs one round of log cleaning now. For tests.
    #[doc(hidden)]
    pub async fn clean_now(&self) {
        upkeep::clean_once(&self.shared).await;
    }

    fn log_config(&self, segment_bytes: u64) -> log::Config {
        log::Config { segment_bytes, ..log::Config::new(Arc::clone(&self.shared.cache)) }
    }

    /// The log settings of the metadata and coordinator Raft groups.
    fn commands_log_config(&self) -> log::Config {
        self.log_config(self.shared.config.commands_segment_bytes)
    }

    fn log_env(&self) -> log::Env {
        log::Env {
            disk: Arc::clone(&self.shared.env.disk),
            data: self.shared.config.data_dir.clone(),
            votes: Arc::clone(&self.shared.votes),
            flusher: Arc::clone(&self.shared.env.flusher),
            generations: Arc::clone(&self.shared.env.entropy),
        }
    }
}

/// How often to check whether a task has panicked.
const LOOK_FOR_PANICS_EVERY: Duration = Duration::from_secs(1);

impl Shared {
    fn watched_disk(&self) -> space::Watched {
        space::Watched {
            disk: Arc::clone(&self.env.disk),
            executor: Arc::clone(&self.env.executor),
            dir: self.config.data_dir.clone(),
            free_min: self.config.free_min,
            votes: Arc::clone(&self.votes),
            flusher: Arc::clone(&self.env.flusher),
            free: self.free.clone(),
            cadence: self.cadence,
        }
    }

    fn groups(&self) -> std::sync::RwLockReadGuard<'_, BTreeMap<GroupId, Arc<Hosted>>> {
        self.groups.read().unwrap_or_else(PoisonError::into_inner)
    }

    fn newest_configs(&self) -> Newest {
        Newest::new(self.configs.get().cloned())
    }

    fn members(&self) -> Vec<Arc<dyn Member>> {
        self.groups().values().map(|hosted| Arc::clone(&hosted.member)).collect()
    }
}

impl Groups for Shared {
    fn pulse(&self) -> &Pulse {
        &self.pulse
    }

    fn reachability(&self) -> &Reachability {
        &self.peers.reachability
    }

    fn port(&self, group: GroupId) -> Option<Arc<dyn Port>> {
        self.groups().get(&group).map(|hosted| Arc::clone(&hosted.port))
    }

    fn executor(&self) -> Arc<dyn Executor> {
        Arc::clone(&self.env.executor)
    }

    fn log_behind(&self, group: GroupId) -> Option<Arc<Log>> {
        self.behind.find(group)
    }

    fn is_shut_out(&self, node: NodeId) -> bool {
        self.fence.is_out(node)
    }

    fn survey(
        &self,
        asked: v1::SurveyRequest,
    ) -> BoxFuture<'_, Result<v1::SurveyResponse, Status>> {
        self.surveyed(asked)
    }

    fn met(&self, node: NodeId, address: &str) {
        self.peers.met(node, address);
    }

    fn is_low_on_space(&self) -> bool {
        let metadata = self.member(GroupId::METADATA);
        *self.space.borrow() != DiskSpace::Enough || metadata.is_some_and(|it| it.has_failed())
    }

    fn is_clock_in_doubt(&self) -> bool {
        self.clocks.is_doubtful()
    }

    fn clock(&self) -> Timestamp {
        self.clocks.own()
    }

    fn takes_records(&self) -> bool {
        *self.space.borrow() < DiskSpace::VeryLow
    }

    fn is_full(&self) -> bool {
        *self.space.borrow() >= DiskSpace::Full
    }
}

impl Campaigner for Shared {
    fn hangs(&self) -> bool {
        *self.space.borrow() == DiskSpace::Hangs
    }

    fn campaign(&self, group: GroupId, voter: NodeId) -> BoxFuture<'_, bool> {
        Box::pin(async move {
            let Some(connection) = self.peers.get(voter).connection() else { return false };
            let ask = Ask::Campaign(v1::Campaign {});
            let call = connection.control.call(group.to_bytes().to_vec(), ask);
            let answer = timeout(CAMPAIGN_PATIENCE, call).await;
            let body = answer.ok().and_then(Result::ok).and_then(|answer| answer.body);
            matches!(body, Some(Answer::Transfer(reply)) if reply.refusal.is_empty())
        })
    }

    fn is_live(&self, node: NodeId) -> bool {
        self.peers.live().contains(&node)
    }

    fn learn(&self, group: GroupId, term: Term, nodes: BTreeSet<NodeId>) {
        self.peers.pace.learn(group, term, nodes);
    }
}
