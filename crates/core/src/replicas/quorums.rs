//! Checks whether every Raft group keeps its majority without some brokers. Each leader checks its
//! own Raft groups from its followers' progress. A Raft group with no responding leader also counts
//! as at risk.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::join_all;
use tidelog_proto::v1::{CanStopRequest, Error, StopRisk};
use tidelog_raft::{RaftStatus, Role};
use tidelog_types::{BrokerId, CollectTree, LogIndex, NodeId, RaftGroupId};
use tokio::time::{Instant, sleep};
use tracing::warn;

use crate::cluster::Cluster;

/// How long a follower has to catch up with the entries that were already committed when the
/// `CanStop` request arrived.
const REPLICATION_TIMEOUT: Duration = Duration::from_secs(2);

/// How often a leader checks its followers' progress until `REPLICATION_TIMEOUT` passes.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Added to that interval for each Raft group, so that a large check leaves CPU time for clients.
const POLL_INTERVAL_EACH: Duration = Duration::from_micros(100);

/// How long another broker may take to check the Raft groups that it leads.
pub(crate) const RESPONSE_TIMEOUT: Duration = Duration::from_secs(4);

/// The results of a `CanStop` check, for the Raft groups that have a voter on a broker to be
/// stopped.
#[derive(Debug, Default)]
pub(crate) struct StopCheck {
    /// The Raft groups whose leader has responded.
    pub(crate) led: BTreeSet<RaftGroupId>,
    /// The Raft groups that would lose their majority if the broker stopped, with the reason.
    pub(crate) risks: BTreeMap<RaftGroupId, String>,
}

/// The Raft groups that have no majority without `broker`, each with the reason.
pub(crate) async fn risks_without(
    cluster: &Cluster,
    broker: BrokerId,
) -> BTreeMap<RaftGroupId, String> {
    let request = CanStopRequest { broker_id: broker.0, ..CanStopRequest::default() };
    check_everywhere(cluster, &request, cluster.refresh().await).await.risks
}

/// Collects the results of all live brokers. `caught_up` is the result of refreshing the metadata.
pub(crate) async fn check_everywhere(
    cluster: &Cluster,
    request: &CanStopRequest,
    caught_up: Result<(), Error>,
) -> StopCheck {
    let brokers = stopping(cluster, request);
    let others = cluster.live_brokers().into_iter().filter(|id| *id != cluster.me.broker);
    let others = join_all(others.map(|other| check_remote(cluster, other, request)));
    let (mut found, others) = tokio::join!(check_local(cluster, &brokers), others);
    for other in others.into_iter().flatten() {
        found.led.extend(other.led);
        found.risks.extend(other.risks);
    }
    for group in with_replica_on(cluster, &brokers) {
        if !found.led.contains(&group) {
            found.risks.insert(group, "it has no reachable leader".to_owned());
        }
    }
    if let Err(error) = caught_up {
        found.risks.insert(RaftGroupId::METADATA, error.message);
    }
    found
}

/// The brokers that the request asks about.
pub(crate) fn stopping(cluster: &Cluster, request: &CanStopRequest) -> BTreeSet<BrokerId> {
    if request.rack.is_empty() {
        return BTreeSet::from([BrokerId(request.broker_id)]);
    }
    let machine = cluster.machine();
    let in_rack = machine.brokers().filter(|broker| broker.rack.as_ref() == Some(&request.rack));
    in_rack.map(|broker| broker.id).collect_tree()
}

/// The Raft groups that have a replica on one of `brokers`, according to the metadata.
fn with_replica_on(cluster: &Cluster, brokers: &BTreeSet<BrokerId>) -> Vec<RaftGroupId> {
    let status = cluster.metadata.raft_status();
    let votes = status.voters.iter().any(|voter| brokers.contains(&voter.broker));
    let machine = cluster.machine();
    let partitions = machine.live_partitions();
    let partitions = partitions.filter(|(_, partition)| !partition.brokers().is_disjoint(brokers));
    let partitions = partitions.map(|(group, _)| group);
    votes.then_some(RaftGroupId::METADATA).into_iter().chain(partitions).collect()
}

/// Asks `other` to check the Raft groups that it leads. Returns `None` if it does not respond.
async fn check_remote(
    cluster: &Cluster,
    other: BrokerId,
    request: &CanStopRequest,
) -> Option<StopCheck> {
    let reply = cluster.forward(other, request, RESPONSE_TIMEOUT).await;
    let reply =
        reply.inspect_err(|err| warn!(%other, %err, "cannot ask another broker whether its Raft groups would keep their majority")).ok()?;
    let group = |bytes: &bytes::Bytes| Some(RaftGroupId::from_bytes(bytes[..].try_into().ok()?));
    let machine = cluster.machine();
    let risk = |risk: StopRisk| {
        let topic = match risk.topic.as_str() {
            "" => RaftGroupId::METADATA.topic,
            name => machine.topic_by_name(name)?.id,
        };
        Some((RaftGroupId::new(topic, tidelog_types::PartitionId(risk.partition)), risk.reason))
    };
    Some(StopCheck {
        led: reply.led.iter().filter_map(group).collect_tree(),
        risks: reply.risks.into_iter().filter_map(risk).collect_tree(),
    })
}

/// Checks the Raft groups that this broker leads.
pub(crate) async fn check_local(cluster: &Cluster, brokers: &BTreeSet<BrokerId>) -> StopCheck {
    let (hosted, machine) = (cluster.hosted.all(), cluster.machine());
    let groups = hosted
        .iter()
        .filter(|replica| replica.leads())
        .map(|replica| replica.group)
        .chain([RaftGroupId::METADATA]);
    let led = groups.filter_map(|group| {
        let status = status(cluster, group)?;
        // The broker to be stopped may be assigned a replica that is not a voter yet. Report on
        // that Raft group too: the broker that collects the results expects an answer for it, and
        // would otherwise conclude that it has no leader.
        let is_named =
            || machine.partition(group).is_some_and(|one| !one.brokers().is_disjoint(brokers));
        let votes = status.voters.iter().any(|voter| brokers.contains(&voter.broker)) || is_named();
        let leads = status.leadership.role == Role::Leader && status.leadership.ready;
        (votes && leads).then(|| (group, status.committed.map_or(LogIndex::ZERO, |at| at.index)))
    });
    let mut open: Vec<_> = led.collect();
    let mut found = StopCheck {
        led: open.iter().map(|(group, _)| *group).collect_tree(),
        risks: BTreeMap::new(),
    };
    let asked = Instant::now();
    loop {
        found.risks.clear();
        let stop =
            Stop { leader: cluster.me, brokers, asked: asked.elapsed(), live: cluster.node.live() };
        for (group, committed) in &open {
            let gone = "its leader's replica was taken offline or removed during the check";
            let risk = match status(cluster, *group) {
                Some(now) => stop.risk(&now, *committed),
                None => Some(gone.to_owned()),
            };
            if let Some(risk) = risk {
                found.risks.insert(*group, risk);
            }
        }
        open.retain(|(group, _)| found.risks.contains_key(group));
        if open.is_empty() || asked.elapsed() >= REPLICATION_TIMEOUT {
            return found;
        }
        let pause = POLL_INTERVAL + POLL_INTERVAL_EACH * open.len() as u32;
        sleep(pause.min(REPLICATION_TIMEOUT.saturating_sub(asked.elapsed()))).await;
    }
}

fn status(cluster: &Cluster, group: RaftGroupId) -> Option<RaftStatus> {
    if group == RaftGroupId::METADATA {
        return Some(cluster.metadata.raft_status());
    }
    cluster.hosted.find(group)?.raft_status()
}

/// A proposed stop, as a leader sees it.
struct Stop<'a> {
    leader: NodeId,
    brokers: &'a BTreeSet<BrokerId>,
    /// How long ago the `CanStop` request arrived.
    asked: Duration,
    live: BTreeSet<NodeId>,
}

impl Stop<'_> {
    /// Explains why a Raft group would lose its majority. Returns `None` if the majority would
    /// remain.
    ///
    /// A follower that has just crashed still looks caught up. So a follower counts towards the
    /// majority only if it has responded since the `CanStop` request arrived.
    ///
    /// During a membership change, the old and the new voters each need a majority (Raft paper,
    /// section 6). A follower also needs the newest membership entry, because it would otherwise
    /// wait for the votes of an earlier membership.
    fn risk(&self, status: &RaftStatus, committed: LogIndex) -> Option<String> {
        let required = status.membership_at.map_or(committed, |at| at.index.max(committed));
        let mut sets = status.voter_sets.iter();
        let risk = sets.find_map(|voters| self.risk_in(voters, status, required))?;
        let is_joint = status.voter_sets.len() > 1;
        Some(if is_joint { format!("its voters are changing, and it {risk}") } else { risk })
    }

    /// Like [`Stop::risk`], for one set of voters whose logs must reach `required`.
    fn risk_in(
        &self,
        voters: &BTreeSet<NodeId>,
        status: &RaftStatus,
        required: LogIndex,
    ) -> Option<String> {
        let (mut in_sync, mut missing) = (0, Vec::new());
        for voter in voters.iter().filter(|voter| !self.brokers.contains(&voter.broker)) {
            let matched = status.matched.get(voter).copied().flatten().unwrap_or(LogIndex::ZERO);
            let responds = status.silent.get(voter).is_some_and(|silent| *silent < self.asked);
            let id = voter.broker;
            if *voter == self.leader {
                in_sync += 1;
            } else if !self.live.contains(voter) {
                missing.push(format!("broker {id} is down"));
            } else if !responds {
                missing.push(format!("the replica on broker {id} does not respond"));
            } else if matched < required {
                let entries = required.0 - matched.0;
                let noun = if entries == 1 { "entry" } else { "entries" };
                missing.push(format!("the replica on broker {id} lags by {entries} {noun}"));
            } else {
                in_sync += 1;
            }
        }
        let needed = voters.len() / 2 + 1;
        if in_sync >= needed {
            return None;
        }
        let why =
            if missing.is_empty() { String::new() } else { format!(": {}", missing.join(", ")) };
        let all = voters.len();
        Some(format!("needs {needed} of {all} replicas, but {in_sync} would remain{why}"))
    }
}

#[cfg(test)]
mod tests {
    use tidelog_types::{LogPosition, Term};

    use super::*;

    const ASKED: Duration = Duration::from_millis(50);

    fn node(broker: u32) -> NodeId {
        NodeId::new(broker, 1)
    }

    /// Broker 1 leads. Brokers 2 and 3 have just responded and match up to these indexes.
    fn led_by_1(second: u64, third: u64) -> RaftStatus {
        let mut status =
            RaftStatus { voter_sets: vec![[1, 2, 3].map(node).into()], ..RaftStatus::default() };
        let committed = LogPosition { term: Term(1), index: LogIndex(10) };
        status.committed = Some(committed);
        for (broker, index) in [(2, second), (3, third)] {
            status.matched.insert(node(broker), Some(LogIndex(index)));
            status.silent.insert(node(broker), Duration::from_millis(10));
        }
        status
    }

    fn needs(status: &RaftStatus, broker: u32, live: &[u32]) -> Option<String> {
        let live = live.iter().map(|id| node(*id)).collect();
        let brokers = &BTreeSet::from([BrokerId(broker)]);
        Stop { leader: node(1), brokers, asked: ASKED, live }.risk(status, LogIndex(10))
    }

    #[test]
    fn a_broker_is_needed_if_too_few_other_replicas_are_in_sync() {
        let status = led_by_1(10, 11);
        assert_eq!(needs(&status, 1, &[1, 2, 3]), None);
        assert_eq!(needs(&status, 2, &[1, 2, 3]), None);
        let down = needs(&status, 2, &[1, 2]).unwrap();
        assert!(down.contains("1 would remain") && down.contains("broker 3 is down"), "{down}");
        let behind = needs(&led_by_1(10, 7), 2, &[1, 2, 3]).unwrap();
        assert!(behind.contains("broker 3 lags by 3 entries"), "{behind}");
        // Stopping a replica that is already down and lagging is safe.
        assert_eq!(needs(&led_by_1(10, 7), 3, &[1, 2]), None);
    }

    #[test]
    fn an_unresponsive_replica_does_not_count() {
        let mut status = led_by_1(10, 10);
        status.silent.insert(node(3), ASKED);
        let silent = needs(&status, 2, &[1, 2, 3]).unwrap();
        assert!(silent.contains("on broker 3 does not respond"), "{silent}");
    }

    #[test]
    fn a_joint_membership_needs_a_majority_of_the_old_and_of_the_new_voters() {
        let mut status = led_by_1(10, 10);
        status.voter_sets.insert(0, [node(1)].into());
        for _direction in ["growing", "shrinking"] {
            let needed = needs(&status, 1, &[1, 2, 3]).unwrap();
            assert!(needed.contains("changing, and it needs 1 of 1 replicas"), "{needed}");
            assert_eq!(needs(&status, 2, &[1, 2, 3]), None);
            status.voter_sets.reverse();
        }
    }

    #[test]
    fn a_follower_without_the_newest_membership_does_not_count() {
        let mut status = led_by_1(12, 11);
        status.membership_at = Some(LogPosition { term: Term(1), index: LogIndex(12) });
        let behind = needs(&status, 1, &[1, 2, 3]).unwrap();
        assert!(behind.contains("broker 3 lags by 1 entry"), "{behind}");
        assert_eq!(needs(&status, 3, &[1, 2, 3]), None);
    }

    #[test]
    fn the_only_replica_is_always_needed() {
        let status = RaftStatus { voter_sets: vec![[node(1)].into()], ..RaftStatus::default() };
        let alone = needs(&status, 1, &[1]).unwrap();
        assert_eq!(alone, "needs 1 of 1 replicas, but 0 would remain");
    }
}
