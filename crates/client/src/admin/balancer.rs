//! Shows and controls the balancer, and the cluster settings.

use futures_util::FutureExt;
use tidelog_proto::v1;
use tidelog_types::{BrokerId, PartitionId, TopicPartition};

use super::decode::topic_name;
use super::{Admin, admin};
use crate::Error;
use crate::cluster::ANY_BROKER;

/// A setting that applies to all brokers, and changes without a restart.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ClusterSetting {
    /// The name, such as `balancer.mode`.
    pub name: String,
    /// The value, with its unit.
    pub value: String,
    /// Where the value comes from: `cluster`, `broker` (the responding broker's own key) or `default`.
    pub source: String,
}

/// The result of the controller's last review of the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct BalancerStatus {
    /// The setting `balancer.mode`: `on`, `paused` or `off`.
    pub mode: String,
    /// The replicas that are being copied. At most 1,000 are listed.
    pub copies: Vec<ReplicaCopy>,
    /// One line for each stuck move and unmet goal.
    pub warnings: Vec<String>,
}

/// A new replica that is not a voter yet.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ReplicaCopy {
    /// The partition, which may belong to an internal topic.
    pub partition: TopicPartition,
    /// The receiving broker.
    pub broker: BrokerId,
    /// Why the partition moves, such as `drain` or `full disk`, if that is known.
    pub reason: Option<String>,
    /// The size of the partition's log.
    pub log_bytes: u64,
    /// The size of the new replica's log.
    pub copied_bytes: u64,
    /// How fast the new replica grows.
    pub bytes_per_second: u64,
    /// What holds the copy up, if anything does.
    pub obstacle: Option<String>,
}

impl Admin {
    /// Returns all cluster settings.
    ///
    /// # Errors
    /// If no broker can serve the request.
    pub async fn cluster_settings(&self) -> Result<Vec<ClusterSetting>, Error> {
        let request = v1::DescribeClusterSettingsRequest {};
        let send = |channel| async move { admin(channel).describe_cluster_settings(request).await };
        let response = self.cluster.request_any(self.cluster.request_timeout(), send).await?;
        Ok(response.settings.into_iter().map(setting).collect())
    }

    /// Sets cluster settings atomically, or resets those without a value. Returns all settings.
    ///
    /// # Errors
    /// If a name or a value is invalid, the upgrade is not finalized, or no broker can serve the request.
    pub async fn alter_cluster_settings(
        &self,
        changes: impl IntoIterator<Item = (String, Option<String>)>,
    ) -> Result<Vec<ClusterSetting>, Error> {
        self.change_cluster_settings(changes.into_iter().collect(), false).await
    }

    /// Returns the result of [`Admin::alter_cluster_settings`] without changing anything.
    ///
    /// # Errors
    /// The same as [`Admin::alter_cluster_settings`].
    pub async fn check_cluster_settings(
        &self,
        changes: impl IntoIterator<Item = (String, Option<String>)>,
    ) -> Result<Vec<ClusterSetting>, Error> {
        self.change_cluster_settings(changes.into_iter().collect(), true).await
    }

    async fn change_cluster_settings(
        &self,
        changes: Vec<(String, Option<String>)>,
        validate_only: bool,
    ) -> Result<Vec<ClusterSetting>, Error> {
        let response = self.change(|mut client, timeout_ms| {
            let settings =
                changes.iter().cloned().map(|(name, value)| v1::ConfigValue { name, value });
            let settings = settings.collect();
            let request = v1::AlterClusterSettingsRequest { settings, validate_only, timeout_ms };
            async move { client.alter_cluster_settings(request).await }.boxed()
        });
        Ok(response.await?.settings.into_iter().map(setting).collect())
    }

    /// Returns the moves in progress, and the goals that the balancer cannot meet.
    ///
    /// # Errors
    /// If the cluster has no controller, or no broker can serve the request.
    pub async fn balancer_status(&self) -> Result<BalancerStatus, Error> {
        let request = v1::DescribeBalancerRequest {};
        let send = |channel| async move { admin(channel).describe_balancer(request).await };
        let response = self.cluster.request_any(self.cluster.request_timeout(), send).await?;
        let copies = response.copies.into_iter().map(replica_copy).collect::<Result<_, _>>()?;
        Ok(BalancerStatus { mode: response.mode, copies, warnings: response.warnings })
    }

    /// Reverts the moves that only relieve disks, spread racks or even out the load, and those of a
    /// cancelled drain. Returns their number. The balancer may start them again, unless `balancer.mode` is `paused`.
    ///
    /// # Errors
    /// If the upgrade is not finalized, or no broker can serve the request.
    pub async fn cancel_rebalance(&self) -> Result<u32, Error> {
        let response = self.change(|mut client, timeout_ms| {
            let request = v1::CancelRebalanceRequest { timeout_ms };
            async move { client.cancel_rebalance(request).await }.boxed()
        });
        Ok(response.await?.reverted)
    }
}

fn setting(v1::ClusterSetting { name, value, source }: v1::ClusterSetting) -> ClusterSetting {
    ClusterSetting { name, value, source }
}

fn replica_copy(copy: v1::ReplicaCopy) -> Result<ReplicaCopy, Error> {
    let topic = topic_name(ANY_BROKER, &copy.topic)?;
    Ok(ReplicaCopy {
        partition: TopicPartition { topic, partition: PartitionId(copy.partition) },
        broker: BrokerId(copy.broker_id),
        reason: Some(copy.reason).filter(|reason| !reason.is_empty()),
        log_bytes: copy.log_bytes,
        copied_bytes: copy.copied_bytes,
        bytes_per_second: copy.bytes_per_second,
        obstacle: Some(copy.obstacle).filter(|obstacle| !obstacle.is_empty()),
    })
}
