//! All other brokers that this node talks to.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use tidelog_proto::v1::StreamHello;
use tidelog_types::{NodeId, Timestamp};
use tokio::sync::{mpsc, watch};
use tokio::task::{JoinError, JoinSet};
use tokio::time::Instant;

use crate::fence::Fence;
use crate::link::connector::Connector;
use crate::link::peer::{Peer, PeerStatus, Probing};
use crate::link::reachability::Reachability;
use crate::pace::Pace;

/// Callers that are remembered though nobody has named them.
const STRANGERS_MAX: usize = 1024;

/// A death or a return, told to whoever follows liveness.
pub(crate) type Liveness = BTreeMap<NodeId, PeerStatus>;

/// The peers of this node, each with a task of its own.
#[derive(Debug)]
pub(crate) struct Peers {
    me: NodeId,
    cluster_id: String,
    /// Where this node is found.
    address: String,
    connector: Arc<dyn Connector>,
    probing: Probing,
    /// How fast nodes that learn are sent what they lack.
    pub(crate) pace: Pace,
    pub(crate) reachability: Arc<Reachability>,
    known: Mutex<Known>,
    liveness: watch::Sender<Liveness>,
    deaths: mpsc::UnboundedSender<NodeId>,
    /// Who is lost for good: not looked for.
    fence: Arc<Fence>,
    /// Why another node has shut this one out.
    cast_out: watch::Sender<Option<String>>,
    /// Counts what changes [`Peers::clocks`] by more than the time that passes.
    clock_news: Arc<AtomicU64>,
}

#[derive(Debug, Default)]
struct Known {
    peers: BTreeMap<NodeId, Arc<Peer>>,
    addresses: BTreeMap<NodeId, String>,
    /// Nodes that have called without having been named, and where they say that they listen.
    strangers: BTreeMap<NodeId, String>,
    tasks: JoinSet<()>,
}

/// Why one of the tasks has panicked, if one has since the last look.
pub(crate) fn panic_among(tasks: &mut JoinSet<()>) -> Option<String> {
    let mut ended = std::iter::from_fn(|| tasks.try_join_next());
    ended.find_map(|ended| ended.err().filter(JoinError::is_panic).map(|err| err.to_string()))
}

impl Peers {
    /// No peers yet. The receiver tells of every death of one.
    pub(crate) fn new(
        me: NodeId,
        cluster_id: String,
        address: String,
        connector: Arc<dyn Connector>,
        probing: Probing,
        pace: Pace,
        fence: Arc<Fence>,
    ) -> (Arc<Self>, mpsc::UnboundedReceiver<NodeId>) {
        let known = Mutex::new(Known::default());
        let liveness = watch::Sender::new(Liveness::new());
        let (deaths, died) = mpsc::unbounded_channel();
        let cast_out = watch::Sender::new(None);
        let peers = Self {
            me,
            cluster_id,
            address,
            connector,
            probing,
            pace,
            // A live node reports with every probe, so this spans several reports.
            reachability: Arc::new(Reachability::new(me, probing.every + probing.missed)),
            known,
            liveness,
            deaths,
            fence,
            cast_out,
            clock_news: Arc::default(),
        };
        (Arc::new(peers), died)
    }

    /// The peer that is `node`; its task starts with the first call.
    pub(crate) fn get(self: &Arc<Self>, node: NodeId) -> Arc<Peer> {
        let mut known = self.known.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(peer) = known.peers.get(&node) {
            return Arc::clone(peer);
        }
        let hello = StreamHello {
            cluster_id: self.cluster_id.clone(),
            from: self.me.to_u64(),
            to: node.to_u64(),
            address: self.address.clone(),
        };
        let peer = Peer::new(
            hello,
            node,
            self.deaths.clone(),
            self.cast_out.clone(),
            Arc::clone(&self.clock_news),
            Arc::clone(&self.reachability),
        );
        peer.set_address(self.address(&known, node));
        known.peers.insert(node, Arc::clone(&peer));
        known.tasks.spawn(Arc::clone(&peer).run(Arc::clone(&self.connector), self.probing));
        known.tasks.spawn(follow(peer.status(), node, self.liveness.clone()));
        peer
    }

    /// Why one of the peers' tasks has panicked, if one has.
    pub(crate) fn panicked(&self) -> Option<String> {
        panic_among(&mut self.known.lock().unwrap_or_else(PoisonError::into_inner).tasks)
    }

    /// Whether a node that was `heard` to lead, if it was at all, does so no more: it has died since, or is so silent that others take it
    /// for dead already.
    pub(crate) fn has_lost(self: &Arc<Self>, leader: NodeId, heard: Option<Instant>) -> bool {
        let Probing { every, missed, .. } = self.probing;
        self.get(leader).is_gone(heard, (missed / 2).max(every * 2))
    }

    /// Tells where the brokers listen; peers that are not named keep no address.
    pub(crate) fn set_addresses(self: &Arc<Self>, addresses: BTreeMap<NodeId, String>) {
        let others: Vec<NodeId> =
            addresses.keys().copied().filter(|node| *node != self.me).collect();
        {
            let mut known = self.known.lock().unwrap_or_else(PoisonError::into_inner);
            known.addresses = addresses;
            self.clock_news.fetch_add(1, Ordering::Relaxed);
            for (node, peer) in &known.peers {
                peer.set_address(self.address(&known, *node));
            }
        }
        for node in others {
            // Dialled at once, so that liveness is known before a group needs it.
            self.get(node);
        }
    }

    /// Where a node is looked for, if it is.
    fn address(&self, known: &Known, node: NodeId) -> Option<String> {
        known.addresses.get(&node).filter(|_| !self.fence.is_out(node)).cloned()
    }

    /// Ends the connections to those who were shut out meanwhile.
    pub(crate) fn shut_out(&self) {
        let known = self.known.lock().unwrap_or_else(PoisonError::into_inner);
        for (_, peer) in known.peers.iter().filter(|(node, _)| self.fence.is_out(**node)) {
            peer.set_address(None);
            peer.close();
        }
    }

    /// Why another node has shut this one out, if one has.
    pub(crate) fn cast_out(&self) -> watch::Receiver<Option<String>> {
        self.cast_out.subscribe()
    }

    /// A node says where it listens. It counts beside the address that was
    /// told for it, which may be of before: a leader that does not find a broker any more is the very
    /// one that the broker would have to tell.
    pub(crate) fn met(&self, node: NodeId, address: &str) {
        let mut known = self.known.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(peer) = known.peers.get(&node) {
            peer.said(address);
        }
        if !known.addresses.contains_key(&node) && known.strangers.len() < STRANGERS_MAX {
            known.strangers.insert(node, address.to_owned());
        }
    }

    /// Adds the addresses of those who have called to those that were told.
    pub(crate) fn call_back(self: &Arc<Self>) {
        let addresses = {
            let mut known = self.known.lock().unwrap_or_else(PoisonError::into_inner);
            let strangers = std::mem::take(&mut known.strangers);
            strangers.into_iter().chain(known.addresses.clone()).collect()
        };
        self.set_addresses(addresses);
    }

    /// The state of every peer, as it changes.
    pub(crate) fn liveness(&self) -> watch::Receiver<Liveness> {
        self.liveness.subscribe()
    }

    /// Peers that answer, and this node.
    pub(crate) fn live(&self) -> BTreeSet<NodeId> {
        let liveness = self.liveness.borrow();
        let live = liveness.iter().filter(|(_, status)| **status == PeerStatus::Live);
        live.map(|(node, _)| *node).chain([self.me]).collect()
    }

    /// Peers that answer and whose disk is nearly full.
    pub(crate) fn low_on_space(&self) -> BTreeSet<NodeId> {
        self.live_and(Peer::is_low_on_space)
    }

    /// Peers that answer and should lead nothing.
    pub(crate) fn unfit_to_lead(&self) -> BTreeSet<NodeId> {
        self.live_and(Peer::is_unfit_to_lead)
    }

    fn live_and(&self, is_wanted: fn(&Peer) -> bool) -> BTreeSet<NodeId> {
        let live = self.live();
        let known = self.known.lock().unwrap_or_else(PoisonError::into_inner);
        let wanted = known.peers.iter().filter(|(_, peer)| is_wanted(peer));
        wanted.map(|(node, _)| *node).filter(|node| live.contains(node)).collect()
    }

    /// What the wall clocks of the other brokers show now, by what they told last, dead or alive. Without those that
    /// were removed and those that came back as another node: a wrong clock must not count twice.
    pub(crate) fn clocks(&self) -> BTreeMap<NodeId, Timestamp> {
        let known = self.known.lock().unwrap_or_else(PoisonError::into_inner);
        let members = known.peers.iter().filter(|(node, _)| known.addresses.contains_key(node));
        members.filter_map(|(node, peer)| Some((*node, peer.clock()?))).collect()
    }

    /// Changes when they may be others than they were, but for the time that has passed.
    pub(crate) fn clock_news(&self) -> u64 {
        self.clock_news.load(Ordering::Relaxed)
    }

    /// Peers that live and have said whether they understand beats.
    pub(crate) fn taking_beats(&self) -> BTreeMap<NodeId, bool> {
        let known = self.known.lock().unwrap_or_else(PoisonError::into_inner);
        let said = |(node, peer): (&NodeId, &Arc<Peer>)| Some((*node, peer.takes_beats()?));
        known.peers.iter().filter_map(said).collect()
    }

    /// Ends every connection.
    pub(crate) fn close(&self) {
        let mut known = self.known.lock().unwrap_or_else(PoisonError::into_inner);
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
        all.send_modify(|liveness| {
            liveness.insert(node, now);
        });
        if status.changed().await.is_err() {
            return;
        }
    }
}
