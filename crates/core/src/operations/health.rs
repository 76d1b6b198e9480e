//! `ClusterHealth`: the health of the cluster as this broker sees it.

use std::collections::BTreeSet;
use std::time::Duration;

use tidelog_proto::v1::{
    AwaitedBroker, ClusterHealthRequest, ClusterHealthResponse, Error, HealthStatus, OneWayLink,
    TopicPartition,
};
use tidelog_types::{CollectTree, NodeId, PartitionId, RaftGroupId, plural};
use tokio::task::yield_now;
use tokio::time::sleep;

use super::health_summary::{summarize_faults, summarize_links, summarize_waits};
use super::raise;
use super::remote_health::ask_sound_broker;
use super::replacement::with_replacements;
use crate::auth::{Operation, Resource};
use crate::cluster::{Cluster, Phase};
use crate::replicas::availability::Availability;
use crate::replicas::leaders;
use crate::{Session, Tls, limits};

/// The delay before the brokers are asked again about Raft groups that seem to be offline. A
/// leadership transfer takes less, and so does not count as an outage.
const RECHECK_DELAY: Duration = Duration::from_millis(200);

/// How many partitions are checked before yielding to other tasks.
const PARTITIONS_PER_YIELD: u32 = 256;

/// The partitions that have one kind of problem: the total, and the names of the first few.
#[derive(Default)]
struct PartitionList {
    count: u32,
    named: Vec<TopicPartition>,
}

impl PartitionList {
    fn add(&mut self, topic: &str, partition: u32) {
        self.count += 1;
        if self.named.len() < limits::HEALTH_PARTITIONS_MAX {
            self.named.push(TopicPartition { topic: topic.to_owned(), partition });
        }
    }
}

impl Session {
    pub(crate) async fn handle_cluster_health(
        &self,
        _: ClusterHealthRequest,
    ) -> Result<ClusterHealthResponse, Error> {
        self.authorize(Operation::Describe, Resource::Cluster)?;
        let phase = self.core.phase.borrow().clone();
        let broker_id = self.core.config.broker().0;
        let unavailable = |summary: String| ClusterHealthResponse {
            status: HealthStatus::Unavailable.into(),
            summary,
            broker_id,
            ..ClusterHealthResponse::default()
        };
        Ok(match phase {
            Phase::Wiped(reason) => {
                unavailable(format!("broker {broker_id} is waiting for {reason}"))
            }
            Phase::Waiting(reason) => unavailable(format!(
                "the cluster has not formed: broker {broker_id} is waiting for {reason}"
            )),
            Phase::Running(cluster) if cluster.machine().cluster().is_none() => {
                unavailable("the cluster is forming".to_owned())
            }
            Phase::Running(cluster) if let Some(reason) = raise::reason(&self.core, &cluster) => {
                unavailable(format!("broker {broker_id} is waiting for {reason}"))
            }
            Phase::Running(cluster) => {
                let mut health = self.assess(&cluster).await;
                if self.may_forward() {
                    let routes = self.core.features.route_warnings(&self.core, &cluster);
                    health.queue_warnings.extend(routes.await);
                }
                let health = ClusterHealthResponse { broker_id, ..health };
                let health = with_tls_problems(health, &self.core.tls);
                let warnings = self.core.security_warnings();
                let feature_level = cluster.machine().feature_level().0;
                let health = self.with_outages(&cluster, health).await;
                ClusterHealthResponse { warnings, feature_level, ..health }
            }
        })
    }

    /// A broker whose storage has failed applies no more metadata, so it would compare the replicas with
    /// an outdated assignment. It reports another broker's result, if there is one.
    async fn assess(&self, cluster: &Cluster) -> ClusterHealthResponse {
        if self.may_forward()
            && cluster.has_failed_storage()
            && let Some(health) = ask_sound_broker(cluster).await
        {
            return health;
        }
        let health = health_of(cluster, self.find_problems(cluster).await).await;
        with_replacements(&self.core, cluster, health)
    }

    async fn find_problems(&self, cluster: &Cluster) -> Problems {
        let machine = cluster.machine();
        let partitions = machine.live_partitions().map(|(group, _)| group);
        let all = Problems {
            offline: partitions.chain([RaftGroupId::METADATA]).collect_tree(),
            ..Problems::default()
        };
        let problems =
            all.without_writable(cluster, &Availability::survey(&self.core, cluster).await);
        if problems.offline.is_empty() {
            return problems;
        }
        sleep(RECHECK_DELAY).await;
        problems.without_writable(cluster, &Availability::survey(&self.core, cluster).await)
    }
}

/// The problems that the brokers have reported.
#[derive(Default)]
struct Problems {
    /// The Raft groups that cannot take a write.
    offline: BTreeSet<RaftGroupId>,
    /// The partitions that have reached `partition.max.bytes`.
    full: BTreeSet<RaftGroupId>,
    /// The brokers that the offline Raft groups wait for.
    awaited: Vec<AwaitedBroker>,
    queue_warnings: Vec<String>,
    mirror_warnings: Vec<String>,
    remote_warnings: Vec<String>,
    limit_warnings: Vec<String>,
    storage_warnings: Vec<String>,
    balancer_warnings: Vec<String>,
    opening: Vec<String>,
}

impl Problems {
    fn without_writable(mut self, cluster: &Cluster, availability: &Availability) -> Self {
        let leader = |group| match group {
            RaftGroupId::METADATA => cluster.controller(),
            _ => cluster.leader_of(group).map(|(leader, _)| leader),
        };
        let leader = |group| leader(group).map(|node| node.broker);
        self.offline.retain(|group| !availability.is_writable(*group, leader(*group)));
        let queue_warnings = availability.queue_warnings.clone();
        Self {
            awaited: availability.awaited_brokers(|group| cluster.machine().partition_name(group)),
            full: availability.full.clone(),
            queue_warnings,
            mirror_warnings: availability.mirror_warnings.clone(),
            remote_warnings: availability.remote_warnings.clone(),
            limit_warnings: availability.limit_warnings.clone(),
            storage_warnings: availability.storage_warnings.clone(),
            balancer_warnings: availability.balancer_warnings.clone(),
            opening: availability.opening.clone(),
            ..self
        }
    }
}

async fn health_of(cluster: &Cluster, problems: Problems) -> ClusterHealthResponse {
    let machine = cluster.machine();
    let live = cluster.running_brokers();
    let dead: Vec<_> =
        machine.brokers().filter(|broker| !live.contains(&broker.id)).map(|b| b.id.0).collect();
    let (mut partitions, mut leaderless, mut under) =
        (0, PartitionList::default(), PartitionList::default());
    let mut full = PartitionList::default();
    // The response lists only the first few partitions, so put users' topics before internal ones.
    let (internal, of_users): (Vec<_>, Vec<_>) =
        machine.live_topics().partition(|topic| topic.id.is_internal());
    for topic in of_users.iter().chain(&internal) {
        for (number, partition) in topic.partitions.iter().enumerate() {
            partitions += 1;
            if partitions % PARTITIONS_PER_YIELD == 0 {
                yield_now().await;
            }
            let number = number as u32;
            let group = RaftGroupId::new(topic.id, PartitionId(number));
            if problems.offline.contains(&group) {
                leaderless.add(topic.name.as_str(), number);
            }
            if problems.full.contains(&group) {
                full.add(topic.name.as_str(), number);
            }
            if cluster.replication(&machine, &live, group, partition).is_under_replicated() {
                under.add(topic.name.as_str(), number);
            }
        }
    }
    let ids = |nodes: BTreeSet<NodeId>| nodes.iter().map(|node| node.broker.0).collect::<Vec<_>>();
    let faults = cluster.node.storage_faults();
    let low = Vec::from_iter(faults.keys().map(|node| node.broker.0));
    let off = ids(cluster.node.skewed_clocks());
    let has_controller = !problems.offline.contains(&RaftGroupId::METADATA);
    let controller =
        cluster.controller().filter(|node| has_controller && live.contains(&node.broker));
    let links = cluster.node.one_way_links().into_iter();
    let one_way: Vec<_> =
        links.map(|it| OneWayLink { from_broker_id: it.from.0, to_broker_id: it.to.0 }).collect();
    let links = summarize_links(&one_way, &cluster.node.cut_links());
    let slow = ids(cluster.node.slow());
    let delays = slow.iter().map(|id| format!("broker {id} is far slower than its peers"));
    let delays: String = delays.chain(problems.opening).map(|line| format!("; {line}")).collect();
    let has_broker_problem =
        !delays.is_empty() || !dead.is_empty() || !low.is_empty() || !off.is_empty();
    let status = if controller.is_none() || leaderless.count > 0 {
        HealthStatus::Unavailable
    } else if has_broker_problem || !links.is_empty() || under.count > 0 {
        HealthStatus::Degraded
    } else {
        HealthStatus::Healthy
    };
    let counted = match internal.iter().map(|topic| topic.partitions.len()).sum::<usize>() {
        0 => plural(partitions, "partition"),
        internal => {
            let of_users = plural(partitions as usize - internal, "partition");
            format!("{of_users} and {}", plural(internal, "internal one"))
        }
    };
    let brokers = machine.brokers().len();
    ClusterHealthResponse {
        status: status.into(),
        summary: format!(
            "{} of {brokers} brokers are alive; {counted}: {} offline, {} \
             under-replicated{}{delays}{}{}{links}{}{}",
            brokers - dead.len(),
            leaderless.count,
            under.count,
            if full.count == 0 { String::new() } else { format!(", {} full", full.count) },
            summarize_faults(&faults),
            match off.len() {
                0 => String::new(),
                1 => "; 1 broker has clock skew".to_owned(),
                off => format!("; {off} brokers have clock skew"),
            },
            summarize_waits(&problems.awaited),
            if controller.is_none() { "; the metadata Raft group has no leader" } else { "" }
        ),
        controller_id: controller.map(|node| node.broker.0),
        dead_broker_ids: dead,
        partitions,
        leaderless_count: leaderless.count,
        leaderless: leaderless.named,
        under_replicated_count: under.count,
        under_replicated: under.named,
        full_count: full.count,
        full: full.named,
        low_on_space_broker_ids: low,
        clock_off_broker_ids: off,
        slow_broker_ids: slow,
        returning_leader_count: leaders::returning_count(cluster),
        one_way_links: one_way,
        awaited_brokers: problems.awaited,
        queue_warnings: problems.queue_warnings,
        mirror_warnings: problems.mirror_warnings,
        remote_warnings: problems.remote_warnings,
        limit_warnings: problems.limit_warnings,
        storage_warnings: problems.storage_warnings,
        placement_warnings: [super::placement::warnings(cluster), problems.balancer_warnings]
            .concat(),
        ..ClusterHealthResponse::default()
    }
}

/// Reports the cluster as degraded if this broker cannot reload its certificates.
fn with_tls_problems(mut health: ClusterHealthResponse, tls: &Tls) -> ClusterHealthResponse {
    for (section, problem) in
        tls.listeners().filter_map(|it| Some((it.id().section(), it.problem()?)))
    {
        let broker = health.broker_id;
        health.summary += &format!("; broker {broker} cannot reload {section}.tls: {problem}");
        if health.status() == HealthStatus::Healthy {
            health.set_status(HealthStatus::Degraded);
        }
    }
    health
}
