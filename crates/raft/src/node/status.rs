//! Reports the health of a node and its peers, and the node's counters.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU64, Ordering};

use tidelog_types::NodeId;
use tokio::sync::watch;

use super::Node;
use crate::link::peer::PeerStatus;
use crate::link::reachability::OneWayLink;
use crate::link::server::Host;
use crate::store::disk_space::DiskSpace;

/// A node's counters since it started.
#[derive(Clone, Copy, Debug, Default)]
#[non_exhaustive]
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
}

impl Node {
    /// Returns the nodes that respond to probes, including this one.
    #[must_use]
    pub fn live(&self) -> BTreeSet<NodeId> {
        self.shared.peers.live()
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
        !self.shared.is_low_on_space() && !self.shared.is_clock_suspect()
    }

    /// Returns the live nodes whose wall clocks appear to be wrong, because they are far from most
    /// brokers' clocks. If the brokers are evenly split between an earlier and a much later time,
    /// returns the nodes with the later time.
    #[must_use]
    pub fn skewed_clocks(&self) -> BTreeSet<NodeId> {
        self.shared.skewed_clocks()
    }

    /// Returns the nodes that should not lead, because they reported a storage problem or a clock
    /// that may be wrong. This node may be among them.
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
        let quiesced = groups.values().filter(|hosted| !hosted.replica.quiescence.is_awake());
        Stats {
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
