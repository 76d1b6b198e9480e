//! Finds out which Raft groups can take a write.
//!
//! Only a leader knows that. The metadata and the followers keep naming a leader that has restarted
//! or lost its quorum. So each broker reports the Raft groups that it can write to, and a Raft
//! group that no broker reports is offline.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use tidelog_proto::v1::{
    AwaitedBroker, ReportAvailabilityRequest, ReportAvailabilityResponse, TornTailWait,
};
use tidelog_raft::RaftStatus;
use tidelog_types::{BrokerId, RaftGroupId};
use tokio::task::yield_now;

use crate::cluster::Cluster;
use crate::cluster::hosted::Replica;
use crate::{Core, mirror, queues, tiering};

/// How long another broker may take to report. It is short because health checks must also work
/// when brokers hang.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(1);

/// How many replicas are checked before yielding to other tasks.
const REPLICAS_PER_YIELD: usize = 256;

/// The most lines about damaged replicas and waiting copies.
const STORAGE_WARNINGS_MAX: usize = 20;

/// The combined reports of several brokers.
#[derive(Debug, Default)]
pub(crate) struct Availability {
    writable: BTreeSet<RaftGroupId>,
    /// The live brokers that have not reported, because they are slow or run an earlier release.
    unknown: BTreeSet<BrokerId>,
    waits: BTreeMap<RaftGroupId, TornTailWait>,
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
    /// Collects this broker's report alone.
    pub(crate) async fn local(core: &Core, cluster: &Cluster) -> Self {
        let mut availability = Self { unknown: cluster.live_brokers(), ..Self::default() };
        availability.add(cluster.me.broker, report(core, cluster).await);
        availability
    }

    /// Collects the reports of all live brokers.
    pub(crate) async fn survey(core: &Core, cluster: &Cluster) -> Self {
        let mut availability = Self::local(core, cluster).await;
        let replies = cluster.ask_all(
            availability.unknown.clone(),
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
        self.queue_warnings.extend(report.queue_warnings);
        self.queue_warnings.truncate(queues::health::WARNINGS_MAX);
        self.balancer_warnings.extend(report.balancer_warnings);
        self.limit_warnings.extend(report.limit_warnings);
        self.storage_warnings.extend(report.storage_warnings);
        self.storage_warnings.truncate(STORAGE_WARNINGS_MAX);
        self.opening.extend(Some(report.opening).filter(|line| !line.is_empty()));
        self.remote_warnings.extend(report.remote_warnings);
        self.remote_warnings.truncate(tiering::health::WARNINGS_MAX);
        self.mirror_warnings.extend(report.mirror_warnings);
        self.mirror_warnings.truncate(mirror::health::WARNINGS_MAX);
        let waits = report.waits.into_iter();
        self.waits.extend(waits.filter_map(|wait| Some((decode(&wait.group)?, wait))));
    }

    /// Whether `group` can take a write. `leader` is its last known leader, which is trusted only
    /// if that broker is alive and has not reported.
    pub(crate) fn is_writable(&self, group: RaftGroupId, leader: Option<BrokerId>) -> bool {
        let is_presumed = leader.is_some_and(|leader| self.unknown.contains(&leader));
        self.writable.contains(&group) || (is_presumed && !self.waits.contains_key(&group))
    }

    /// The brokers that Raft groups wait for after a torn tail.
    pub(crate) fn awaited_brokers(&self) -> Vec<AwaitedBroker> {
        let mut awaited: BTreeMap<u32, AwaitedBroker> = BTreeMap::new();
        for wait in self.waits.values() {
            for &broker_id in &wait.absent_broker_ids {
                let broker = awaited.entry(broker_id).or_default();
                broker.broker_id = broker_id;
                broker.raft_groups += 1;
                broker.remaining_ms = broker.remaining_ms.max(wait.remaining_ms);
            }
        }
        awaited.into_values().collect()
    }
}

/// Reports on this broker's replicas.
pub(crate) async fn report(core: &Core, cluster: &Cluster) -> ReportAvailabilityResponse {
    let queue_warnings = queues::health::warnings(core);
    let mirror_warnings = mirror::health::warnings(core, cluster);
    let balancer = cluster.balancer.borrow().clone();
    let mut report = ReportAvailabilityResponse {
        balancer_warnings: balancer.map(|report| report.warnings.clone()).unwrap_or_default(),
        queue_warnings,
        mirror_warnings,
        limit_warnings: core.limits.warnings(cluster.me.broker.0),
        storage_warnings: storage_warnings(cluster),
        opening: core.opening().unwrap_or_default(),
        remote_warnings: tiering::health::warnings(core, cluster),
        ..Default::default()
    };
    if cluster.metadata.is_writable() {
        report.writable_groups.push(encode(RaftGroupId::METADATA));
    }
    report.waits.extend(wait(RaftGroupId::METADATA, cluster.metadata.raft_status()));
    for replicas in cluster.hosted.all().chunks(REPLICAS_PER_YIELD) {
        replicas.iter().for_each(|replica| add_replica(&mut report, replica));
        yield_now().await;
    }
    report
}

fn storage_warnings(cluster: &Cluster) -> Vec<String> {
    let (machine, broker) = (cluster.machine(), cluster.me.broker);
    let describe = |(group, problem): (RaftGroupId, String)| match machine.topic(group.topic) {
        Some(topic) => format!("{}/{} on broker {broker}: {problem}", topic.name, group.partition),
        None => format!("{group} on broker {broker}: {problem}"),
    };
    cluster.node.storage_problems().into_iter().take(STORAGE_WARNINGS_MAX).map(describe).collect()
}

fn add_replica(report: &mut ReportAvailabilityResponse, replica: &Replica) {
    if replica.is_writable() {
        report.writable_groups.push(encode(replica.group));
    } else {
        report.waits.extend(replica.raft_status().and_then(|status| wait(replica.group, status)));
    }
}

fn wait(group: RaftGroupId, status: RaftStatus) -> Option<TornTailWait> {
    let wait = status.torn_tail_wait?;
    Some(TornTailWait {
        group: encode(group),
        absent_broker_ids: wait.absent.iter().map(|node| node.broker.0).collect(),
        remaining_ms: wait.remaining.as_millis() as u64,
    })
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

    fn waiting(partition: u32, absent: &[u32], remaining_ms: u64) -> TornTailWait {
        TornTailWait {
            group: encode(group(partition)),
            absent_broker_ids: absent.into(),
            remaining_ms,
        }
    }

    /// Brokers 1 and 2 are alive, and only broker 1 has reported.
    fn reported(writable: u32, waits: Vec<TornTailWait>) -> Availability {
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
        let availability = reported(0, vec![waiting(2, &[3], 1_000)]);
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
        let availability = reported(0, vec![waiting(1, &[3, 4], 9_000), waiting(2, &[3], 5_000)]);
        let awaited = availability.awaited_brokers().into_iter();
        let awaited = awaited.map(|one| (one.broker_id, one.raft_groups, one.remaining_ms));
        assert_eq!(Vec::from_iter(awaited), [(3, 2, 9_000), (4, 1, 9_000)]);
    }
}
