//! Starts and stops a broker, and owns its tasks and sockets.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use futures_util::future::BoxFuture;
use tidelog_log::OpenError;
use tidelog_log::disk::{DataLock, LockError};
use tidelog_raft::{
    BulkLimits, Compacting, Error as RaftError, Metadata, Node, NodeConfig, RaftServer, Scrubbing,
    with_sources,
};
use tidelog_types::{BrokerId, GroupId, NodeId};
use tokio::sync::watch;
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::{Instant, sleep, timeout_at};
use tracing::{error, info, warn};

use crate::cluster::Cluster;
use crate::config::{Config, ConfigError, HostPort};
use crate::core::{Core, Phase};
use crate::environment::{Environment, Listener, ListenerName, create_dir_all};
use crate::formation::{Bootstrapped, FormationError, bootstrap};
use crate::http::Subject;
use crate::identity::{self, Identity, IdentityError};
use crate::introducer::Handshake;
use crate::others::Others;
use crate::registry::Advertised;
use crate::services::SwitchingRaft;
use crate::view::View;
use crate::{
    connectivity, drainer, formation, groups, http, introducer, join, leaders, mover, reconcile,
    registry, repair, server, voters,
};

/// The subdirectory of the data directory that holds the metadata view.
const VIEW_DIR: &str = "view";

/// How often a stopping broker checks whether its calls have ended.
const CALLS_POLL_INTERVAL: Duration = Duration::from_millis(10);

/// How long connections stay open after the last call, so that its response reaches the client.
const LINGER: Duration = Duration::from_millis(250);

/// How long the Raft node may take to shut down in the background after its broker is dropped.
const DROP_SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(1);

/// One part in this many of the shutdown timeout is reserved for streams to end after the
/// leadership transfers.
const STREAMS_SHARE: u32 = 4;

/// Why a broker failed to start. Each message is one line that says what to do.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum StartError {
    /// The configuration is inconsistent.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// The data directory cannot be created or written.
    #[error("cannot use data directory {}: {source}", path.display())]
    DataDir {
        /// The directory.
        path: PathBuf,
        /// The operating system's error.
        source: io::Error,
    },
    /// Another process uses the data directory.
    #[error(transparent)]
    Locked(LockError),
    /// The data directory belongs to another broker, or its identity file is corrupt.
    #[error(transparent)]
    Identity(#[from] IdentityError),
    /// The cluster rejected this broker's request for an id.
    #[error(transparent)]
    Formation(#[from] FormationError),
    /// A listener cannot bind its address.
    #[error("listener.{name}.bind = {address} cannot be used: {source}")]
    Bind {
        /// The listener.
        name: ListenerName,
        /// Its address.
        address: HostPort,
        /// The operating system's error.
        source: io::Error,
    },
}

/// Why a running broker stopped by itself.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum RunError {
    /// The broker does not belong to the cluster that its configuration names.
    #[error(transparent)]
    Formation(#[from] FormationError),
    /// The Raft node failed to start.
    #[error("{0}")]
    Node(String),
    /// The vote log is corrupt, so the broker could vote twice in a term if it continued.
    #[error("{0}; move the data directory aside and rejoin the broker as a new incarnation")]
    Votes(String),
    /// The cluster rejected this broker.
    #[error("{0}")]
    Refused(String),
    /// One of the broker's tasks panicked. This is a bug.
    #[error("a task of the broker panicked: {0}")]
    Panicked(String),
}

/// The bound and advertised addresses of a listener.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListenerAddress {
    /// The bound address. The port is never 0.
    pub bound: SocketAddr,
    /// The address that clients or other brokers connect to.
    pub advertised: HostPort,
}

/// A running broker. If it is dropped without [`Broker::stop`], it closes its listeners immediately
/// and its Raft groups soon after.
#[derive(Debug)]
pub struct Broker {
    core: Arc<Core>,
    addresses: BTreeMap<&'static str, ListenerAddress>,
    main_task: Mutex<Option<JoinHandle<Result<(), RunError>>>>,
    listeners: JoinSet<()>,
    ended: watch::Receiver<Option<Arc<str>>>,
    _lock: Option<DataLock>,
}

impl Broker {
    /// Starts a broker: locks its data directory, binds its ports and starts looking for its
    /// cluster.
    ///
    /// The search continues in the background without a timeout, and [`Broker::wait`] reports if it
    /// fails. A broker without an id waits for the cluster to assign one before this returns, and
    /// serves only HTTP meanwhile.
    ///
    /// # Errors
    /// See [`StartError`].
    // The body of an `async fn` is compiled in the crate that polls it. Boxing keeps the whole
    // broker from being compiled again in every crate that starts one.
    #[inline(never)]
    pub fn start(config: Config, env: Environment) -> BoxFuture<'static, Result<Self, StartError>> {
        Box::pin(Self::bind_and_serve(config, env))
    }

    async fn bind_and_serve(mut config: Config, env: Environment) -> Result<Self, StartError> {
        config.check()?;
        let (lock, mut identity) = open_data_dir(&config, &env).await?;
        let mut bound = BTreeMap::new();
        for name in [ListenerName::Client, ListenerName::Internal, ListenerName::Http] {
            bound.insert(name.as_str(), bind(&config, &env, name).await?);
        }
        let addresses: BTreeMap<_, _> =
            bound.iter().map(|(name, (_, address))| (*name, address.clone())).collect();
        if config.broker_id.is_none() {
            let known = match identity {
                Some(identity) => identity,
                // Request the id after all local checks, so that a failed start does not use up an
                // id.
                None => {
                    let (http, _) = bound.get_mut("http").expect("all three were bound");
                    tokio::select! {
                        biased;
                        given = request_id(&config, &env) => given?,
                        // Answer liveness probes meanwhile, or a supervisor would restart the
                        // broker.
                        () = http::serve(Subject::AwaitingId, &mut **http) => unreachable!("it serves forever"),
                    }
                }
            };
            config.broker_id = Some(known.node().broker.0);
            identity = Some(known);
        }
        info!(broker = config.broker().0, data = %config.data_dir.display(), "starting");
        info!(?config, "effective configuration");

        let handshake = Arc::new(Handshake::new(&config, env.software.levels, identity.as_ref()));
        let raft = SwitchingRaft::new(RaftServer::unformed(Arc::clone(&handshake) as _));
        let core = Core::new(config, env, identity.is_some());
        let mut listeners = JoinSet::new();
        let mut listener = |name: ListenerName| -> Box<dyn Listener> {
            bound.remove(name.as_str()).expect("all three were bound").0
        };
        let router = server::client_router(&core);
        let client = listener(ListenerName::Client);
        listeners.spawn(server::serve(Arc::clone(&core), ListenerName::Client, router, client));
        let router = server::internal_router(&core, raft.clone());
        let internal = listener(ListenerName::Internal);
        listeners.spawn(server::serve(Arc::clone(&core), ListenerName::Internal, router, internal));
        let (subject, mut http) =
            (Subject::Broker(Arc::clone(&core)), listener(ListenerName::Http));
        listeners.spawn(async move { http::serve(subject, &mut *http).await });

        let (ended_sender, ended) = watch::channel(None);
        let advertised = addresses.clone();
        let main_task = run(Arc::clone(&core), identity, handshake, raft, advertised);
        let main_task = tokio::spawn(async move {
            let end = main_task.await;
            let reason = end.as_ref().err().map(|err| with_sources(err));
            ended_sender.send_replace(Some(reason.unwrap_or_default().into()));
            end
        });
        Ok(Self {
            core,
            addresses,
            main_task: Mutex::new(Some(main_task)),
            listeners,
            ended,
            _lock: lock,
        })
    }

    /// The broker's addresses, by listener name.
    #[must_use]
    pub const fn addresses(&self) -> &BTreeMap<&'static str, ListenerAddress> {
        &self.addresses
    }

    /// The effective configuration.
    #[must_use]
    pub fn config(&self) -> &Config {
        &self.core.config
    }

    /// The reason why the broker is not ready, or `None` if it is ready.
    #[must_use]
    pub fn not_ready(&self) -> Option<String> {
        self.core.not_ready()
    }

    /// Waits until the broker stops by itself, which a healthy broker never does. Cancel safe.
    ///
    /// # Errors
    /// See [`RunError`].
    pub async fn wait(&self) -> Result<(), RunError> {
        // An error means that the task is gone. Its join handle tells why.
        let _ = self.ended.clone().wait_for(Option::is_some).await;
        let main_task = self.main_task.lock().unwrap_or_else(PoisonError::into_inner).take();
        match main_task {
            // An earlier call already returned the reason.
            None => Ok(()),
            Some(main_task) => match main_task.await {
                Ok(end) => end,
                Err(err) if err.is_cancelled() => Ok(()),
                Err(err) => Err(RunError::Panicked(err.to_string())),
            },
        }
    }

    /// Stops gracefully: transfers leadership, lets in-flight calls finish and closes the
    /// listeners. Work that is not done after `within` is dropped.
    pub async fn stop(mut self, within: Duration) {
        let deadline = Instant::now() + within;
        info!(broker = self.core.config.broker().0, "stopping");
        self.core.stop_requested.store(true, Ordering::Relaxed);
        if let Some(cluster) = self.core.running() {
            // Transfer leadership while streams are still open, so that their responses can
            // redirect clients to the new leaders.
            cluster.node.shutdown(within - within / STREAMS_SHARE).await;
        }
        self.core.stopping.send_replace(true);
        if let Some(main_task) =
            self.main_task.lock().unwrap_or_else(PoisonError::into_inner).take()
        {
            main_task.abort();
        }
        let calls_deadline = deadline.min(Instant::now() + within / STREAMS_SHARE);
        let closed = async {
            // The two gRPC listeners end by themselves. The HTTP listener is aborted below.
            let mut left = 2;
            while left > 0 && self.listeners.join_next().await.is_some() {
                left -= 1;
            }
        };
        tokio::select! {
            biased;
            () = closed => {}
            () = close_connections(&self.core, calls_deadline) => {}
        }
        self.listeners.abort_all();
        // Aborting is asynchronous. Wait until the ports are free, so that a restart can bind them.
        while self.listeners.join_next().await.is_some() {}
        info!(broker = self.core.config.broker().0, "stopped");
    }
}

impl Broker {
    /// Stops without notifying the other brokers, like a crash. For tests.
    #[doc(hidden)]
    pub async fn abandon(mut self) {
        self.core.stopping.send_replace(true);
        if let Some(main_task) =
            self.main_task.lock().unwrap_or_else(PoisonError::into_inner).take()
        {
            main_task.abort();
        }
        self.listeners.abort_all();
        while self.listeners.join_next().await.is_some() {}
        if let Some(cluster) = self.core.running() {
            cluster.node.abandon().await;
        }
    }
}

impl Drop for Broker {
    fn drop(&mut self) {
        self.core.stopping.send_replace(true);
        if let Some(main_task) =
            self.main_task.lock().unwrap_or_else(PoisonError::into_inner).take()
        {
            main_task.abort();
        }
        // This does nothing if `stop` has already shut the node down.
        let runtime = tokio::runtime::Handle::try_current();
        if let (Some(cluster), Ok(runtime)) = (self.core.running(), runtime) {
            runtime.spawn(async move { cluster.node.shutdown(DROP_SHUTDOWN_TIMEOUT).await });
        }
    }
}

async fn open_data_dir(
    config: &Config,
    env: &Environment,
) -> Result<(Option<DataLock>, Option<Identity>), StartError> {
    let (disk, lock) = (Arc::clone(&env.node.disk), env.lock_data_dir);
    let (data, broker) = (config.data_dir.clone(), config.broker_id.map(BrokerId));
    let unusable = |source| StartError::DataDir { path: config.data_dir.clone(), source };
    let path = data.clone();
    let open = move || {
        let unusable = |source| StartError::DataDir { path: path.clone(), source };
        create_dir_all(&*disk, &data).map_err(unusable)?;
        let lock = if lock { Some(DataLock::acquire(&data).map_err(locked)?) } else { None };
        let identity = Identity::read(&*disk, &data, broker)?;
        if identity.is_some() {
            identity::joined(&*disk, &data)?;
        }
        Ok((lock, identity))
    };
    env.blocking(open).await.map_err(unusable)?
}

/// Joins the seeds' cluster under an id that the cluster assigns.
async fn request_id(config: &Config, env: &Environment) -> Result<Identity, FormationError> {
    let handshake = Handshake::new(config, env.software.levels, None);
    let Bootstrapped { identity, .. } = bootstrap(config, env, None, &handshake, |_| {}).await?;
    let (disk, data) = (Arc::clone(&env.node.disk), config.data_dir.clone());
    let path = data.clone();
    let joined = env.blocking(move || identity::joined(&*disk, &data)).await;
    joined.map_err(|source| IdentityError::Io { doing: "clean", path, source })??;
    Ok(identity)
}

fn locked(err: LockError) -> StartError {
    match err {
        LockError::Io { data, source } => StartError::DataDir { path: data, source },
        in_use => StartError::Locked(in_use),
    }
}

async fn bind(
    config: &Config,
    env: &Environment,
    name: ListenerName,
) -> Result<(Box<dyn Listener>, ListenerAddress), StartError> {
    let listener = config.listener(name);
    let failed = |source| StartError::Bind { name, address: listener.bind.clone(), source };
    let bound = env.network.bind(name, &listener.bind).await.map_err(failed)?;
    let address = bound.address().map_err(failed)?;
    let advertised = config
        .advertised(name)
        .cloned()
        .unwrap_or_else(|| HostPort { host: listener.bind.host.clone(), port: address.port() });
    Ok((bound, ListenerAddress { bound: address, advertised }))
}

/// Waits until `deadline` for client calls to end, then closes the connections that are still open.
///
/// The broker does not wait for peers to acknowledge the shutdown: an idle gRPC client may not read
/// from its socket for seconds, and a frozen one never does.
async fn close_connections(core: &Core, deadline: Instant) {
    let drained = async {
        while core.counters.calls.value() > 0 {
            sleep(CALLS_POLL_INTERVAL).await;
        }
        sleep(LINGER).await;
    };
    let is_late = timeout_at(deadline, drained).await.is_err();
    let calls = core.counters.calls.value();
    if is_late && calls > 0 {
        warn!(calls, "closing connections with calls in flight");
    }
    core.closing.send_replace(true);
    // The connections' tasks need a moment to end and release the broker's state.
    sleep(LINGER).await;
}

/// Finds the cluster, opens the Raft node and runs the background tasks until one of them fails.
async fn run(
    core: Arc<Core>,
    identity: Option<Identity>,
    handshake: Arc<Handshake>,
    raft: SwitchingRaft,
    addresses: BTreeMap<&'static str, ListenerAddress>,
) -> Result<(), RunError> {
    let waiting = |reason: &str| {
        core.phase.send_replace(Phase::Waiting(reason.into()));
    };
    let Bootstrapped { identity, initialize } =
        bootstrap(&core.config, &core.env, identity, &handshake, waiting).await?;
    let internal = addresses.get("internal").map(|at| at.advertised.to_string());
    let node = NodeConfig { address: internal, ..node_config(&core.config, &identity) };
    let cluster = open_cluster(&core, &identity, &handshake, &raft, node, initialize).await?;
    core.phase.send_replace(Phase::Running(Arc::clone(&cluster)));

    let name = |name: &str| match name {
        "client" => ListenerName::Client,
        "internal" => ListenerName::Internal,
        _ => ListenerName::Http,
    };
    let advertised =
        addresses.into_iter().map(|(listener, at)| (name(listener), at.advertised)).collect();
    let mut tasks = JoinSet::new();
    let software = core.env.software.clone();
    let advertised = Advertised { listeners: advertised, software };
    if !core.config.seeds.is_empty() {
        let (config, env) = (core.config.clone(), core.env.clone());
        let announced = join::announce(Arc::clone(&cluster), config, env, advertised.clone());
        tasks.spawn(announced);
    }
    let (config, env) = (core.config.clone(), core.env.clone());
    tasks.spawn(introducer::catch_up(Arc::clone(&cluster), config, env, Arc::clone(&handshake)));
    tasks.spawn(cast_out(cluster.node.cast_out()));
    let node = cluster.node.clone();
    tasks.spawn(async move { Err(node.panicked().await) });
    let restarted = Arc::clone(&cluster);
    tasks.spawn(never_fails(async move { restarted.catch_up_after_start().await }));
    tasks.spawn(never_fails(reconcile::follow(Arc::clone(&cluster), core.config.clone())));
    tasks.spawn(never_fails(repair::quarantine_corrupt(Arc::clone(&cluster))));
    tasks.spawn(never_fails(leaders::report(Arc::clone(&core), Arc::clone(&cluster))));
    tasks.spawn(never_fails(leaders::balance(Arc::clone(&core), Arc::clone(&cluster))));
    tasks.spawn(never_fails(leaders::shed_leadership(Arc::clone(&core), Arc::clone(&cluster))));
    tasks.spawn(never_fails(mover::follow(Arc::clone(&cluster))));
    tasks.spawn(never_fails(connectivity::log_changes(Arc::clone(&cluster))));
    tasks.spawn(never_fails(voters::follow(Arc::clone(&cluster))));
    tasks.spawn(never_fails(drainer::follow(Arc::clone(&cluster), core.config.clone())));
    tasks.spawn(never_fails(groups::keep(Arc::clone(&core), Arc::clone(&cluster))));
    tasks.spawn(never_fails(groups::measure(Arc::clone(&core), Arc::clone(&cluster))));
    let (config, env) = (core.config.clone(), core.env.clone());
    tasks.spawn(registry::follow(cluster, config, env, identity, advertised, handshake));
    while let Some(ended) = tasks.join_next().await {
        match ended {
            Ok(Ok(())) => {}
            Ok(Err(reason)) => return Err(RunError::Refused(reason)),
            Err(err) => {
                error!(%err, "a task panicked");
                return Err(RunError::Panicked(err.to_string()));
            }
        }
    }
    Ok(())
}

/// Fails when another broker reports that this one was declared lost.
async fn cast_out(mut told: watch::Receiver<Option<String>>) -> Result<(), String> {
    match told.wait_for(Option::is_some).await.as_deref() {
        Ok(Some(reason)) => Err(format!(
            "{reason}. If this was intended, wait until the broker's id is removed, then empty its \
             data directory and set seeds to rejoin; keep the directory until then"
        )),
        // The Raft node has shut down.
        _ => Ok(()),
    }
}

async fn never_fails(task: impl Future<Output = ()>) -> Result<(), String> {
    task.await;
    Ok(())
}

async fn open_cluster(
    core: &Arc<Core>,
    identity: &Identity,
    handshake: &Arc<Handshake>,
    raft: &SwitchingRaft,
    node: NodeConfig,
    initialize: Option<BTreeSet<NodeId>>,
) -> Result<Arc<Cluster>, RunError> {
    let failed = |err: &dyn std::error::Error| RunError::Node(with_sources(err));
    let (config, env) = (&core.config, &core.env);
    let node = Node::open(node, env.node.clone());
    let node = node.await.map_err(|err| match err {
        RaftError::Log { source: OpenError::Corrupt { .. }, .. } => {
            RunError::Votes(with_sources(&err))
        }
        _ => failed(&err),
    })?;
    let first = if config.seeds.is_empty() {
        let initial = config.initial_brokers.iter().map(|one| one.address.to_string());
        formation::initial_nodes(config).into_iter().zip(initial).collect()
    } else {
        join::known(config, env, handshake).await
    };
    let initial_nodes: Vec<NodeId> = first.keys().copied().collect();
    node.set_addresses(first);
    raft.switch(node.service(Arc::clone(handshake) as _));
    let metadata = open_metadata(&node, &initial_nodes, initialize).await;
    let metadata = metadata.map_err(|err| failed(&err))?;
    registry::check_level_not_newer(&metadata.view().borrow(), handshake.levels(), config.broker())
        .map_err(RunError::Refused)?;
    handshake.follow(metadata.view());
    if config.seeds.is_empty() && metadata.raft_status().last.is_none() {
        // The metadata log is empty, so the broker knows no more than when it joined. Report the
        // cluster id now: the other brokers may be waiting for it to form a quorum.
        handshake.join(identity);
    }
    let dir = config.data_dir.join(VIEW_DIR);
    let view = View::open(env.clone(), dir, metadata.view()).await.map_err(|err| failed(&err))?;
    let others = Others::new(Arc::clone(&env.node.connector));
    let software = env.software.clone();
    let cluster = Cluster::new(config, software, identity, node, metadata, view, others);
    cluster.node.set_configs(Arc::new(reconcile::LatestConfigs(Arc::downgrade(&cluster))));
    Ok(cluster)
}

/// The delay between attempts to open or repair the metadata log.
const REPAIR_RETRY_DELAY: Duration = Duration::from_secs(1);

/// Opens the metadata Raft group. A corrupt log is repaired first, because the broker can do
/// nothing without metadata.
///
/// The repair fetches from the initial brokers or seeds in `first`, and from any broker that
/// connects to this one. That includes the leader, which may have joined the cluster later.
async fn open_metadata(
    node: &Node,
    first: &[NodeId],
    initialize: Option<BTreeSet<NodeId>>,
) -> Result<Metadata, tidelog_raft::Error> {
    loop {
        match node.open_metadata(initialize.clone()).await {
            Err(err @ tidelog_raft::Error::Quarantined { is_repairable: true, .. }) => {
                error!(err = with_sources(&err), "metadata replica is corrupt and was quarantined");
            }
            Err(tidelog_raft::Error::Io(err)) if err.kind() == io::ErrorKind::StorageFull => {
                warn!(%err, "cannot open the metadata log until disk space is freed");
                sleep(REPAIR_RETRY_DELAY).await;
                continue;
            }
            opened => return opened,
        }
        loop {
            node.call_back();
            let others: BTreeSet<NodeId> = first.iter().copied().chain(node.live()).collect();
            let others: Vec<NodeId> = others.into_iter().collect();
            let Err(err) = node.refill(GroupId::METADATA, &others).await else { break };
            warn!(err = with_sources(&err), "failed to repair the metadata replica, retrying");
            sleep(REPAIR_RETRY_DELAY).await;
        }
    }
}

fn node_config(config: &Config, identity: &Identity) -> NodeConfig {
    let raft = &config.raft;
    NodeConfig {
        tail_cache_bytes: config.storage.tail_cache.bytes(),
        commands_segment_bytes: config.storage.commands_segment.0,
        clean_every: config.storage.clean_every.0,
        spares_max: config.storage.spares_max as usize,
        scrubbing: Scrubbing {
            every: config.storage.scrub_every.0,
            rate_max: config.storage.scrub_rate_max.0,
        },
        compacting: Compacting {
            rate_max: config.storage.compact_rate_max.0,
            keys_bytes_max: config.storage.compact_keys.bytes(),
        },
        learn_rate_max: config.replicas.move_rate_max.0,
        read_rate_max: config.storage.read_rate_max.0,
        bulk: BulkLimits {
            read_percent: config.storage.read_percent,
            write_bytes: config.limits.bulk_write_bytes.bytes(),
        },
        free_min: config.storage.free_min.0,
        heartbeat: raft.heartbeat.0,
        election_min: raft.election_min.0,
        election_max: raft.election_max.0,
        probe: raft.probe.0,
        probe_missed: raft.probe_missed.0,
        sleep_after: Some(raft.sleep_after.0).filter(|after| !after.is_zero()),
        ..NodeConfig::new(identity.node(), identity.cluster_id.clone(), config.data_dir.clone())
    }
}
