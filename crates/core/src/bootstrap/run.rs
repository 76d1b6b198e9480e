//! Opens the Raft node and runs the broker's background tasks.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{BoxFuture, FutureExt};
use tidelog_log::OpenError;
use tidelog_raft::{
    BackgroundLimits, CompactionConfig, Error as RaftError, Metadata, Node, NodeConfig, ScrubConfig,
};
use tidelog_text::Endpoint;
use tidelog_types::{CollectTree, NodeId, RaftGroupId, with_sources};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::sleep;
use tracing::{error, warn};

use super::formation::{Bootstrapped, bootstrap, is_founder};
use super::registry::{self, Advertised};
use super::{data_dir, handshake, join};
use crate::clients::arbiter::Arbiter;
use crate::cluster::connections::Peers;
use crate::cluster::view::View;
use crate::cluster::{Cluster, Phase, connectivity};
use crate::config::{Config, HostPort};
use crate::controller::{balancer, voters};
use crate::identity::Identity;
use crate::operations::raise;
use crate::replicas::{leaders, reassignment, reconcile, repair};
use crate::startup_error::RunError;
use crate::{Core, audit_writer, groups, security, transactions};

/// The subdirectory of the data directory that holds the read-optimized copy of the metadata (see
/// `cluster::view`).
const VIEW_DIR: &str = "view";

/// The background tasks. One that fails stops the broker, with its reason.
type Tasks = JoinSet<Result<(), String>>;

impl Core {
    /// Finds the cluster, opens the Raft node and runs the background tasks until one of them
    /// fails.
    #[inline(never)]
    pub fn run(
        self: Arc<Self>,
        advertised: Vec<(Endpoint, HostPort)>,
    ) -> BoxFuture<'static, Result<(), RunError>> {
        Box::pin(async move {
            tokio::select! {
                biased;
                reason = data_dir::stop_when_gone(&self) => Err(RunError::Node(reason)),
                ended = run(Arc::clone(&self), advertised) => ended,
                // Reload from the start: an invalid certificate may be what keeps the broker from
                // finding its cluster.
                () = self.tls.keep_reloading(&self.env) => unreachable!("it reloads forever"),
                () = self.security.oidc.keep_refreshing(&self) => unreachable!("it refreshes forever"),
            }
        })
    }
}

async fn run(core: Arc<Core>, advertised: Vec<(Endpoint, HostPort)>) -> Result<(), RunError> {
    let handshake = Arc::clone(&core.handshake);
    let waiting = |reason: &str| {
        core.phase.send_replace(match handshake.wiped_from() {
            Some(_) => Phase::Wiped(reason.into()),
            None => Phase::Waiting(reason.into()),
        });
    };
    let Bootstrapped { identity, initialize, peers } =
        bootstrap(&core.config, &core.env, core.identity.clone(), &handshake, waiting).await?;
    // A start that is refused has changed nothing up to here.
    data_dir::protect(&core).await?;
    let internal = advertised.iter().find(|(name, _)| *name == Endpoint::Internal);
    let internal = internal.map(|(_, address)| address.to_string());
    let node = NodeConfig { address: internal, ..node_config(&core.config, &identity) };
    let software = core.env.software.clone();
    let networks = core.config.networks.iter();
    let networks =
        networks.filter_map(|it| Some((it.id.clone(), it.advertised.clone().or(it.bind.clone())?)));
    let listeners = advertised.into_iter().map(|(name, address)| (name.into(), address));
    let advertised = Advertised { listeners: listeners.chain(networks).collect(), software };
    let cluster = match open_cluster(&core, &identity, &advertised, node, initialize, peers).await {
        Ok(cluster) => cluster,
        Err(err) => {
            // Stop the Raft node, or it would keep voting and could become the metadata leader.
            core.abandon().await;
            return Err(err);
        }
    };
    core.phase.send_replace(Phase::Running(Arc::clone(&cluster)));

    let mut tasks = JoinSet::new();
    if !is_founder(&core.config, &identity) {
        let (config, env) = (core.config().clone(), core.env.clone());
        let announced = join::announce(
            Arc::clone(&cluster),
            config,
            env,
            advertised.clone(),
            Arc::clone(&handshake),
        );
        tasks.spawn(announced.boxed());
    }
    let (config, env) = (core.config().clone(), core.env.clone());
    tasks.spawn(
        handshake::catch_up(Arc::clone(&cluster), config, env, Arc::clone(&handshake)).boxed(),
    );
    tasks.spawn(fail_if_declared_lost(cluster.node.fenced_by_peer()).boxed());
    let node = cluster.node.clone();
    tasks.spawn(async move { Err(node.panicked().await) }.boxed());
    let (clients, own) = (Arc::clone(&core.clients), Arc::clone(core.client_memory().account()));
    tasks.spawn(never_fails(Arc::clone(&clients).measure_rates()));
    let read_ahead_max = core.config.limits.fetch_bytes.bytes();
    let arbiter = Arbiter::new(clients, own, Arc::clone(&core.limits), read_ahead_max);
    tasks.spawn(never_fails(arbiter.run()));
    tasks.spawn(never_fails(security::follow(Arc::clone(&core), Arc::clone(&cluster))));
    tasks.spawn(never_fails(repair::quarantine_corrupt(Arc::clone(&cluster))));
    tasks.spawn(never_fails(connectivity::log_changes(Arc::clone(&cluster))));
    let (config, env) = (core.config().clone(), core.env.clone());
    let registered =
        registry::follow(Arc::clone(&cluster), config, env, identity, advertised, handshake);
    tasks.spawn(registered.boxed());
    tokio::select! {
        biased;
        ended = supervise(&mut tasks) => return ended,
        () = raise::complete(&core, &cluster).boxed() => {}
    }
    serve(&core, &cluster, &mut tasks);
    supervise(&mut tasks).await
}

/// Starts the tasks that open the replicas and run the features.
fn serve(core: &Arc<Core>, cluster: &Arc<Cluster>, tasks: &mut Tasks) {
    // An older release cannot read these formats, and could still be started before the raise.
    cluster.node.enable_journal(core.config.journal.partitions_min as usize);
    cluster.node.enable_merging();
    cluster.node.set_producers_max(core.config.limits.producers_per_partition);
    tasks.spawn(never_fails(audit_writer::write(Arc::clone(core), Arc::clone(cluster))));
    tasks.spawn(never_fails(reconcile::follow(Arc::clone(cluster), core.config().clone())));
    tasks.spawn(never_fails(leaders::report(Arc::clone(core), Arc::clone(cluster))));
    tasks.spawn(never_fails(leaders::balance(Arc::clone(core), Arc::clone(cluster))));
    tasks.spawn(never_fails(leaders::shed_leadership(Arc::clone(core), Arc::clone(cluster))));
    tasks.spawn(never_fails(reassignment::follow(Arc::clone(cluster))));
    tasks.spawn(never_fails(voters::follow(Arc::clone(core), Arc::clone(cluster))));
    tasks.spawn(never_fails(balancer::follow(Arc::clone(core), Arc::clone(cluster))));
    tasks.spawn(never_fails(groups::coordinator::maintain(Arc::clone(core), Arc::clone(cluster))));
    tasks.spawn(never_fails(groups::coordinator::measure(Arc::clone(core), Arc::clone(cluster))));
    let transactions = transactions::coordinator::maintain(Arc::clone(core), Arc::clone(cluster));
    tasks.spawn(never_fails(transactions));
    let readers = crate::queue_readers::share_read_topics(Arc::clone(core), Arc::clone(cluster));
    tasks.spawn(never_fails(readers));
    tasks.spawn(never_fails(crate::index::supervise(Arc::clone(core), Arc::clone(cluster))));
    for task in core.features.tasks(core, cluster) {
        tasks.spawn(never_fails(task));
    }
}

/// Waits until a task fails.
async fn supervise(tasks: &mut Tasks) -> Result<(), RunError> {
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

/// Fails when another broker reports that an operator declared this broker permanently lost, in an
/// unsafe recovery.
async fn fail_if_declared_lost(mut notice: watch::Receiver<Option<String>>) -> Result<(), String> {
    match notice.wait_for(Option::is_some).await.as_deref() {
        Ok(Some(reason)) => Err(format!(
            "{reason}. If this was intended, wait until the broker's id is removed, then empty its \
             data directory and set seeds to rejoin; keep the directory until then"
        )),
        // The Raft node has shut down.
        _ => Ok(()),
    }
}

/// Adapts a background task that has no error to report. Every background task is boxed, so that
/// Tokio's task code is compiled only once.
fn never_fails(
    task: impl Future<Output = ()> + Send + 'static,
) -> BoxFuture<'static, Result<(), String>> {
    task.map(Ok).boxed()
}

async fn open_cluster(
    core: &Arc<Core>,
    identity: &Identity,
    advertised: &Advertised,
    node: NodeConfig,
    initialize: Option<BTreeSet<NodeId>>,
    first: BTreeMap<NodeId, String>,
) -> Result<Arc<Cluster>, RunError> {
    let failed = |err: &dyn std::error::Error| RunError::Node(with_sources(err));
    let (config, env, handshake) = (&core.config, &core.env, &core.handshake);
    let node = Node::open(node, env.node.clone());
    let node = node.await.map_err(|err| match err {
        RaftError::Log { source: OpenError::Corrupt { .. }, .. } => {
            RunError::Votes(with_sources(&err))
        }
        _ => failed(&err),
    })?;
    core.node.set(node.clone()).expect("a broker runs once");
    if let Some(bucket) =
        core.features.open_bucket(core, &identity.cluster_id).map_err(|err| failed(&err))?
    {
        node.set_bucket(bucket);
    }
    let initial_nodes: Vec<NodeId> = first.keys().copied().collect();
    node.set_addresses(first);
    core.raft.send_replace(node.service(Arc::clone(handshake) as _));
    let metadata = open_metadata(&node, &initial_nodes, initialize).await;
    let metadata = metadata.map_err(|err| failed(&err))?;
    registry::check_level_not_newer(&metadata.view().borrow(), handshake.levels(), config.broker())
        .map_err(RunError::Refused)?;
    handshake.follow(metadata.view());
    core.tls.revocations.follow(metadata.view());
    if is_founder(config, identity) && metadata.raft_status().last.is_none() {
        // The metadata log is empty, so the cluster may not have formed yet. Report the cluster id
        // in handshakes without catching up first, like a broker that has just joined. The other
        // brokers may need the id before they can join and form a quorum.
        handshake.join(identity, true);
    }
    let dir = config.data_dir.join(VIEW_DIR);
    let view = View::open(env.clone(), dir, metadata.view()).await.map_err(|err| failed(&err))?;
    let peers = Peers::new(Arc::clone(&env.node.connector)).within_cluster(&identity.cluster_id);
    let cluster = Cluster::new(core, identity, advertised.addresses(), node, metadata, view, peers);
    cluster.node.set_configs(Arc::new(reconcile::LatestConfigs(Arc::downgrade(&cluster))));
    Ok(cluster)
}

/// The delay between attempts to open or repair the metadata log.
const REPAIR_RETRY_DELAY: Duration = Duration::from_secs(1);

/// Opens the metadata Raft group. A corrupt log is repaired first, because the broker can do
/// nothing without metadata.
///
/// The repair copies the lost data from other brokers: the initial brokers or seeds in `first`, and
/// any broker that connects to this one. The metadata leader connects to this broker, so it is a
/// source even if it is not in `first`.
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
            node.connect_to_callers();
            let others: BTreeSet<NodeId> = first.iter().copied().chain(node.live()).collect_tree();
            let others: Vec<NodeId> = others.into_iter().collect();
            let Err(err) = node.repair(RaftGroupId::METADATA, &others).await else { break };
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
        scrubbing: ScrubConfig {
            every: config.storage.scrub_every.0,
            rate_max: config.storage.scrub_rate_max.0,
        },
        compacting: CompactionConfig {
            rate_max: config.storage.compact_rate_max.0,
            keys_bytes_max: config.storage.compact_keys.bytes(),
        },
        learn_rate_max: config.replicas.move_rate_max.0,
        read_rate_max: config.storage.read_rate_max.0,
        bulk: BackgroundLimits {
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
