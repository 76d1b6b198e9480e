//! The set of other brokers that this node connects to.

use crate::store::disk_space::StorageFault;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tidelog_proto::v1::raft_request::Body as RequestBody;
use tidelog_proto::v1::raft_response::Body as ResponseBody;
use tidelog_proto::v1::{Campaign, StreamHello};
use tidelog_types::sync::{MutexExt, RwLockExt};
use tidelog_types::{CollectTree, DiskUsage, NodeId, RaftGroupId, Timestamp};
use tokio::sync::{mpsc, watch};
use tokio::task::{JoinError, JoinSet};
use tokio::time::Instant;

use super::fence::Fence;
use super::peer::{Coalescing, Pace, Peer, PeerStatus, Probing, Sinks};
use super::reachability::Reachability;
use super::traffic::Traffic;
use super::waits::Waits;
use crate::environment::Environment;
use crate::environment::connector::Connector;
use crate::environment::hooks::Hooks;
use crate::throttle::learners::LearnerThrottle;

/// The maximum number of addresses to remember for nodes that connected to this one but are not
/// registered brokers.
const UNREGISTERED_MAX: usize = 1024;

/// How long a peer may take to respond when this node asks it to start an election.
pub(crate) const CAMPAIGN_TIMEOUT: Duration = Duration::from_millis(500);

/// The status of every peer.
pub(crate) type Liveness = BTreeMap<NodeId, PeerStatus>;

/// This node's peers. Each has a task that maintains its connection.
#[derive(Debug)]
pub(crate) struct Peers {
    me: NodeId,
    cluster_id: String,
    /// The address that this node advertises.
    address: String,
    connector: Arc<dyn Connector>,
    probing: Probing,
    /// Throttles replication to learners.
    pub(crate) learner_throttle: LearnerThrottle,
    pub(crate) reachability: Arc<Reachability>,
    pub(crate) traffic: Traffic,
    known: Mutex<Known>,
    liveness: watch::Sender<Liveness>,
    sinks: Arc<Sinks>,
    /// The nodes that were declared lost. This node never connects to them.
    pub(crate) fence: Arc<Fence>,
    pub(crate) waits: Waits,
}

#[derive(Debug, Default)]
struct Known {
    peers: BTreeMap<NodeId, Arc<Peer>>,
    addresses: BTreeMap<NodeId, String>,
    /// The advertised addresses of callers that are not in the broker registry.
    unregistered: BTreeMap<NodeId, String>,
    tasks: JoinSet<()>,
}

impl Known {
    fn is_replaced(&self, node: NodeId) -> bool {
        self.addresses
            .keys()
            .any(|other| other.broker == node.broker && other.incarnation > node.incarnation)
    }
}

/// Reaps finished tasks, and returns the panic message if one of them panicked.
pub(crate) fn panic_among(tasks: &mut JoinSet<()>) -> Option<String> {
    let mut ended = std::iter::from_fn(|| tasks.try_join_next());
    ended.find_map(|ended| ended.err().filter(JoinError::is_panic).map(|err| err.to_string()))
}

impl Peers {
    /// Creates an empty set of peers, and a channel that yields a peer's node id each time that the
    /// peer fails.
    pub(crate) fn new(
        me: NodeId,
        cluster_id: String,
        address: String,
        env: &Environment,
        probing: Probing,
        learner_throttle: LearnerThrottle,
        fence: Arc<Fence>,
    ) -> (Arc<Self>, mpsc::UnboundedReceiver<NodeId>) {
        // This queue of peer failures needs no bound. Each peer adds at most a few events per probe
        // or reconnect, and the receiver never waits while it handles one. So the queue holds
        // roughly one event per peer at most.
        let (deaths, died) = mpsc::unbounded_channel();
        // With every probe, a live peer reports which nodes it cannot connect to. Let such a report
        // expire only after the peer has missed several probes in a row.
        let reachability = Arc::new(Reachability::new(me, probing.every + probing.missed));
        let (known, liveness, fenced_by_peer, clock_changes) = Default::default();
        let hooks = env.hooks;
        let below_free_min = Default::default();
        let sinks = Arc::new(Sinks {
            deaths,
            fenced_by_peer,
            clock_changes,
            reachability,
            below_free_min,
            hooks,
        });
        let peers = Self {
            me,
            cluster_id,
            address,
            connector: Arc::clone(&env.connector),
            probing,
            learner_throttle,
            reachability: Arc::clone(&sinks.reachability),
            traffic: Traffic::default(),
            known,
            liveness,
            sinks,
            fence,
            waits: Waits::default(),
        };
        (Arc::new(peers), died)
    }

    pub(crate) fn hooks(&self) -> Hooks {
        self.sinks.hooks
    }

    /// Returns the peer for `node`. The first call starts its task.
    pub(crate) fn get(self: &Arc<Self>, node: NodeId) -> Arc<Peer> {
        let mut known = self.known.locked();
        if let Some(peer) = known.peers.get(&node) {
            return Arc::clone(peer);
        }
        let hello = StreamHello {
            cluster_id: self.cluster_id.clone(),
            from: self.me.to_u64(),
            to: node.to_u64(),
            address: self.address.clone(),
        };
        let peer = Peer::new(hello, node, Arc::clone(&self.sinks));
        self.locate(&known, &peer);
        known.peers.insert(node, Arc::clone(&peer));
        known.tasks.spawn(Arc::clone(&peer).run(Arc::clone(&self.connector), self.probing));
        known.tasks.spawn(follow(peer.status(), node, self.liveness.clone()));
        peer
    }

    /// Returns the panic message if a peer's task has panicked.
    pub(crate) fn panicked(&self) -> Option<String> {
        panic_among(&mut self.known.locked().tasks)
    }

    /// Whether `leader` has failed since `heard`, the time of its last message. Here, silence for
    /// about half the usual failure timeout already counts as a failure. Another follower may time
    /// out slightly before this node does, and this node should then be ready to vote for it.
    pub(crate) fn has_lost(self: &Arc<Self>, leader: NodeId, heard: Option<Instant>) -> bool {
        let peer = self.get(leader);
        peer.is_gone(heard, (peer.extend(self.probing.missed) / 2).max(self.probing.every * 2))
    }

    /// Asks `voter` to start an election. Returns whether it was reachable and agreed.
    pub(crate) async fn ask_to_campaign(
        self: &Arc<Self>,
        group: RaftGroupId,
        voter: NodeId,
    ) -> bool {
        let (peer, ask) = (self.get(voter), RequestBody::Campaign(Campaign {}));
        let body = peer.call(group.to_bytes().to_vec(), ask, CAMPAIGN_TIMEOUT).await;
        matches!(body, Some(ResponseBody::Transfer(reply)) if reply.refusal.is_empty())
    }

    /// Whether `node` responds to a probe that is sent now.
    pub(crate) async fn responds(self: &Arc<Self>, node: NodeId) -> bool {
        node == self.me || self.get(node).responds(self.probing.missed).await
    }

    /// Sets the brokers' addresses. Peers that are not listed lose their address.
    pub(crate) fn set_addresses(self: &Arc<Self>, addresses: BTreeMap<NodeId, String>) {
        let others: Vec<NodeId> =
            addresses.keys().copied().filter(|node| *node != self.me).collect();
        {
            let mut known = self.known.locked();
            known.addresses = addresses;
            self.sinks.clock_changes.fetch_add(1, Ordering::Relaxed);
            for peer in known.peers.values() {
                self.locate(&known, peer);
            }
        }
        for node in others {
            // Connect now, so that the peer's liveness is known before a Raft group needs it.
            self.get(node);
        }
    }

    /// Gives a peer its address. It has none if it is unknown or was declared permanently lost.
    fn locate(&self, known: &Known, peer: &Peer) {
        let node = peer.node();
        peer.set_address(
            known.addresses.get(&node).filter(|_| !self.fence.is_fenced(node)).cloned(),
        );
        if known.is_replaced(node) {
            peer.presume_dead();
        }
    }

    /// Whether `node` was replaced by a later incarnation of its broker.
    pub(crate) fn is_replaced(&self, node: NodeId) -> bool {
        self.known.locked().is_replaced(node)
    }

    /// Closes the connections to nodes that were declared permanently lost.
    pub(crate) fn disconnect_fenced(&self) {
        let known = self.known.locked();
        for (_, peer) in known.peers.iter().filter(|(node, _)| self.fence.is_fenced(**node)) {
            peer.set_address(None);
            peer.close();
        }
    }

    /// Returns a channel that reports when a peer refuses to talk to this node, which was declared
    /// permanently lost. The channel's value is the peer's error message.
    pub(crate) fn fenced_by_peer(&self) -> watch::Receiver<Option<String>> {
        self.sinks.fenced_by_peer.subscribe()
    }

    /// Records the address that a calling node advertised. It is tried in addition to the
    /// registered address, which may be stale: a broker that has moved cannot register its new
    /// address until the metadata leader can reach it.
    pub(crate) fn record_caller(&self, node: NodeId, address: &str) {
        let mut known = self.known.locked();
        if let Some(peer) = known.peers.get(&node) {
            peer.set_advertised(address);
        }
        if !known.addresses.contains_key(&node) && known.unregistered.len() < UNREGISTERED_MAX {
            known.unregistered.insert(node, address.to_owned());
        }
    }

    /// Starts connecting to the nodes that have connected to this node but are not in the broker
    /// registry, at the addresses that they advertised.
    pub(crate) fn connect_to_callers(self: &Arc<Self>) {
        let addresses = {
            let mut known = self.known.locked();
            let unregistered = std::mem::take(&mut known.unregistered);
            unregistered.into_iter().chain(known.addresses.clone()).collect_tree()
        };
        self.set_addresses(addresses);
    }

    /// Watches the status of every peer.
    pub(crate) fn liveness(&self) -> watch::Receiver<Liveness> {
        self.liveness.subscribe()
    }

    /// Returns the live peers and this node.
    pub(crate) fn live(&self) -> BTreeSet<NodeId> {
        let liveness = self.liveness.borrow();
        let live = liveness.iter().filter(|(_, status)| **status == PeerStatus::Live);
        live.map(|(node, _)| *node).chain([self.me]).collect_tree()
    }

    /// Returns the nodes that most others reach, although this one cannot.
    pub(crate) fn cut_off(&self) -> BTreeSet<NodeId> {
        self.reachability.cut_off()
    }

    /// Whether `peer` has been silent for so long that it may soon count this node as failed, or has
    /// reported that it cannot connect to it.
    pub(crate) fn may_have_lost_us(&self, peer: NodeId) -> bool {
        self.silence(peer) >= (self.probing.every + self.probing.missed) / 2
            || self.reachability.reported_us_unreachable(peer).is_some()
    }

    pub(crate) fn is_live(&self, peer: NodeId) -> bool {
        self.liveness.borrow().get(&peer) == Some(&PeerStatus::Live)
    }

    /// The time since `peer` last responded to any request.
    pub(crate) fn silence(&self, peer: NodeId) -> Duration {
        self.known
            .locked()
            .peers
            .get(&peer)
            .and_then(|peer| peer.silence())
            .unwrap_or(Duration::MAX)
    }

    /// Returns how much each live peer stalls.
    pub(crate) fn paces(&self) -> BTreeMap<NodeId, Pace> {
        let live = self.live();
        let known = self.known.locked();
        known
            .peers
            .iter()
            .filter(|(node, _)| live.contains(node))
            .map(|(node, peer)| (*node, peer.pace()))
            .collect_tree()
    }

    /// Returns the disks of the live peers that report one.
    pub(crate) fn disks(&self) -> BTreeMap<NodeId, DiskUsage> {
        let live = self.live();
        let known = self.known.locked();
        let peers = known.peers.iter().filter(|(node, _)| live.contains(node));
        peers.filter_map(|(node, peer)| Some((*node, peer.disk()?))).collect_tree()
    }

    /// Returns the storage faults of the live peers.
    pub(crate) fn storage_faults(&self) -> BTreeMap<NodeId, StorageFault> {
        let live = self.live();
        let known = self.known.locked();
        let peers = known.peers.iter().filter(|(node, _)| live.contains(node));
        peers.filter_map(|(node, peer)| Some((*node, peer.storage_fault()?))).collect_tree()
    }

    /// Returns the live peers with less free space than their `free_min`.
    pub(crate) fn below_free_min(&self) -> BTreeSet<NodeId> {
        let reported = self.sinks.below_free_min.read_locked();
        reported.iter().copied().filter(|node| self.is_live(*node)).collect_tree()
    }

    /// Returns the live peers whose disk takes no replicated records.
    pub(crate) fn rejecting_records(&self) -> BTreeSet<NodeId> {
        self.live_and(Peer::rejects_records)
    }

    /// Returns the live peers that should not lead.
    pub(crate) fn unfit_to_lead(&self) -> BTreeSet<NodeId> {
        self.live_and(Peer::is_unfit_to_lead)
    }

    fn live_and(&self, is_wanted: fn(&Peer) -> bool) -> BTreeSet<NodeId> {
        let live = self.live();
        let known = self.known.locked();
        let wanted = known.peers.iter().filter(|(_, peer)| is_wanted(peer));
        wanted.map(|(node, _)| *node).filter(|node| live.contains(node)).collect_tree()
    }

    /// The round trip within which one of `voters`, this node, hears from a majority. Zero if unknown.
    pub(crate) fn quorum_round_trip(&self, voters: &BTreeSet<NodeId>) -> Duration {
        let known = self.known.locked();
        let mut round_trips = vec![Duration::ZERO];
        round_trips.extend(voters.iter().filter_map(|voter| known.peers.get(voter)?.round_trip()));
        round_trips.sort_unstable();
        round_trips.get(voters.len() / 2).copied().unwrap_or_default()
    }

    /// Estimates the current wall-clock time of each other broker from the time that it last
    /// reported. Brokers that are down are included, but removed brokers are not. A broker that
    /// rejoined with an empty disk counts only once, under its new node id.
    pub(crate) fn clocks(&self) -> BTreeMap<NodeId, Timestamp> {
        let known = self.known.locked();
        let members = known.peers.iter().filter(|(node, _)| known.addresses.contains_key(node));
        members.filter_map(|(node, peer)| Some((*node, peer.clock()?))).collect_tree()
    }

    /// Returns a counter that increases when a peer's clock jumps or the set of brokers changes. A
    /// cached result of [`Peers::clocks`] is then out of date.
    pub(crate) fn clock_changes(&self) -> u64 {
        self.sinks.clock_changes.load(Ordering::Relaxed)
    }

    /// Returns which coalesced heartbeats each live peer supports, once it has reported that.
    pub(crate) fn coalescing_support(&self) -> BTreeMap<NodeId, Coalescing> {
        let known = self.known.locked();
        let support =
            |(node, peer): (&NodeId, &Arc<Peer>)| Some((*node, peer.supports_coalescing()?));
        known.peers.iter().filter_map(support).collect_tree()
    }

    /// Stops the peers' tasks and closes every connection.
    pub(crate) fn close(&self) {
        let mut known = self.known.locked();
        known.tasks.abort_all();
        for peer in known.peers.values() {
            peer.close();
        }
    }
}

async fn follow(
    mut status: watch::Receiver<PeerStatus>,
    node: NodeId,
    all: watch::Sender<Liveness>,
) {
    loop {
        let now = *status.borrow_and_update();
        all.send_modify(|liveness| _ = liveness.insert(node, now));
        if status.changed().await.is_err() {
            return;
        }
    }
}
