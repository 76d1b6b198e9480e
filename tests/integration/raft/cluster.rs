//! A test cluster in one process. Each node has its own listener, data directory and flusher.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use tempfile::TempDir;
use tidelog_log::sim::{CrashPlan, SimDisk};
use tidelog_proto::v1;
use tidelog_proto::v1::raft_service_server::RaftServiceServer;
use tidelog_raft::{
    Bootstrap, Clock, DiskSpace, Environment, Error, Introduce, MemberError, MemberStep, Node,
    NodeConfig, Partition, PartitionConfig, PendingAppend, ProposeError, RepairStats, ScrubConfig,
    SystemClock, Target, ThreadExecutor,
};
use tidelog_state::partition::CompactionPolicy;
use tidelog_state::partition::FirstSequence;
use tidelog_types::batch::{Builder, Codec, Info, NewRecord};
use tidelog_types::{
    Durability, NodeId, Offset, PartitionId, ProducerEpoch, ProducerId, RaftGroupId, Timestamp,
    TopicId,
};
use tokio::net::TcpListener;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, timeout};

use crate::world::{Dialer, Valve, Wires, World};

/// The timeout for anything that a test waits for.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(20);

#[derive(Debug)]
struct Nobody;

impl Introduce for Nobody {
    fn introduce(&self, _asker: &v1::IntroduceRequest) -> v1::IntroduceResponse {
        v1::IntroduceResponse::default()
    }
}

/// One running node.
pub(crate) struct Running {
    pub(crate) node: Node,
    pub(crate) partition: Partition,
    server: JoinHandle<()>,
}

/// A cluster of nodes that share one partition.
pub(crate) struct Cluster {
    pub(crate) dir: TempDir,
    pub(crate) group: RaftGroupId,
    initial_voters: BTreeSet<NodeId>,
    addresses: BTreeMap<NodeId, SocketAddr>,
    /// Nodes that start from now on know only the next incarnation of these nodes.
    pub(crate) replaced: BTreeSet<NodeId>,
    pub(crate) running: BTreeMap<NodeId, Running>,
    pub(crate) worlds: BTreeMap<NodeId, World>,
    /// Listeners of nodes that were not started yet.
    reserved: BTreeMap<NodeId, TcpListener>,
    pub(crate) wires: Wires,
    pub(crate) config: PartitionConfig,
    timings: Timings,
    /// Whether a silent node soon counts as failed. It is off unless a test cuts the network, so
    /// that a leader stays when the machine stalls. A killed node is noticed either way.
    pub(crate) detects_silence: bool,
    /// Overrides the replication rate limit for learners, in bytes per second.
    learn_rate_max: Option<u64>,
    /// Overrides how long a Raft group must be idle before it quiesces.
    pub(crate) sleep_after: Option<Duration>,
    /// A node rejects records when its disk has fewer free bytes than this.
    free_min: u64,
    /// Overrides the interval between log cleaning rounds.
    clean_every: Option<Duration>,
    /// Whether the nodes that start from now on merge segments.
    pub(crate) merges: bool,
    /// How far each node's wall clock is ahead, in milliseconds.
    pub(crate) clocks: BTreeMap<NodeId, i64>,
    /// When set, reading a clock panics.
    pub(crate) clocks_break: Arc<AtomicBool>,
    /// Off by default, because most tests trigger scrubbing themselves.
    scrubbing: ScrubConfig,
}

/// A clock that is ahead by some milliseconds, and that can be made to panic.
#[derive(Debug)]
struct OddClock {
    ahead: i64,
    breaks: Arc<AtomicBool>,
}

impl Clock for OddClock {
    fn now(&self) -> Timestamp {
        assert!(!self.breaks.load(Ordering::Relaxed), "the clock is broken");
        Timestamp(SystemClock.now().0 + self.ahead)
    }
}

/// The election timeouts of a test cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Timings {
    /// Shorter than the defaults, because tests wait for several timeouts.
    Usual,
    /// So long that no election timeout expires during a test.
    Patient,
}

impl Cluster {
    /// Starts `nodes` nodes with one partition over all of them.
    pub(crate) async fn start(nodes: u32, config: PartitionConfig) -> Self {
        let dir = TempDir::new().unwrap();
        Self::start_in(nodes, config, dir, World::real, Timings::Usual).await
    }

    /// Starts `nodes` nodes with one partition over the first three of them.
    pub(crate) async fn with_spares(nodes: u32) -> Self {
        Self::spares(nodes, None).await
    }

    /// Starts four nodes with one partition on the first three, and limits replication to learners
    /// to `learn_rate_max` bytes per second.
    pub(crate) async fn with_a_spare_at(learn_rate_max: u64) -> Self {
        Self::spares(4, Some(learn_rate_max)).await
    }

    async fn spares(nodes: u32, learn_rate_max: Option<u64>) -> Self {
        let (dir, config) = (TempDir::new().unwrap(), PartitionConfig::default());
        let mut cluster = Self::reserved_in(nodes, config, dir, World::real, Timings::Usual).await;
        cluster.initial_voters.retain(|node| node.broker.0 <= 3);
        cluster.learn_rate_max = learn_rate_max;
        cluster.start_all().await;
        cluster
    }

    /// Starts `nodes` nodes with one partition over all of them, on simulated disks.
    pub(crate) async fn simulated(nodes: u32, timings: Timings) -> Self {
        let (dir, config) = (TempDir::new().unwrap(), PartitionConfig::default());
        Self::start_in(nodes, config, dir, World::simulated, timings).await
    }

    /// Like [`Self::simulated`] with three nodes, for a test that cuts the network.
    pub(crate) async fn cuttable(timings: Timings) -> Self {
        let (dir, config) = (TempDir::new().unwrap(), PartitionConfig::default());
        let mut cluster = Self::reserved_in(3, config, dir, World::simulated, timings).await;
        cluster.detects_silence = true;
        cluster.start_all().await;
        cluster
    }

    /// Starts three nodes with small segments, on simulated disks.
    pub(crate) async fn of_small_segments() -> Self {
        Self::scrubbing(ScrubConfig { rate_max: 0, ..ScrubConfig::default() }).await
    }

    /// Like [`Self::of_small_segments`], with periodic scrubbing.
    pub(crate) async fn scrubbing(scrubbing: ScrubConfig) -> Self {
        let config = PartitionConfig { segment_bytes: 4 * 1024, ..PartitionConfig::default() };
        let (dir, timings) = (TempDir::new().unwrap(), Timings::Usual);
        let mut cluster = Self::reserved_in(3, config, dir, World::simulated, timings).await;
        cluster.scrubbing = scrubbing;
        cluster.start_all().await;
        cluster
    }

    /// Starts three voters and a spare on simulated disks, with a partition that is compacted eagerly.
    pub(crate) async fn compacting() -> Self {
        Self::compacting_above(0).await
    }

    /// Like [`Self::compacting`], with a minimum of `free_min` free bytes.
    pub(crate) async fn compacting_above(free_min: u64) -> Self {
        let compaction = Some(CompactionPolicy {
            dirty_permille_min: 0,
            lag_min: Duration::ZERO,
            lag_max: None,
            delete_retention: Duration::ZERO,
        });
        let config = PartitionConfig {
            segment_bytes: 4 * 1024,
            retention: None,
            compaction,
            ..PartitionConfig::default()
        };
        let mut cluster =
            Self::reserved_in(4, config, TempDir::new().unwrap(), World::simulated, Timings::Usual)
                .await;
        cluster.initial_voters.pop_last();
        cluster.free_min = free_min;
        cluster.clean_every = Some(Duration::from_millis(10));
        cluster.start_all().await;
        cluster
    }

    /// Starts one node with small segments and a minimum of `free_min` free bytes, on a simulated
    /// disk. It cleans its log only on request.
    pub(crate) async fn alone_above(free_min: u64) -> Self {
        let config = PartitionConfig { segment_bytes: 4 * 1024, ..PartitionConfig::default() };
        let (dir, timings) = (TempDir::new().unwrap(), Timings::Usual);
        let mut cluster = Self::reserved_in(1, config, dir, World::simulated, timings).await;
        cluster.free_min = free_min;
        cluster.clean_every = Some(Duration::from_secs(3_600));
        cluster.start_all().await;
        cluster
    }

    /// Starts `nodes` nodes on simulated disks with a minimum of `free_min` free bytes. The first three
    /// have a partition with small segments.
    pub(crate) async fn with_small_disks(nodes: u32, free_min: u64) -> Self {
        let config = PartitionConfig { segment_bytes: 4 * 1024, ..PartitionConfig::default() };
        let (dir, timings) = (TempDir::new().unwrap(), Timings::Usual);
        let mut cluster = Self::reserved_in(nodes, config, dir, World::simulated, timings).await;
        cluster.initial_voters.retain(|node| node.broker.0 <= 3);
        cluster.free_min = free_min;
        cluster.clean_every = Some(Duration::from_millis(50));
        cluster.start_all().await;
        cluster
    }

    /// Starts three nodes on simulated disks, with a partition that acks before fsync.
    pub(crate) async fn replicated() -> Self {
        Self::replicated_on(3).await
    }

    /// Like [`Self::replicated`], with the partition on the first three of `nodes` nodes.
    pub(crate) async fn replicated_on(nodes: u32) -> Self {
        let config =
            PartitionConfig { durability: Durability::Replicated, ..PartitionConfig::default() };
        let (dir, timings) = (TempDir::new().unwrap(), Timings::Usual);
        let mut cluster = Self::reserved_in(nodes, config, dir, World::simulated, timings).await;
        cluster.initial_voters.retain(|node| node.broker.0 <= 3);
        cluster.start_all().await;
        cluster
    }

    /// Starts `nodes` nodes with one partition on the first three. The partition quiesces as early
    /// as possible.
    pub(crate) async fn quiescing(nodes: u32) -> Self {
        Self::reserved(nodes).await.start_quiescing().await
    }

    /// Starts the reserved nodes as in [`Self::quiescing`].
    pub(crate) async fn start_quiescing(mut self) -> Self {
        self.initial_voters.retain(|node| node.broker.0 <= 3);
        self.sleep_after = Some(Duration::from_millis(200));
        self.start_all().await;
        self
    }

    /// Reserves addresses and disks for `nodes` nodes, without starting them.
    pub(crate) async fn reserved(nodes: u32) -> Self {
        let (dir, config) = (TempDir::new().unwrap(), PartitionConfig::default());
        Self::reserved_in(nodes, config, dir, World::real, Timings::Usual).await
    }

    async fn start_in(
        nodes: u32,
        config: PartitionConfig,
        dir: TempDir,
        world: impl Fn(&Path) -> World,
        timings: Timings,
    ) -> Self {
        let mut cluster = Self::reserved_in(nodes, config, dir, world, timings).await;
        cluster.start_all().await;
        cluster
    }

    /// A cluster id that no other test has. Nodes keep dialing a dead peer's port, which a node of
    /// another test may have taken.
    pub(crate) fn id(&self) -> String {
        self.dir.path().file_name().unwrap().to_string_lossy().into_owned()
    }

    /// Starts the nodes that were reserved.
    pub(crate) async fn start_all(&mut self) {
        for node in self.reserved.keys().copied().collect::<Vec<_>>() {
            let bootstrap = match node == NodeId::new(1, 1) {
                true => Bootstrap::Leads,
                false if self.initial_voters.contains(&node) => Bootstrap::Follows,
                false => Bootstrap::Over,
            };
            self.open(node, bootstrap).await;
        }
        let all = self.ids();
        until("all nodes know that all others live", || {
            self.running.values().all(|running| running.node.live() == all)
        })
        .await;
    }

    async fn reserved_in(
        nodes: u32,
        config: PartitionConfig,
        dir: TempDir,
        world: impl Fn(&Path) -> World,
        timings: Timings,
    ) -> Self {
        let group = RaftGroupId::new(TopicId(0xfeed << 100), PartitionId(0));
        let mut reserved = BTreeMap::new();
        for broker in 1..=nodes {
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            reserved.insert(NodeId::new(broker, 1), listener);
        }
        let initial_voters = reserved.keys().copied().collect();
        let addresses =
            reserved.iter().map(|(node, it)| (*node, it.local_addr().unwrap())).collect();
        let (running, worlds, wires) = (BTreeMap::new(), BTreeMap::new(), Wires::default());
        let mut cluster = Self {
            dir,
            group,
            initial_voters,
            addresses,
            replaced: BTreeSet::new(),
            running,
            worlds,
            reserved,
            wires,
            config,
            timings,
            detects_silence: false,
            learn_rate_max: None,
            sleep_after: None,
            free_min: 0,
            clean_every: None,
            merges: true,
            clocks: BTreeMap::new(),
            clocks_break: Arc::default(),
            scrubbing: ScrubConfig { rate_max: 0, ..ScrubConfig::default() },
        };
        for node in cluster.reserved.keys() {
            let data = cluster.data(*node);
            cluster.worlds.insert(*node, world(&data));
        }
        cluster
    }

    /// A node's data directory.
    pub(crate) fn data(&self, id: NodeId) -> PathBuf {
        self.dir.path().join(id.broker.to_string())
    }

    /// Starts a node, with `bootstrap` as its part in the partition's bootstrap.
    pub(crate) async fn open(&mut self, id: NodeId, bootstrap: Bootstrap) {
        self.try_open(id, bootstrap, async || {}).await.unwrap();
    }

    /// Starts a node, runs `meanwhile`, and then opens the node's replica.
    async fn try_open(
        &mut self,
        id: NodeId,
        bootstrap: Bootstrap,
        meanwhile: impl AsyncFnOnce(),
    ) -> Result<(), Error> {
        let (node, server) = self.open_node(id).await;
        meanwhile().await;
        let partition = self.open_partition(&node, bootstrap).await?;
        self.running.insert(id, Running { node, partition, server });
        Ok(())
    }

    /// Restarts a node whose replica is corrupt, checks that it is quarantined, then repairs and
    /// opens it. Returns how much was copied.
    pub(crate) async fn restart_damaged(&mut self, id: NodeId) -> RepairStats {
        let (node, server) = self.open_node(id).await;
        let refused = self.open_partition(&node, Bootstrap::Over).await;
        assert!(matches!(refused, Err(Error::Quarantined { .. })), "{refused:?}");
        let (copied, partition) = self.repair(&node).await;
        self.running.insert(id, Running { node, partition, server });
        copied
    }

    /// Restarts a node whose replica is quarantined, fences the `lost` nodes, and catches the
    /// replica up.
    pub(crate) async fn restart_without(&mut self, id: NodeId, lost: &BTreeSet<NodeId>) {
        let (node, server) = self.open_node(id).await;
        let refused = self.open_partition(&node, Bootstrap::Over).await;
        assert!(matches!(refused, Err(Error::Quarantined { .. })), "{refused:?}");
        node.fence_nodes(lost).await.unwrap();
        let (_, partition) = self.repair(&node).await;
        self.running.insert(id, Running { node, partition, server });
    }

    /// Restarts a node whose replica is quarantined, and repairs it while `operator` runs.
    pub(crate) async fn restart_with_operator(
        &mut self,
        id: NodeId,
        operator: impl AsyncFnOnce(&Node),
    ) {
        let (node, server) = self.open_node(id).await;
        let ((_, partition), ()) = tokio::join!(self.repair(&node), operator(&node));
        self.running.insert(id, Running { node, partition, server });
    }

    /// Restarts a node, and repairs its replica if it is quarantined.
    pub(crate) async fn restart_or_repair(&mut self, id: NodeId) {
        let (node, server) = self.open_node(id).await;
        let partition = match self.open_partition(&node, Bootstrap::Over).await {
            Ok(partition) => partition,
            Err(Error::Quarantined { is_repairable: true, .. }) => self.repair(&node).await.1,
            Err(err) => panic!("{err}"),
        };
        self.running.insert(id, Running { node, partition, server });
    }

    /// Restarts a node on a simulated disk that has no space for records until the test raises its
    /// `limit`.
    pub(crate) async fn restart_without_space(&mut self, id: NodeId) {
        self.worlds[&id].sim.as_ref().unwrap().limit(u64::MAX / 4);
        let free_min = std::mem::replace(&mut self.free_min, u64::MAX / 4 * 3);
        let (node, server) = self.open_node(id).await;
        self.free_min = free_min;
        until("it knows", || node.space() == DiskSpace::VeryLow).await;
        let partition = self.open_partition(&node, Bootstrap::Over).await.unwrap();
        self.running.insert(id, Running { node, partition, server });
    }

    /// Restarts a node whose corrupt replica cannot be repaired. Returns the last repair error.
    pub(crate) async fn stays_out(&mut self, id: NodeId) -> String {
        let (node, server) = self.open_node(id).await;
        let refused = self.open_partition(&node, Bootstrap::Over).await;
        assert!(matches!(refused, Err(Error::Quarantined { .. })), "{refused:?}");
        let voters: Vec<NodeId> = self.addresses.keys().copied().collect();
        let mut why = String::new();
        // Wait longer than an election would take.
        let until = Instant::now() + Duration::from_secs(4);
        while Instant::now() < until {
            why = node.repair(self.group, &voters).await.unwrap_err().to_string();
            sleep(Duration::from_millis(50)).await;
        }
        server.abort();
        let _ = server.await;
        node.abandon().await;
        why
    }

    /// Quarantines a running node's replica, repairs it and reopens it.
    pub(crate) async fn quarantine(&mut self, id: NodeId) -> RepairStats {
        let Running { node, partition, server } = self.running.remove(&id).unwrap();
        drop(partition);
        assert!(node.quarantine(self.group).await.unwrap());
        let (copied, partition) = self.repair(&node).await;
        self.running.insert(id, Running { node, partition, server });
        copied
    }

    async fn repair(&self, node: &Node) -> (RepairStats, Partition) {
        // Use the initial voters, since a broker's metadata may miss the latest membership change.
        let voters: Vec<NodeId> = self.initial_voters.iter().copied().collect();
        let deadline = Instant::now() + TIMEOUT;
        let copied = loop {
            match node.repair(self.group, &voters).await {
                Ok(copied) => break copied,
                Err(err) => assert!(Instant::now() < deadline, "{err}"),
            }
            sleep(Duration::from_millis(20)).await;
        };
        (copied, self.open_partition(node, Bootstrap::Over).await.unwrap())
    }

    async fn open_partition(&self, node: &Node, bootstrap: Bootstrap) -> Result<Partition, Error> {
        let voters: Vec<NodeId> = self.initial_voters.iter().copied().collect();
        node.open_partition(self.group, &voters, self.config, bootstrap).await
    }

    async fn open_node(&mut self, id: NodeId) -> (Node, JoinHandle<()>) {
        let address = self.addresses[&id];
        let listener = match self.reserved.remove(&id) {
            Some(listener) => listener,
            None => loop {
                match TcpListener::bind(address).await {
                    Ok(listener) => break listener,
                    Err(_) => sleep(Duration::from_millis(20)).await,
                }
            },
        };
        let (data, world) = (self.data(id), &self.worlds[&id]);
        static SEED: AtomicU64 = AtomicU64::new(1);
        let dialer = Dialer {
            from: self.addresses[&id].to_string(),
            open: Arc::clone(&world.open),
            wires: self.wires.clone(),
        };
        let ahead = self.clocks.get(&id).copied().unwrap_or_default();
        let clock = OddClock { ahead, breaks: Arc::clone(&self.clocks_break) };
        let env = Environment {
            disk: Arc::clone(&world.disk),
            flusher: Arc::clone(&world.valve) as _,
            executor: Arc::new(ThreadExecutor::new(2).unwrap()),
            clock: Arc::new(clock),
            entropy: Arc::new(|| {
                let n = SEED.fetch_add(1, Ordering::Relaxed);
                n.wrapping_mul(0x9e37_79b9_7f4a_7c15)
            }),
            connector: Arc::new(dialer),
            hooks: None,
            boot: world.boot.clone(),
        };
        let mut config = NodeConfig::new(id, self.id(), data);
        config.address = Some(address.to_string());
        config.learn_rate_max = self.learn_rate_max.unwrap_or(config.learn_rate_max);
        config.sleep_after = self.sleep_after.or(config.sleep_after);
        config.probe_missed = if self.detects_silence { config.probe_missed } else { TIMEOUT };
        config.scrubbing = self.scrubbing;
        config.free_min = self.free_min;
        config.clean_every = self.clean_every.unwrap_or(config.clean_every);
        (config.election_min, config.election_max) = match self.timings {
            Timings::Usual => (Duration::from_millis(1_000), Duration::from_millis(1_500)),
            Timings::Patient => (TIMEOUT, TIMEOUT * 2),
        };
        let node = Node::open(config, env).await.unwrap();
        if self.merges {
            node.enable_merging();
        }
        let service = RaftServiceServer::new(node.service(Arc::new(Nobody)))
            .max_decoding_message_size(64 << 20)
            .max_encoding_message_size(64 << 20);
        let incoming = tokio_stream::wrappers::TcpListenerStream::new(listener);
        let server = tokio::spawn(async move {
            tonic::transport::Server::builder()
                .add_service(service)
                .serve_with_incoming(incoming)
                .await
                .unwrap();
        });
        let current = |node: &NodeId| {
            NodeId::new(node.broker.0, node.incarnation.0 + u32::from(self.replaced.contains(node)))
        };
        let addresses = self.addresses.iter().map(|(node, at)| (current(node), at.to_string()));
        node.set_addresses(addresses.collect());
        (node, server)
    }

    /// Stops a node without notifying its peers, as in a crash.
    pub(crate) async fn kill(&mut self, id: NodeId) {
        let killed = self.running.remove(&id).unwrap();
        killed.server.abort();
        // The listener must be closed before the others redial.
        let _ = killed.server.await;
        killed.node.abandon().await;
    }

    /// Drops all traffic to and from a node, but keeps its connections open.
    pub(crate) fn silence(&self, id: NodeId) {
        self.wires.silence(self.addresses[&id].to_string());
    }

    /// Cuts or restores the network between two nodes.
    pub(crate) fn cut(&self, one: NodeId, other: NodeId, is_cut: bool) {
        self.wires.cut([one, other].map(|id| self.addresses[&id].to_string()), is_cut);
    }

    /// Drops the connections that a node opens, or stops doing so. Others can still connect to it.
    pub(crate) fn block_outgoing(&self, id: NodeId, is_blocked: bool) {
        self.wires.block_outgoing(self.addresses[&id].to_string(), is_blocked);
    }

    /// Shuts a node down cleanly, and then cuts its machine's power.
    pub(crate) async fn stop_and_cut_power(&mut self, id: NodeId) {
        let stopped = self.running.remove(&id).unwrap();
        stopped.node.shutdown(TIMEOUT).await;
        stopped.server.abort();
        // The listener must be closed before the others redial.
        let _ = stopped.server.await;
        self.lose_power(id);
    }

    fn lose_power(&mut self, id: NodeId) {
        let world = self.worlds.get_mut(&id).unwrap();
        world.boot.push('1');
        let powerless = world.sim.as_ref().unwrap();
        // Use a copy of the disk, because the old node's tasks may still be writing to it.
        let next = powerless.with_durable(|durable| SimDisk::of(durable.clone()));
        powerless.crash(CrashPlan::LoseAll);
        (world.disk, world.sim) = (Arc::new(next.clone()), Some(next));
    }

    /// Restarts several nodes together, and catches up their quarantined replicas.
    pub(crate) async fn restart_powerless(&mut self, ids: &BTreeSet<NodeId>) {
        let mut nodes = Vec::new();
        for id in ids {
            let (node, server) = self.open_node(*id).await;
            let refused = self.open_partition(&node, Bootstrap::Over).await;
            assert!(matches!(refused, Err(Error::Quarantined { .. })), "{refused:?}");
            nodes.push((node, server));
        }
        let this = &*self;
        let opened = nodes.into_iter().map(|(node, server)| async move {
            let (_, partition) = this.repair(&node).await;
            Running { node, partition, server }
        });
        let opened = futures_util::future::join_all(opened).await;
        self.running.extend(opened.into_iter().map(|running| (running.node.id(), running)));
    }

    /// Cuts a node's power: what its simulated disk has not synced is lost.
    pub(crate) async fn cut_power(&mut self, id: NodeId) {
        self.lose_power(id);
        let world = self.worlds[&id].clone();
        // Release the held writes, so that they fail on the powered-off disk and finish.
        tokio::join!(self.kill(id), async { world.valve.release() });
    }

    /// Restarts a node with its existing data.
    pub(crate) async fn restart(&mut self, id: NodeId) {
        self.open(id, Bootstrap::Over).await;
    }

    /// Restarts a node with its existing data, and runs `meanwhile` before it opens its replica.
    pub(crate) async fn restart_in_steps(&mut self, id: NodeId, meanwhile: impl AsyncFnOnce()) {
        self.try_open(id, Bootstrap::Over, meanwhile).await.unwrap();
    }

    /// Restarts a node with its existing data. Fails if its replica is quarantined.
    pub(crate) async fn try_restart(&mut self, id: NodeId) -> Result<(), Error> {
        self.try_open(id, Bootstrap::Over, async || {}).await
    }

    /// Restarts a node with its existing data, at an address that its peers don't know.
    pub(crate) async fn restart_elsewhere(&mut self, id: NodeId) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        self.addresses.insert(id, listener.local_addr().unwrap());
        self.reserved.insert(id, listener);
        self.open(id, Bootstrap::Over).await;
    }

    /// Waits for a ready leader and returns it.
    pub(crate) async fn leader(&self) -> NodeId {
        let deadline = Instant::now() + TIMEOUT;
        while Instant::now() < deadline {
            for (id, running) in &self.running {
                if running.partition.leadership().borrow().ready {
                    return *id;
                }
            }
            sleep(Duration::from_millis(5)).await;
        }
        panic!("no leader: {:?}", self.statuses());
    }

    /// Makes `to` the leader. A transfer can time out on a busy machine, or hand over to another
    /// voter, so this retries at whichever node leads.
    pub(crate) async fn transfer_to(&self, to: NodeId) {
        let deadline = Instant::now() + TIMEOUT;
        loop {
            let leader = self.leader().await;
            if leader == to {
                return;
            }
            let moved = self.partition(leader).transfer_leader(to).await;
            assert!(Instant::now() < deadline, "node {to} does not lead: {moved:?}");
            sleep(Duration::from_millis(5)).await;
        }
    }

    fn statuses(&self) -> Vec<String> {
        let of = |running: &Running| format!("{:?}", running.partition.raft_status());
        self.running.values().map(of).collect()
    }

    /// Makes `leader` take one membership step. On a busy machine, the quorum may not confirm the
    /// leader in time, so this retries as a broker does.
    pub(crate) async fn step_at(&self, leader: NodeId, target: &Target) -> MemberStep {
        let deadline = Instant::now() + TIMEOUT;
        let partition = self.partition(leader);
        let term = partition.leadership().borrow().term;
        loop {
            match partition.step_towards(term, target).await {
                Err(MemberError::NotLeader) if Instant::now() < deadline => {}
                step => return step.unwrap(),
            }
            sleep(Duration::from_millis(5)).await;
        }
    }

    /// Changes the voters to `brokers`, following leader changes.
    pub(crate) async fn move_to(&self, brokers: &[u32]) {
        let voters = brokers.iter().map(|id| NodeId::new(*id, 1)).collect();
        let target = Target { voters, ..Target::default() };
        let deadline = Instant::now() + TIMEOUT;
        loop {
            let leader = self.partition(self.leader().await);
            let term = leader.leadership().borrow().term;
            match leader.step_towards(term, &target).await {
                Ok(MemberStep::There { voters, .. }) => {
                    assert_eq!(voters.into_iter().collect::<BTreeSet<_>>(), target.voters);
                    return;
                }
                Ok(_) | Err(MemberError::NotLeader) => {}
                Err(MemberError::Failed(why)) => assert!(Instant::now() < deadline, "{why}"),
            }
            assert!(Instant::now() < deadline, "not there: {:?}", self.statuses());
            sleep(Duration::from_millis(5)).await;
        }
    }

    /// Deletes the replica of a node that was removed from the Raft group.
    pub(crate) async fn delete_replica(&mut self, id: NodeId) {
        let leader = self.partition(self.leader().await).raft_status();
        let released = leader.committed.unwrap().index;
        self.running[&id].node.delete_replica(self.group, released).await.unwrap();
        assert!(!self.running[&id].node.holds(self.group));
    }

    /// Recreates a deleted replica, as a broker would after stale metadata or a new assignment.
    pub(crate) async fn take_up(&mut self, id: NodeId, bootstrap: Bootstrap) {
        let node = self.running[&id].node.clone();
        let partition = self.open_partition(&node, bootstrap).await.unwrap();
        self.running.get_mut(&id).unwrap().partition = partition;
    }

    /// The replica of one node.
    pub(crate) fn partition(&self, id: NodeId) -> &Partition {
        &self.running[&id].partition
    }

    /// A node's listen address.
    pub(crate) fn address(&self, id: NodeId) -> String {
        format!("http://{}", self.addresses[&id])
    }

    /// The flusher of one node.
    pub(crate) fn valve(&self, id: NodeId) -> &Valve {
        &self.worlds[&id].valve
    }

    /// Queues one record at `leader` and waits until it is in the log, so that it gets its own
    /// entry.
    pub(crate) async fn enqueue(&self, leader: NodeId, sequence: i32) -> PendingAppend {
        let last = |id| self.partition(id).raft_status().last;
        let (before, batch) = (last(leader), batch(sequence, &[format!("record {sequence}")]));
        let info = Info::read(&batch).unwrap();
        let pending = self.partition(leader).enqueue(batch, info, FirstSequence::Zero, ()).unwrap();
        until("the entry is in the leader's log", || last(leader) > before).await;
        pending
    }

    /// Appends one batch of `records` records, retrying with the same sequence until it is acked.
    pub(crate) async fn produce(&self, sequence: i32, records: &[String]) -> Offset {
        self.produce_batch(batch(sequence, records)).await
    }

    pub(crate) async fn produce_batch(&self, batch: Bytes) -> Offset {
        let info = Info::read(&batch).unwrap();
        let deadline = Instant::now() + TIMEOUT;
        loop {
            let leader = self.leader().await;
            let partition = &self.running[&leader].partition;
            match timeout(TIMEOUT, partition.produce(batch.clone(), info)).await.unwrap() {
                Ok(appended) => return appended.base_offset,
                Err(ProposeError::Rejected(code)) => panic!("rejected: {code}"),
                Err(err) => {
                    assert!(Instant::now() < deadline, "not acked: {err}");
                    sleep(Duration::from_millis(5)).await;
                }
            }
        }
    }

    /// Reads a node's records from the log start to `until`, as text.
    pub(crate) async fn read(&self, id: NodeId, until: Offset) -> Vec<String> {
        let partition = &self.running[&id].partition;
        let mut view = partition.watch_watermarks();
        timeout(TIMEOUT, view.wait_for(|view| view.readable >= until)).await.unwrap().unwrap();
        let mut records = Vec::new();
        let mut next = Offset::ZERO;
        while next < until {
            let read = partition.read(next, 64 * 1024).await.unwrap();
            assert!(read.next > next, "no progress at {next}");
            for batch in &read.batches {
                for record in tidelog_types::batch::records(batch, 1 << 20).unwrap() {
                    let record = record.unwrap();
                    assert_eq!(record.offset.0 as usize, records.len(), "offsets are dense");
                    records.push(String::from_utf8(record.value.unwrap().to_vec()).unwrap());
                }
            }
            next = read.next;
        }
        records
    }

    /// The ids of the running nodes.
    pub(crate) fn ids(&self) -> BTreeSet<NodeId> {
        self.running.keys().copied().collect()
    }
}

/// Waits until `check` holds.
pub(crate) async fn until(what: &str, mut check: impl FnMut() -> bool) {
    let deadline = Instant::now() + TIMEOUT;
    while !check() {
        assert!(Instant::now() < deadline, "not within {TIMEOUT:?}: {what}");
        sleep(Duration::from_millis(2)).await;
    }
}

/// Builds a batch from the test's only producer.
pub(crate) fn batch(sequence: i32, records: &[String]) -> Bytes {
    let mut builder = Builder::new();
    for record in records {
        let value = Some(record.as_bytes());
        builder.push(&NewRecord { value, ..NewRecord::default() }).unwrap();
    }
    builder.finish(Codec::None, Some((ProducerId(7), ProducerEpoch(0), sequence))).unwrap()
}
