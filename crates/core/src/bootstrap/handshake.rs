//! This broker's side of the handshake, in which brokers exchange identities before Raft runs.
//!
//! A restarted broker does not report its cluster id until it has caught up with the metadata.
//! Before that, its list of registered brokers may be incomplete. A peer with a wiped disk could
//! find itself missing from the list, and wrongly conclude that it may join as a new broker.
//!
//! The restarted broker does report its incarnation from the start. The incarnation is a number
//! that increases whenever the broker rejoins with an empty data directory. Only a broker with data
//! has one, so peers that see it wait for the broker to catch up. The same holds for a broker that
//! the controller has just admitted, whose metadata is still empty.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, RwLock};
use std::time::Duration;

use tidelog_metadata::{Machine, check_levels};
use tidelog_proto::v1;
use tidelog_raft::{Introduce, PeerIdentity};
use tidelog_types::sync::RwLockExt;
use tidelog_types::{BrokerId, CollectTree, FeatureLevels, NodeId, canary};
use tokio::sync::watch;
use tokio::time::{Instant, sleep};
use tracing::{debug, warn};

use super::contacts::Responses;
use super::formation;
use crate::cluster::Cluster;
use crate::config::Config;
use crate::environment::Environment;
use crate::identity::Identity;

/// The timeout of one attempt to catch up with the cluster metadata.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(5);

/// How often a caught-up broker checks that its metadata replica still has a leader.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// How many cheap checks for a metadata leader run between two checks with a quorum. A cheap check
/// only asks the local metadata replica, so it cannot tell if that leader and this broker are both
/// cut off from the majority. A check with a quorum can, but it wakes the idle metadata Raft group
/// on all brokers.
const LOCAL_CHECKS_MAX: u32 = 30;

/// The delay between attempts to catch up with the cluster metadata.
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// The maximum number of survivors whose addresses an empty broker remembers. One is enough to keep
/// it from forming a cluster.
const SURVIVORS_MAX: usize = 8;

/// How long after its last handshake a broker still counts as running with an empty data directory.
/// It allows for one round of handshakes and requests in which each times out.
const EMPTY_FOR: Duration = Duration::from_secs(20);

/// The state from which this broker builds its handshake requests and responses.
#[derive(Debug)]
pub(crate) struct Handshake {
    broker: BrokerId,
    initial_brokers: Vec<String>,
    levels: FeatureLevels,
    phase: RwLock<Phase>,
    /// The feature levels of the initial brokers that have responded so far.
    heard: RwLock<BTreeMap<BrokerId, FeatureLevels>>,
    initial_ids: BTreeSet<BrokerId>,
    /// The addresses of the brokers outside `initial_brokers` that sent Raft traffic to this broker
    /// while it was empty. They belong to a cluster that has a broker with this id and address.
    survivors: RwLock<BTreeMap<BrokerId, String>>,
    /// When each registered broker last sent a handshake with an empty data directory.
    empty_callers: RwLock<BTreeMap<BrokerId, Instant>>,
}

#[derive(Debug, Default)]
struct Phase {
    identity: Option<Identity>,
    /// Whether this broker's handshake responses may include the cluster id.
    named: bool,
    /// Whether the broker has caught up with the metadata since it started.
    caught_up: bool,
    /// The cluster that knew this broker although its data directory was empty.
    wiped_from: Option<String>,
    machine: Option<watch::Receiver<Arc<Machine>>>,
}

impl Handshake {
    /// Creates the state for a broker that found `identity` in its data directory.
    pub(crate) fn new(config: &Config, levels: FeatureLevels, identity: Option<&Identity>) -> Self {
        // The broker that is forming a new cluster reports the cluster id at once. The other
        // initial brokers need the id to join, and there is no metadata to catch up with yet.
        let named = identity.is_some_and(|identity| identity.forming);
        let phase = Phase { identity: identity.cloned(), named, ..Phase::default() };
        Self {
            broker: config.broker(),
            initial_brokers: config.initial_list(),
            levels,
            phase: RwLock::new(phase),
            heard: RwLock::default(),
            initial_ids: config.initial_brokers.iter().map(|one| one.id).collect_tree(),
            survivors: RwLock::default(),
            empty_callers: RwLock::default(),
        }
    }

    /// Records that the broker has just joined a cluster. Only a founder reports the cluster id at
    /// once, because the other initial brokers may need it before there is a quorum.
    pub(crate) fn join(&self, identity: &Identity, is_founder: bool) {
        let mut phase = self.phase.write_locked();
        (phase.identity, phase.named) = (Some(identity.clone()), is_founder);
    }

    /// Records that `cluster` knows this broker. From then on the broker never forms a cluster or
    /// takes its first incarnation, even if the peer that said so goes down.
    pub(crate) fn mark_wiped(&self, cluster: String) {
        self.phase.write_locked().wiped_from = Some(cluster);
    }

    /// The cluster that knew this broker when it started with an empty data directory.
    pub(crate) fn wiped_from(&self) -> Option<String> {
        self.phase.read_locked().wiped_from.clone()
    }

    /// The addresses of the later brokers that have called this broker while it was empty.
    pub(crate) fn survivors(&self) -> Vec<String> {
        self.survivors.read_locked().values().cloned().collect()
    }

    /// Whether the registered `broker` has recently called with an empty data directory.
    pub(crate) fn has_called_empty(&self, broker: BrokerId) -> bool {
        self.empty_callers.read_locked().get(&broker).is_some_and(|at| at.elapsed() < EMPTY_FOR)
    }

    /// Records that the broker has caught up with the metadata.
    pub(crate) fn caught_up(&self) {
        let mut phase = self.phase.write_locked();
        (phase.named, phase.caught_up) = (true, true);
    }

    /// Records the feature levels that another initial broker supports.
    pub(crate) fn hear(&self, said: &PeerIdentity) {
        self.heard.write_locked().insert(said.broker, said.levels);
    }

    /// The feature levels of an initial broker, including this one, if they are known.
    pub(crate) fn heard(&self, broker: BrokerId) -> Option<FeatureLevels> {
        if broker == self.broker {
            return Some(self.levels);
        }
        self.heard.read_locked().get(&broker).copied()
    }

    /// The feature levels that this broker supports.
    pub(crate) const fn levels(&self) -> FeatureLevels {
        self.levels
    }

    /// Connects the handshake to the cluster metadata. Later responses use it to report the
    /// registered brokers and the feature level.
    pub(crate) fn follow(&self, machine: watch::Receiver<Arc<Machine>>) {
        self.phase.write_locked().machine = Some(machine);
    }

    /// Builds a handshake request. A request includes this broker's cluster id even if the broker
    /// has not caught up with the metadata, whereas a response omits it until then.
    pub(crate) fn question(&self) -> PeerIdentity {
        let phase = self.phase.read_locked();
        let cluster_id = phase.identity.as_ref().map(|identity| identity.cluster_id.clone());
        drop(phase);
        PeerIdentity { cluster_id, ..self.introduction() }
    }

    fn introduction(&self) -> PeerIdentity {
        let phase = self.phase.read_locked();
        // Peers use this list to detect that their disk was wiped: a broker that has run before
        // must not have an empty data directory. The metadata contains all initial brokers, even
        // those that have never run, so list only brokers that have registered an address.
        let registered = |machine: &Machine| {
            let brokers = machine.brokers().filter(|broker| !broker.addresses.is_empty());
            brokers.map(|broker| broker.id).collect()
        };
        let named = phase.identity.as_ref().filter(|_| phase.named);
        let machine = phase.machine.as_ref().map(|machine| machine.borrow());
        PeerIdentity {
            broker: self.broker,
            incarnation: phase.identity.as_ref().map(|identity| identity.node().incarnation),
            cluster_id: named.map(|identity| identity.cluster_id.clone()),
            initial_brokers: self.initial_brokers.clone(),
            known_brokers: machine.as_ref().map(|it| registered(it)).unwrap_or_default(),
            removed: false,
            levels: self.levels,
            // Report the cluster's feature level only after catching up. Before that, the level may
            // be outdated and too low. A newer broker that no longer supports the low level would
            // then refuse to start.
            feature_level: machine
                .as_ref()
                .filter(|it| phase.caught_up && it.cluster().is_some())
                .map(|it| it.feature_level()),
        }
    }

    /// Whether the requesting broker was removed from this broker's cluster.
    fn has_removed(&self, request: &v1::IntroduceRequest) -> bool {
        let phase = self.phase.read_locked();
        let (Some(identity), Some(machine)) = (&phase.identity, &phase.machine) else {
            return false;
        };
        if canary!(RemovedNotTold) {
            return false;
        }
        let (id, machine) = (BrokerId(request.broker_id), machine.borrow());
        match request.incarnation {
            // The requesting broker has an empty data directory, so it has no incarnation number
            // yet and sends 0. Check by its broker id alone whether it was removed.
            0 => machine.was_removed(id),
            _ if identity.cluster_id != request.cluster_id => false,
            incarnation => machine.has_removed(NodeId::new(id.0, incarnation)),
        }
    }
}

/// Catches up with the metadata, after which handshake responses include the cluster id. Then keeps
/// checking that this broker is still in contact with its cluster.
///
/// # Errors
/// When the cluster is at an unsupported feature level, or has removed this broker. A removed
/// broker no longer receives metadata, so it learns of its removal from a handshake.
pub(crate) async fn catch_up(
    cluster: Arc<Cluster>,
    config: Config,
    env: Environment,
    handshake: Arc<Handshake>,
) -> Result<(), String> {
    loop {
        match cluster.catch_up(Instant::now() + ATTEMPT_TIMEOUT).await {
            Ok(()) => {
                let machine = cluster.machine();
                if machine.cluster().is_some() {
                    let level = machine.feature_level();
                    check_levels(level, handshake.levels(), cluster.me.broker)?;
                }
                handshake.caught_up();
                wait_for_next_quorum_check(&cluster).await;
            }
            Err(err) => {
                debug!(%err, "this broker failed to catch up with the cluster metadata");
                formation::check_not_removed(&Responses::collect(&config, &env, &handshake).await)
                    .map_err(|err| err.to_string())?;
                sleep(RETRY_DELAY).await;
            }
        }
    }
}

/// Completes when the broker should confirm its metadata with a quorum again.
async fn wait_for_next_quorum_check(cluster: &Cluster) {
    for _ in 0..LOCAL_CHECKS_MAX {
        cluster.node.ticker().tick(CHECK_INTERVAL).await;
        if !cluster.metadata.has_leader() {
            return;
        }
    }
}

impl Introduce for Handshake {
    fn introduce(&self, request: &v1::IntroduceRequest) -> v1::IntroduceResponse {
        // A broker that joins through seeds has no `initial_brokers`.
        let has_list = !request.initial_brokers.is_empty() && !self.initial_brokers.is_empty();
        if has_list && request.initial_brokers != self.initial_brokers {
            warn!(
                broker = request.broker_id,
                theirs = request.initial_brokers.join(","),
                ours = self.initial_brokers.join(","),
                "handshake from a broker with different initial_brokers"
            );
        }
        let me = self.introduction();
        let caller = BrokerId(request.broker_id);
        if request.incarnation > 0 {
            self.empty_callers.write_locked().remove(&caller);
        } else if me.known_brokers.contains(&caller) {
            self.empty_callers.write_locked().insert(caller, Instant::now());
        }
        v1::IntroduceResponse {
            broker_id: me.broker.0,
            incarnation: me.incarnation.map_or(0, |incarnation| incarnation.0),
            cluster_id: me.cluster_id.unwrap_or_default(),
            initial_brokers: me.initial_brokers,
            known_brokers: me.known_brokers.iter().map(|broker| broker.0).collect(),
            removed: self.has_removed(request),
            feature_level_min: me.levels.min.0,
            feature_level_max: me.levels.max.0,
            feature_level: me.feature_level.map_or(0, |level| level.0),
        }
    }

    fn notice_caller(&self, caller: &v1::StreamHello) {
        let (from, to) = (NodeId::from_u64(caller.from).broker, NodeId::from_u64(caller.to).broker);
        let is_empty = self.phase.read_locked().identity.is_none();
        // The initial brokers are asked anyway.
        let is_survivor = is_empty && to == self.broker && !self.initial_ids.contains(&from);
        let mut survivors = self.survivors.write_locked();
        let has_room = survivors.len() < SURVIVORS_MAX || survivors.contains_key(&from);
        if is_survivor && has_room && !caller.address.is_empty() {
            survivors.insert(from, caller.address.clone());
        }
    }
}
