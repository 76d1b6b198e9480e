//! Which brokers cannot connect to which.
//!
//! A broker sends Raft messages only over connections that it opened itself. A firewall can drop
//! those and still let connections in: the broker then answers every probe, but cannot lead. So
//! each probe and each probe reply lists the nodes that its sender cannot reach. Followers use
//! these reports to replace such a leader, leaders don't transfer leadership to such a broker, and
//! the health check names the broken direction.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

use tidelog_proto::v1;
use tidelog_types::sync::MutexExt;
use tidelog_types::{BrokerId, CollectTree, NodeId};
use tokio::time::Instant;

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
    received: Instant,
}

impl Report {
    fn new(unreachable: BTreeSet<NodeId>) -> Self {
        Self { unreachable, changed: Instant::now(), received: Instant::now() }
    }
}

impl Reachability {
    pub(crate) fn new(me: NodeId, expires_after: Duration) -> Self {
        let reports = Mutex::new([(me, Report::new(BTreeSet::new()))].into());
        Self { me, expires_after, reports }
    }

    /// Records whether this node fails to connect to `node`.
    pub(crate) fn set_unreachable(&self, node: NodeId, is_unreachable: bool) {
        let mut reports = self.reports();
        let own = reports.get_mut(&self.me).expect("the own report never expires");
        let nodes = &mut own.unreachable;
        if if is_unreachable { nodes.insert(node) } else { nodes.remove(&node) } {
            own.changed = Instant::now();
        }
    }

    /// The nodes that this node cannot connect to, in the form that a probe or a probe reply
    /// carries.
    pub(crate) fn own_report(&self) -> v1::Reachability {
        let unreachable = self.reports()[&self.me].unreachable.iter().map(|n| n.to_u64()).collect();
        v1::Reachability { unreachable }
    }

    /// Records which nodes the node `from` says that it cannot connect to. Older versions send no
    /// such report.
    pub(crate) fn record(&self, from: NodeId, report: Option<&v1::Reachability>) {
        let Some(report) = report.filter(|_| from != self.me) else { return };
        let unreachable = report.unreachable.iter().copied().map(NodeId::from_u64).collect_tree();
        let mut reports = self.reports();
        match reports.get_mut(&from) {
            Some(known) if known.unreachable == unreachable => known.received = Instant::now(),
            _ => drop(reports.insert(from, Report::new(unreachable))),
        }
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
            let report = reports.get(node)?;
            (report.changed.elapsed() >= STABLE_AFTER).then_some(&report.unreachable)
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
        v1::Reachability { unreachable: unreachable.iter().map(|id| node(*id).to_u64()).collect() }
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
        table.set_unreachable(node(4), true);
        receive(&table, &[3, 4], &[2, 4], 8).await;
        assert_eq!(links(&table), []);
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
