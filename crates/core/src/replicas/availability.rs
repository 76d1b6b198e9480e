//! Finds out which Raft groups can take a write.
//!
//! Only a leader knows that. The metadata and the followers keep naming a leader that has restarted
//! or lost its quorum. So each broker reports the Raft groups that it can write to, and a Raft
//! group that no broker reports is offline.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use tidelog_proto::v1::{
    AwaitedBroker, ElectionWait, ReportAvailabilityRequest, ReportAvailabilityResponse,
};
use tidelog_types::{BrokerId, RaftGroupId};
use tokio::task::yield_now;

use crate::Core;
use crate::cluster::Cluster;
use crate::limits::FEATURE_WARNINGS_MAX;

/// How long another broker may take to report. It is short because health checks must also work
/// when brokers hang.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(1);

/// How many replicas are checked before yielding to other tasks.
const REPLICAS_PER_YIELD: usize = 256;

/// The most lines about damaged replicas and waiting copies.
const STORAGE_WARNINGS_MAX: usize = 20;

/// How many of the Raft groups that wait for a broker are named.
const WAITS_NAMED_MAX: usize = 10;

/// The combined reports of several brokers.
#[derive(Debug, Default)]
pub(crate) struct Availability {
    writable: BTreeSet<RaftGroupId>,
    /// The partitions that have reached `partition.max.bytes`.
    pub(crate) full: BTreeSet<RaftGroupId>,
    /// The running brokers that have not reported, because they are slow, are behind a cut link or run
    /// an earlier release.
    unknown: BTreeSet<BrokerId>,
    /// The absent brokers that the replicas of each Raft group wait for.
    waits: BTreeMap<RaftGroupId, BTreeSet<BrokerId>>,
    /// The problems of queues, which their leaders report in the same call.
    pub(crate) queue_warnings: Vec<String>,
    pub(crate) mirror_warnings: Vec<String>,
    pub(crate) remote_warnings: Vec<String>,
    pub(crate) limit_warnings: Vec<String>,
    pub(crate) storage_warnings: Vec<String>,
    pub(crate) balancer_warnings: Vec<String>,
    /// The progress of each broker that is still opening its replicas.
    pub(crate) opening: Vec<String>,
}

impl Availability {
    /// Collects the reports of all live brokers.
    pub(crate) async fn survey(core: &Core, cluster: &Cluster) -> Self {
        let mut availability = Self { unknown: cluster.running_brokers(), ..Self::default() };
        availability.add(cluster.me.broker, report(core, cluster).await);
        let replies = cluster.ask_all(
            &availability.unknown & &cluster.live_brokers(),
            &ReportAvailabilityRequest {},
            RESPONSE_TIMEOUT,
        );
        for (broker, report) in replies.await.responses {
            availability.add(broker, report);
        }
        availability
    }

    fn add(&mut self, broker: BrokerId, report: ReportAvailabilityResponse) {
        self.unknown.remove(&broker);
        self.writable.extend(report.writable_groups.iter().filter_map(decode));
        self.full.extend(report.full_groups.iter().filter_map(decode));
        self.queue_warnings.extend(report.queue_warnings);
        self.queue_warnings.truncate(FEATURE_WARNINGS_MAX);
        self.balancer_warnings.extend(report.balancer_warnings);
        self.limit_warnings.extend(report.limit_warnings);
        self.storage_warnings.extend(report.storage_warnings);
        self.storage_warnings.truncate(STORAGE_WARNINGS_MAX);
        self.opening.extend(Some(report.opening).filter(|line| !line.is_empty()));
        self.remote_warnings.extend(report.remote_warnings);
        self.remote_warnings.truncate(FEATURE_WARNINGS_MAX);
        self.mirror_warnings.extend(report.mirror_warnings);
        self.mirror_warnings.truncate(FEATURE_WARNINGS_MAX);
        for wait in report.waits {
            let Some(group) = decode(&wait.group) else { continue };
            let absent = wait.absent_broker_ids.into_iter().map(BrokerId);
            self.waits.entry(group).or_default().extend(absent);
        }
    }

    /// Whether `group` can take a write. `leader` is its last known leader, which is trusted only
    /// if that broker is alive and has not reported.
    pub(crate) fn is_writable(&self, group: RaftGroupId, leader: Option<BrokerId>) -> bool {
        let is_presumed = leader.is_some_and(|leader| self.unknown.contains(&leader));
        self.writable.contains(&group) || (is_presumed && !self.waits.contains_key(&group))
    }

    /// The Raft groups that cannot take a write because they wait, each with the absent brokers that may
    /// hold the only copy of an acked record.
    pub(crate) fn waits(&self) -> impl Iterator<Item = (RaftGroupId, &BTreeSet<BrokerId>)> {
        let waits = self.waits.iter().map(|(group, absent)| (*group, absent));
        waits.filter(|(group, _)| !self.writable.contains(group))
    }

    /// The brokers that Raft groups wait for. `name` names a Raft group.
    pub(crate) fn awaited_brokers(
        &self,
        name: impl Fn(RaftGroupId) -> String,
    ) -> Vec<AwaitedBroker> {
        let mut awaited: BTreeMap<BrokerId, AwaitedBroker> = BTreeMap::new();
        for (group, absent) in self.waits() {
            for id in absent {
                let broker = awaited.entry(*id).or_default();
                broker.broker_id = id.0;
                broker.raft_groups += 1;
                if broker.names.len() < WAITS_NAMED_MAX {
                    broker.names.push(name(group));
                }
            }
        }
        awaited.into_values().collect()
    }
}

/// Reports on this broker's replicas.
pub(crate) async fn report(core: &Core, cluster: &Cluster) -> ReportAvailabilityResponse {
    let balancer = cluster.balancer.borrow().clone();
    let mut report = ReportAvailabilityResponse {
        balancer_warnings: balancer.map(|report| report.warnings.clone()).unwrap_or_default(),
        limit_warnings: core.limits.warnings(cluster.me.broker.0),
        storage_warnings: storage_warnings(cluster),
        opening: core.opening().unwrap_or_default(),
        ..Default::default()
    };
    core.features.add_warnings(core, cluster, &mut report);
    if cluster.metadata.is_writable() {
        report.writable_groups.push(encode(RaftGroupId::METADATA));
    }
    report.waits.extend(cluster.node.waits().into_iter().map(|(group, absent)| ElectionWait {
        group: encode(group),
        absent_broker_ids: absent.iter().map(|node| node.broker.0).collect(),
    }));
    for replicas in cluster.hosted.all().chunks(REPLICAS_PER_YIELD) {
        for replica in replicas.iter().filter(|replica| replica.is_writable()) {
            report.writable_groups.push(encode(replica.group));
            report.full_groups.extend(replica.reached_size_limit().map(|_| encode(replica.group)));
        }
        yield_now().await;
    }
    report
}

fn storage_warnings(cluster: &Cluster) -> Vec<String> {
    let (machine, broker) = (cluster.machine(), cluster.me.broker);
    let problems = cluster.node.storage_problems();
    // The Raft layer knows only the ids of topics. The space spares the id in a path.
    let describe = |(group, problem): (RaftGroupId, String)| {
        let name = machine.partition_name(group);
        let problem = problem.replace(&format!(" {group}"), &format!(" {name}"));
        format!("{name} on broker {broker}: {problem}")
    };
    problems.into_iter().take(STORAGE_WARNINGS_MAX).map(describe).collect()
}

fn encode(group: RaftGroupId) -> Bytes {
    Bytes::copy_from_slice(&group.to_bytes())
}

fn decode(bytes: &Bytes) -> Option<RaftGroupId> {
    bytes[..].try_into().ok().map(RaftGroupId::from_bytes)
}

#[cfg(test)]
mod tests {
    use tidelog_types::{PartitionId, TopicId};

    use super::*;

    fn group(partition: u32) -> RaftGroupId {
        RaftGroupId::new(TopicId(1 << 100), PartitionId(partition))
    }

    fn waiting(partition: u32, absent: &[u32]) -> ElectionWait {
        ElectionWait { group: encode(group(partition)), absent_broker_ids: absent.into() }
    }

    /// Brokers 1 and 2 are alive, and only broker 1 has reported.
    fn reported(writable: u32, waits: Vec<ElectionWait>) -> Availability {
        let unknown = [BrokerId(1), BrokerId(2)].into();
        let mut availability = Availability { unknown, ..Availability::default() };
        let writable_groups = vec![encode(group(writable))];
        availability.add(
            BrokerId(1),
            ReportAvailabilityResponse { writable_groups, waits, ..Default::default() },
        );
        availability
    }

    #[test]
    fn a_last_known_leader_counts_only_if_it_is_alive_and_has_not_reported() {
        let availability = reported(0, vec![waiting(2, &[3])]);
        let is_writable = |partition, leader: Option<u32>| {
            availability.is_writable(group(partition), leader.map(BrokerId))
        };
        assert!(is_writable(0, None) && is_writable(1, Some(2)));
        assert!(!is_writable(1, Some(1)), "the broker no longer leads");
        assert!(!is_writable(1, Some(3)), "the broker is down");
        assert!(!is_writable(2, Some(2)), "a replica knows that there is no leader");
    }

    #[test]
    fn waits_are_summed_per_absent_broker() {
        let waits = vec![waiting(0, &[3]), waiting(1, &[3]), waiting(1, &[4]), waiting(2, &[3])];
        let awaited = reported(0, waits).awaited_brokers(|group| group.partition.to_string());
        let awaited =
            awaited.iter().map(|one| (one.broker_id, one.raft_groups, one.names.join(" ")));
        assert_eq!(Vec::from_iter(awaited), [(3, 2, "1 2".to_owned()), (4, 1, "1".to_owned())]);
    }
}
