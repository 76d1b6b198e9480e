//! Reports the health of a node and its peers, and the node's counters.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU64, Ordering};

use tidelog_types::{BrokerId, CollectTree, DiskUsage, NodeId, RaftGroupId};
use tokio::sync::watch;
use tokio::time::Instant;

use super::Node;
use crate::link::peer::PeerStatus;
use crate::link::reachability::OneWayLink;
use crate::link::server::Host;
use crate::store::disk_space::{DiskSpace, StorageFault};

/// A node's counters since it started.
#[derive(Clone, Copy, Debug, Default)]
pub struct Stats {
    /// The number of completed `fdatasync` calls.
    pub fdatasync_calls: u64,
    /// The bytes written to the logs and to `votes.log`.
    pub synced_bytes: u64,
    /// The number of open replicas.
    pub groups: usize,
    /// The number of open replicas that are quiesced (idle, without their own heartbeats).
    pub groups_asleep: usize,
    /// The bytes that the background check for corruption (the scrubber) has read.
    pub scrubbed_bytes: u64,
    /// The number of corruptions found.
    pub damage_found: u64,
    /// The number of completed repairs, each of one corruption or of a whole replica.
    pub damage_repaired: u64,
    /// The bytes that compaction has freed.
    pub compacted_bytes: u64,
    /// The records that compaction has removed.
    pub compacted_records: u64,
    /// The entries that this node's leaders have proposed.
    pub proposed_entries: u64,
    /// The append requests with entries that they have sent.
    pub entry_requests: u64,
    /// Those that only advance the commit index, or probe a follower's log.
    pub commit_requests: u64,
    /// The heartbeats that they have sent for single Raft groups.
    pub heartbeat_requests: u64,
}

impl Node {
    /// Returns the nodes that respond to probes, including this one.
    #[must_use]
    pub fn live(&self) -> BTreeSet<NodeId> {
        self.shared.peers.live()
    }

    /// Like [`Node::live`], with the nodes that most others reach although this one cannot.
    #[must_use]
    pub fn running(&self) -> BTreeSet<NodeId> {
        let mut nodes = self.live();
        nodes.extend(self.shared.peers.cut_off());
        nodes
    }

    /// The pairs of running brokers that can connect in neither direction.
    #[must_use]
    pub fn cut_links(&self) -> BTreeSet<(BrokerId, BrokerId)> {
        self.shared.peers.reachability.cut_links()
    }

    /// Whether `node` can connect to all running members of the local replica's Raft group.
    #[must_use]
    pub fn reaches_members(&self, node: NodeId, group: RaftGroupId) -> bool {
        !self.shared.peers.reachability.misses_any(node, &(&self.members(group) & &self.running()))
    }

    /// Whether `node` responds to a probe that is sent now. [`Node::live`] still lists a node for a
    /// moment after it has failed.
    pub async fn responds(&self, node: NodeId) -> bool {
        self.shared.peers.responds(node).await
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
        self.shared.measured.borrow().map(|measurement| measurement.free)
    }

    /// The disk space that the journal takes, and returns when the disk runs low.
    #[must_use]
    pub fn journal_bytes(&self) -> u64 {
        self.shared.votes.journal().disk_bytes()
    }

    /// The disks of the live nodes, where their sizes are known.
    #[must_use]
    pub fn disks(&self) -> BTreeMap<NodeId, DiskUsage> {
        let own = self.shared.disk_usage().map(|usage| (self.id(), usage));
        self.shared.peers.disks().into_iter().chain(own).collect_tree()
    }

    /// The state of this node's disk.
    #[must_use]
    pub fn space(&self) -> DiskSpace {
        *self.shared.space.borrow()
    }

    /// Whether this node is fit to lead partitions. It is not if:
    ///
    /// - its disk is nearly full or hangs;
    /// - it is far slower than its peers;
    /// - its metadata replica has failed, so it would miss changes to its partitions; or
    /// - its clock may be far ahead, since a leader's timestamps decide when records expire.
    #[must_use]
    pub fn should_lead(&self) -> bool {
        self.shared.storage_fault().is_none()
            && !self.shared.is_clock_suspect()
            && !self.shared.pace().is_slow
    }

    /// Tells the peers whether this node is opening many replicas. Until it has finished, they return
    /// no leaderships to it, and allow it longer silences.
    pub fn set_opening(&self, is_opening: bool) {
        self.shared.is_opening.store(is_opening, Ordering::Relaxed);
    }

    /// Changes the rate at which this node replicates to learners, in bytes per second.
    pub fn set_learn_rate_max(&self, rate_max: u64) {
        self.shared.peers.learner_throttle.set_rate(rate_max);
    }

    /// Returns the live nodes that are far slower than their peers.
    #[must_use]
    pub fn slow(&self) -> BTreeSet<NodeId> {
        let paces = self.shared.peers.paces().into_iter().chain([(self.id(), self.shared.pace())]);
        paces.filter(|(_, pace)| pace.is_slow).map(|(node, _)| node).collect_tree()
    }

    /// Whether a live voter lacks an entry that was committed 10 s ago, has lost records or is out of
    /// service. Every node knows that about every Raft group.
    #[must_use]
    pub fn is_lagging(&self, group: RaftGroupId, voter: NodeId) -> bool {
        self.shared.heartbeats.is_lagging(group, voter)
    }

    /// Whether [`Node::is_lagging`] holds for any voter.
    #[must_use]
    pub fn has_lagging_voters(&self) -> bool {
        self.shared.heartbeats.has_lagging()
    }

    /// Whether this node has noticed a restart of `node` after `time`.
    #[must_use]
    pub fn has_restarted_since(&self, node: NodeId, time: Instant) -> bool {
        node != self.id() && self.shared.peers.get(node).restarted() > Some(time)
    }

    /// Returns the live nodes whose wall clocks appear to be wrong, because they are far from most
    /// brokers' clocks. If the brokers are evenly split between an earlier and a much later time,
    /// returns the nodes with the later time.
    #[must_use]
    pub fn skewed_clocks(&self) -> BTreeSet<NodeId> {
        self.shared.skewed_clocks()
    }

    /// Returns the nodes that should not lead (see [`Node::should_lead`]), and the peers that are
    /// stopping or opening their replicas.
    #[must_use]
    pub fn unfit_to_lead(&self) -> BTreeSet<NodeId> {
        let me = (!self.should_lead()).then_some(self.id());
        self.shared.peers.unfit_to_lead().into_iter().chain(me).collect_tree()
    }

    /// Returns the live nodes that are unfit to lead because of their storage. They should not get
    /// new replicas either.
    #[must_use]
    pub fn storage_faults(&self) -> BTreeMap<NodeId, StorageFault> {
        let own = self.shared.storage_fault().map(|fault| (self.id(), fault));
        self.shared.peers.storage_faults().into_iter().chain(own).collect_tree()
    }

    /// Returns the node's counters.
    #[must_use]
    pub fn stats(&self) -> Stats {
        let flushed = self.shared.votes.stats();
        let scrubbed = &self.shared.scrubber.counters;
        let of = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        let groups = self.shared.groups();
        let quiesced = groups.values().filter(|hosted| hosted.replica.is_quiesced());
        let traffic = &self.shared.peers.traffic;
        Stats {
            proposed_entries: of(&traffic.proposals),
            entry_requests: of(&traffic.with_entries),
            commit_requests: of(&traffic.commit_only),
            heartbeat_requests: of(&traffic.heartbeats),
            scrubbed_bytes: of(&scrubbed.bytes),
            damage_found: of(&scrubbed.found),
            damage_repaired: of(&scrubbed.repaired),
            compacted_bytes: of(&self.shared.compacted.bytes),
            compacted_records: of(&self.shared.compacted.records),
            fdatasync_calls: flushed.syncs(),
            synced_bytes: flushed.synced_bytes(),
            groups: groups.len(),
            groups_asleep: quiesced.count(),
        }
    }
}
