//! Which brokers cannot connect to which.
//!
//! A broker sends Raft messages only over connections that it opened itself. A firewall can drop
//! those and still let connections in: the broker then answers every probe, but cannot lead. So
//! each probe and each probe reply lists the nodes that its sender cannot reach. Followers use
//! these reports to replace such a leader, leaders don't transfer leadership to such a broker, and
//! the health check names the broken direction.
//!
//! A link can also be cut while both of its ends work. So a report also lists the nodes that its
//! sender reaches although another node cannot. A node is down only if most others agree.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

use tidelog_proto::v1;
use tidelog_types::sync::MutexExt;
use tidelog_types::{BrokerId, CollectTree, NodeId};
use tokio::time::Instant;

use super::peer::PeerStatus;

/// How long two brokers' reports of unreachable nodes must stay unchanged before we conclude that
/// the two can connect in only one direction. After a restart or a healed network partition, one
/// direction always reconnects slightly before the other, which should not be reported.
const STABLE_AFTER: Duration = Duration::from_secs(2);

/// A pair of brokers that can connect in only one direction.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct OneWayLink {
    /// The broker that cannot connect.
    pub from: BrokerId,
    /// The broker that it cannot connect to, although the opposite direction works.
    pub to: BrokerId,
}

/// For each node, including this one, its latest report of the nodes that it cannot connect to.
#[derive(Debug)]
pub(crate) struct Reachability {
    me: NodeId,
    /// The age at which another node's report no longer counts.
    expires_after: Duration,
    reports: Mutex<BTreeMap<NodeId, Report>>,
}

#[derive(Debug)]
struct Report {
    unreachable: BTreeSet<NodeId>,
    changed: Instant,
    /// Since when the sender has reported that it reaches each disputed node. This node's own report
    /// has all nodes that it reaches.
    reached: BTreeMap<NodeId, Instant>,
    received: Instant,
}

impl Report {
    fn new(unreachable: BTreeSet<NodeId>) -> Self {
        let now = Instant::now();
        Self { unreachable, changed: now, reached: BTreeMap::new(), received: now }
    }

    fn is_stable(&self) -> bool {
        self.changed.elapsed() >= STABLE_AFTER
    }
}

impl Reachability {
    pub(crate) fn new(me: NodeId, expires_after: Duration) -> Self {
        let reports = Mutex::new([(me, Report::new(BTreeSet::new()))].into());
        Self { me, expires_after, reports }
    }

    /// Records whether this node can connect to `node`.
    pub(crate) fn set_status(&self, node: NodeId, status: PeerStatus) {
        let mut reports = self.reports();
        let own = reports.get_mut(&self.me).expect("the own report never expires");
        let nodes = &mut own.unreachable;
        if if status == PeerStatus::Dead { nodes.insert(node) } else { nodes.remove(&node) } {
            own.changed = Instant::now();
        }
        match status {
            PeerStatus::Live => _ = own.reached.entry(node).or_insert_with(Instant::now),
            PeerStatus::Dead | PeerStatus::Unknown => _ = own.reached.remove(&node),
        }
    }

    /// The nodes that this node cannot connect to, in the form that a probe or a probe reply
    /// carries.
    pub(crate) fn own_report(&self) -> v1::Reachability {
        let reports = self.reports();
        let own = &reports[&self.me];
        let disputed = reports.values().flat_map(|report| &report.unreachable);
        let reached: BTreeSet<_> =
            disputed.filter(|node| own.reached.contains_key(node)).collect_tree();
        v1::Reachability {
            unreachable: own.unreachable.iter().map(|node| node.to_u64()).collect(),
            reached: reached.into_iter().map(|node| node.to_u64()).collect(),
        }
    }

    /// Records which nodes the node `from` says that it cannot connect to. Older versions send no
    /// such report.
    pub(crate) fn record(&self, from: NodeId, report: Option<&v1::Reachability>) {
        let Some(report) = report.filter(|_| from != self.me) else { return };
        let unreachable = report.unreachable.iter().copied().map(NodeId::from_u64).collect_tree();
        let mut reports = self.reports();
        let known = reports.entry(from).or_insert_with(|| Report::new(BTreeSet::new()));
        let now = Instant::now();
        if known.unreachable != unreachable {
            (known.unreachable, known.changed) = (unreachable, now);
        }
        let reached = report.reached.iter().copied().map(NodeId::from_u64);
        let since = |node| (node, known.reached.get(&node).copied().unwrap_or(now));
        (known.reached, known.received) = (reached.map(since).collect_tree(), now);
    }

    /// If the latest report from `node` says that it cannot connect to this node, returns when that
    /// report arrived.
    pub(crate) fn reported_us_unreachable(&self, node: NodeId) -> Option<Instant> {
        let reports = self.reports();
        let report = reports.get(&node)?;
        report.unreachable.contains(&self.me).then_some(report.received)
    }

    /// Whether `node` can connect to a majority of `voters`, as far as it has reported.
    pub(crate) fn reaches_quorum(&self, node: NodeId, voters: &[NodeId]) -> bool {
        let reports = self.reports();
        let Some(report) = reports.get(&node) else { return true };
        let reached = voters.iter().filter(|voter| !report.unreachable.contains(voter));
        reached.count() * 2 > voters.len()
    }

    /// The pairs of brokers that can connect in only one direction.
    pub(crate) fn one_way_links(&self) -> Vec<OneWayLink> {
        let reports = self.reports();
        let stable = |node: &NodeId| {
            reports.get(node).filter(|report| report.is_stable()).map(|report| &report.unreachable)
        };
        let mut links = Vec::new();
        for from in reports.keys() {
            for to in stable(from).into_iter().flatten() {
                if stable(to).is_some_and(|unreachable| !unreachable.contains(from)) {
                    links.push(OneWayLink { from: from.broker, to: to.broker });
                }
            }
        }
        links
    }

    /// The nodes that this node cannot connect to, although at least half of the nodes can.
    pub(crate) fn cut_off(&self) -> BTreeSet<NodeId> {
        let reports = self.reports();
        let is_running = |node: &&NodeId| {
            let others = || reports.iter().filter(|(sender, _)| sender != node);
            let since = others().filter_map(|(_, report)| report.reached.get(node));
            since.filter(|since| since.elapsed() >= STABLE_AFTER).count() * 2 >= others().count()
        };
        reports[&self.me].unreachable.iter().filter(is_running).copied().collect_tree()
    }

    /// The pairs of running brokers that can connect in neither direction, with the lower id first.
    pub(crate) fn cut_links(&self) -> BTreeSet<(BrokerId, BrokerId)> {
        let cut_off = self.cut_off();
        let reports = self.reports();
        let misses = |from: &NodeId, to: &NodeId| match reports.get(from) {
            Some(report) => report.is_stable() && report.unreachable.contains(to),
            None => *to == self.me && cut_off.contains(from),
        };
        let links =
            reports.iter().flat_map(|(from, it)| it.unreachable.iter().map(move |to| (from, to)));
        links
            .filter(|(from, to)| misses(from, to) && misses(to, from))
            .map(|(from, to)| (from.broker.min(to.broker), from.broker.max(to.broker)))
            .collect_tree()
    }

    /// Whether `node` has reported that it cannot connect to one of `others`.
    pub(crate) fn misses_any(&self, node: NodeId, others: &BTreeSet<NodeId>) -> bool {
        self.reports().get(&node).is_some_and(|report| !report.unreachable.is_disjoint(others))
    }

    /// The reports that have not expired.
    fn reports(&self) -> MutexGuard<'_, BTreeMap<NodeId, Report>> {
        let mut reports = self.reports.locked();
        reports.retain(|node, it| *node == self.me || it.received.elapsed() < self.expires_after);
        reports
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    const STEP: Duration = Duration::from_millis(500);

    const fn node(broker: u32) -> NodeId {
        NodeId::new(broker, 1)
    }

    fn report(unreachable: &[u32]) -> v1::Reachability {
        let ids = |has: bool| (1..=4).filter(move |id| unreachable.contains(id) == has);
        let nodes = |has| ids(has).map(|id| node(id).to_u64()).collect();
        v1::Reachability { unreachable: nodes(true), reached: nodes(false) }
    }

    /// Broker 1 receives the same reports from brokers 2 and 3 for `steps` steps.
    async fn receive(table: &Reachability, of_2: &[u32], of_3: &[u32], steps: u32) {
        for _ in 0..steps {
            table.record(node(2), Some(&report(of_2)));
            table.record(node(3), Some(&report(of_3)));
            advance(STEP).await;
        }
    }

    fn links(table: &Reachability) -> Vec<(u32, u32)> {
        table.one_way_links().iter().map(|link| (link.from.0, link.to.0)).collect()
    }

    #[tokio::test(start_paused = true)]
    async fn a_one_way_link_shows_once_it_is_stable_and_ends_with_its_reports() {
        let table = Reachability::new(node(1), STEP * 3);
        receive(&table, &[1, 3], &[], 2).await;
        assert_eq!(links(&table), []);
        receive(&table, &[1, 3], &[], 2).await;
        assert_eq!(links(&table), [(2, 1), (2, 3)]);
        advance(STEP * 3).await;
        assert_eq!(links(&table), []);
    }

    #[tokio::test(start_paused = true)]
    async fn a_dead_broker_and_a_symmetric_cut_are_not_one_way_links() {
        let table = Reachability::new(node(1), STEP * 3);
        table.set_status(node(4), PeerStatus::Dead);
        receive(&table, &[3, 4], &[2, 4], 8).await;
        assert_eq!(links(&table), []);
        assert_eq!(table.cut_links(), [(BrokerId(2), BrokerId(3))].into());
        assert_eq!(table.cut_off(), [].into());
    }

    #[tokio::test(start_paused = true)]
    async fn a_node_is_running_while_most_others_have_reached_it_for_a_while() {
        let table = Reachability::new(node(1), STEP * 3);
        table.set_status(node(4), PeerStatus::Dead);
        receive(&table, &[], &[], 3).await;
        assert_eq!(table.cut_off(), [].into());
        receive(&table, &[], &[], 2).await;
        assert_eq!(table.cut_off(), [node(4)].into());
        assert_eq!(table.cut_links(), [(BrokerId(1), BrokerId(4))].into());
        receive(&table, &[4], &[], 1).await;
        assert_eq!((table.cut_off(), table.cut_links()), Default::default());
    }

    #[tokio::test(start_paused = true)]
    async fn a_report_vouches_only_for_the_live_nodes_that_another_misses() {
        let table = Reachability::new(node(1), STEP * 3);
        (2..=3).for_each(|id| table.set_status(node(id), PeerStatus::Live));
        receive(&table, &[3, 4], &[], 1).await;
        assert_eq!(table.own_report().reached, [node(3).to_u64()]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_node_reaches_a_quorum_unless_it_reports_otherwise() {
        let (table, voters) = (Reachability::new(node(1), STEP * 3), [1, 2, 3].map(node));
        table.record(node(2), None);
        assert!(table.reaches_quorum(node(2), &voters));
        receive(&table, &[1, 3], &[2], 1).await;
        assert!(!table.reaches_quorum(node(2), &voters));
        assert!(table.reaches_quorum(node(3), &voters));
    }
}
