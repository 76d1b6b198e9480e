//! Reports the cluster's health.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use tidelog_proto::v1;
use tidelog_types::{BrokerId, ErrorCode, FeatureLevel, TopicPartition};

use super::decode::brokers;
use super::{Admin, BrokerReplacement, admin};
use crate::Error;
use crate::cluster::ANY_BROKER;

/// The overall health of a cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum HealthStatus {
    /// All brokers are alive, and every partition has a leader and all of its replicas.
    Healthy,
    /// All partitions are available, but a broker or a replica is down.
    Degraded,
    /// A partition or the cluster's metadata cannot be written.
    Unavailable,
}

/// The cluster's health, as seen by one broker.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Health {
    /// The overall status.
    pub status: HealthStatus,
    /// A one-sentence summary for operators.
    pub summary: String,
    /// The broker that served this request.
    pub answered_by: BrokerId,
    /// The controller (the leader of the metadata Raft group), if there is one.
    pub controller: Option<BrokerId>,
    /// The brokers that are down or unreachable.
    pub dead_brokers: Vec<BrokerId>,
    /// For each dead broker, the progress of rebuilding its replicas elsewhere. Empty if the broker
    /// that served this request is too old to report it.
    pub outages: Vec<BrokerOutage>,
    /// How long a broker can be down before its replicas are rebuilt on other brokers. Zero
    /// disables rebuilding. `None` if no broker is down, or the controller was unreachable.
    pub rebuild_after: Option<Duration>,
    /// The brokers whose disk is nearly full, lacks inodes or does not respond. `summary` says which.
    pub low_on_space: Vec<BrokerId>,
    /// The brokers whose wall clock is more than an hour away from the time that a majority of the
    /// brokers agree on. These brokers use the agreed time instead of their own clock.
    pub clocks_off: Vec<BrokerId>,
    /// The brokers that are far slower than their peers, and therefore give up their leaderships.
    pub slow_brokers: Vec<BrokerId>,
    /// How many leaderships are yet to return to a live preferred replica. They don't affect the status.
    pub returning_leaders: u32,
    /// Pairs of brokers that can connect in only one direction.
    pub one_way_links: Vec<OneWayLink>,
    /// The total number of partitions.
    pub partitions: u32,
    /// The first 1,000 partitions that cannot take a write.
    pub leaderless: Vec<TopicPartition>,
    /// The number of partitions that cannot take a write.
    pub leaderless_count: u32,
    /// The first 1,000 partitions that have reached `partition.max.bytes`. They don't affect the status.
    pub full: Vec<TopicPartition>,
    /// The number of partitions that have reached `partition.max.bytes`.
    pub full_count: u32,
    /// The brokers that the partitions without a leader wait for.
    pub awaited_brokers: Vec<AwaitedBroker>,
    /// One line for each queue partition that has set records aside, or has recently dropped or
    /// misplaced some. They don't affect the status.
    pub queue_warnings: Vec<String>,
    /// The problems of mirrors, such as a stopped partition or lost records.
    pub mirror_warnings: Vec<String>,
    /// The problems of tiered storage, such as an unavailable store.
    pub remote_warnings: Vec<String>,
    /// The limits that brokers have reached in the last five minutes.
    pub limit_warnings: Vec<String>,
    /// One line for each replica that is out of service or has lost records, and for each copy that
    /// waits for disk space.
    pub storage_warnings: Vec<String>,
    /// One line for each rack whose loss would stop a Raft group, and for brokers that lack a rack or
    /// a network that others have. They don't affect the status.
    pub placement_warnings: Vec<String>,
    /// The brokers that have lost their disk and are not fully replaced yet.
    pub replacements: Vec<BrokerReplacement>,
    /// The first 1,000 partitions with a replica that is down or lagging far behind.
    pub under_replicated: Vec<TopicPartition>,
    /// The number of under-replicated partitions.
    pub under_replicated_count: u32,
}

/// A broker that some Raft groups wait for before they elect a leader. In each of them, another
/// replica may have lost acked records, and this broker may hold the only copy. The wait has no
/// timeout, but [`Admin::stop_waiting`](super::Admin::stop_waiting) ends it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct AwaitedBroker {
    /// The broker.
    pub broker: BrokerId,
    /// The number of Raft groups that wait for it: partitions, and possibly the metadata.
    pub raft_groups: u32,
    /// The names of the first ten, such as `orders/0` or `metadata`.
    pub names: Vec<String>,
}

/// A pair of brokers that can connect in only one direction: broker `from` cannot connect to broker
/// `to`, although `to` can connect to `from`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct OneWayLink {
    /// The broker that cannot open a connection.
    pub from: BrokerId,
    /// The broker that `from` cannot connect to.
    pub to: BrokerId,
}

/// A dead broker and the state of its replicas. If the controller is unreachable, only `broker` is
/// set.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct BrokerOutage {
    /// The dead broker.
    pub broker: BrokerId,
    /// How long the controller has seen the broker as down. The outage may have started earlier.
    pub gone: Option<Duration>,
    /// The time until the dead broker's replicas are rebuilt on other brokers. Zero means now, and
    /// `None` means that no rebuild is scheduled.
    pub rebuild_in: Option<Duration>,
    /// Whether the broker is draining.
    pub draining: bool,
    /// The number of replicas assigned to the broker.
    pub replicas: u32,
    /// The number of replicas that are still moving off this broker. Their partitions were
    /// reassigned, but the broker is still a member of those partitions' Raft groups.
    pub moving: u32,
    /// The brokers on which the dead broker's replicas would be rebuilt, each with the number of
    /// replicas that it would receive.
    pub rebuilt_on: Vec<(BrokerId, u32)>,
    /// The number of the dead broker's replicas that cannot be rebuilt because no live broker can
    /// accept them.
    pub without_place: u32,
    /// The number of replicas that cannot move because their partition has lost its quorum.
    pub without_quorum: u32,
}

impl Health {
    pub(super) fn from_proto(
        address: &str,
        health: v1::ClusterHealthResponse,
    ) -> Result<Self, Error> {
        let status = match health.status() {
            v1::HealthStatus::Healthy => HealthStatus::Healthy,
            v1::HealthStatus::Degraded => HealthStatus::Degraded,
            v1::HealthStatus::Unavailable => HealthStatus::Unavailable,
            v1::HealthStatus::Unspecified => {
                return Err(Error::protocol(address, "the health status is missing"));
            }
        };
        let partitions = |named: &[v1::TopicPartition]| {
            let named = named.iter().map(TopicPartition::try_from);
            named.collect::<Result<Vec<_>, _>>().map_err(Error::from)
        };
        Ok(Self {
            status,
            answered_by: BrokerId(health.broker_id),
            controller: health.controller_id.map(BrokerId),
            dead_brokers: brokers(health.dead_broker_ids),
            outages: health.dead_brokers.into_iter().map(BrokerOutage::from).collect(),
            rebuild_after: health.rebuild_after_ms.map(Duration::from_millis),
            low_on_space: brokers(health.low_on_space_broker_ids),
            clocks_off: brokers(health.clock_off_broker_ids),
            slow_brokers: brokers(health.slow_broker_ids),
            returning_leaders: health.returning_leader_count,
            one_way_links: health.one_way_links.into_iter().map(OneWayLink::from).collect(),
            partitions: health.partitions,
            leaderless: partitions(&health.leaderless)?,
            leaderless_count: health.leaderless_count,
            full: partitions(&health.full)?,
            full_count: health.full_count,
            awaited_brokers: health.awaited_brokers.into_iter().map(AwaitedBroker::from).collect(),
            queue_warnings: health.queue_warnings,
            mirror_warnings: health.mirror_warnings,
            remote_warnings: health.remote_warnings,
            limit_warnings: health.limit_warnings,
            storage_warnings: health.storage_warnings,
            placement_warnings: health.placement_warnings,
            replacements: health.replacements.into_iter().map(BrokerReplacement::from).collect(),
            under_replicated: partitions(&health.under_replicated)?,
            under_replicated_count: health.under_replicated_count,
            summary: health.summary,
        })
    }
}

impl From<v1::AwaitedBroker> for AwaitedBroker {
    fn from(awaited: v1::AwaitedBroker) -> Self {
        Self {
            broker: BrokerId(awaited.broker_id),
            raft_groups: awaited.raft_groups,
            names: awaited.names,
        }
    }
}

impl From<v1::OneWayLink> for OneWayLink {
    fn from(link: v1::OneWayLink) -> Self {
        Self { from: BrokerId(link.from_broker_id), to: BrokerId(link.to_broker_id) }
    }
}

impl From<v1::DeadBroker> for BrokerOutage {
    fn from(dead: v1::DeadBroker) -> Self {
        let onto = dead.rebuilt_on.into_iter().map(|on| (BrokerId(on.broker_id), on.replicas));
        Self {
            broker: BrokerId(dead.broker_id),
            gone: dead.gone_ms.map(Duration::from_millis),
            rebuild_in: dead.rebuild_in_ms.map(Duration::from_millis),
            draining: dead.draining,
            replicas: dead.replicas,
            moving: dead.moving,
            rebuilt_on: onto.collect(),
            without_place: dead.without_place,
            without_quorum: dead.without_quorum,
        }
    }
}

impl Admin {
    /// Returns the cluster's health, as seen by the first broker that responds. A broker without
    /// metadata counts only if no other responds.
    ///
    /// # Errors
    /// If no broker responds, or if a broker of an older release fails the check for a pending upgrade.
    pub async fn health(&self) -> Result<Health, Error> {
        let uninformed = Arc::new(OnceLock::new());
        let send = |channel| {
            let uninformed = Arc::clone(&uninformed);
            async move {
                let response = admin(channel).cluster_health(v1::ClusterHealthRequest {}).await?;
                if has_metadata(response.get_ref()) {
                    return Ok(response);
                }
                // Without a quorum no broker is ready, so the header cannot tell a survivor from a
                // broker that has lost its disk. Ask the next one.
                let health = uninformed.get_or_init(|| response.into_inner());
                Err(v1::Error::new(ErrorCode::BrokerNotAvailable, health.summary.clone()).into())
            }
        };
        let response = match self.cluster.request_any(self.cluster.request_timeout(), send).await {
            Err(error) if error.is_retriable() => uninformed.get().cloned().ok_or(error)?,
            response => response?,
        };
        let is_older_release = response.feature_level == 0;
        let mut health = Health::from_proto(ANY_BROKER, response)?;
        // Without a controller the cluster is unavailable anyway, and describing it could wait for
        // it to form.
        if is_older_release && health.controller.is_some() && self.is_being_raised().await? {
            health.status = HealthStatus::Unavailable;
            health.summary = format!(
                "broker {} is running an older version, and must be started with this one",
                health.answered_by
            );
        }
        Ok(health)
    }

    /// Whether upgraded brokers are waiting for the others. A broker of an older release cannot
    /// tell, and reports such a cluster as healthy.
    async fn is_being_raised(&self) -> Result<bool, Error> {
        let cluster = self.cluster().await?;
        let mut builds = cluster.brokers.iter().filter_map(|broker| broker.software.as_ref());
        Ok(cluster.feature_level < FeatureLevel::SERVES_FROM
            && builds.any(|software| !software.levels.is_older_release()))
    }
}

/// Whether the report comes from a broker that knows its cluster.
fn has_metadata(health: &v1::ClusterHealthResponse) -> bool {
    health.status() != v1::HealthStatus::Unavailable
        || health.partitions > 0
        || !health.dead_broker_ids.is_empty()
}
