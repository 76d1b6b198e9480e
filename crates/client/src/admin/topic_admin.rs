//! The replication factor of a topic, and the cluster-wide topic defaults.

use futures_util::{FutureExt, TryFutureExt};
use tidelog_proto::v1;
use tidelog_proto::v1::topic_admin_service_client::TopicAdminServiceClient;
use tidelog_types::TopicName;

use super::brokers::planned_move;
use super::{Admin, ConfigEntry, PlannedMove};
use crate::Error;
use crate::cluster::{Channel, OldBrokers, RESPONSE_BYTES_MAX};

impl Admin {
    /// Adds or removes replicas so that every partition of `topic` has `factor` of them, and
    /// returns the partitions that change. The cluster picks the brokers by rack and load, and
    /// copies the data in the background: see [`PartitionDescription::is_settled`].
    ///
    /// [`PartitionDescription::is_settled`]: super::PartitionDescription::is_settled
    ///
    /// # Errors
    /// If the topic doesn't exist, too few brokers can take a replica, or no broker responds.
    pub async fn set_replication_factor(
        &self,
        topic: &TopicName,
        factor: u32,
    ) -> Result<Vec<PlannedMove>, Error> {
        self.request_replication_factor(topic, factor, false).await
    }

    /// Returns what [`Admin::set_replication_factor`] would change, without changing it.
    ///
    /// # Errors
    /// The same as [`Admin::set_replication_factor`].
    pub async fn plan_replication_factor(
        &self,
        topic: &TopicName,
        factor: u32,
    ) -> Result<Vec<PlannedMove>, Error> {
        self.request_replication_factor(topic, factor, true).await
    }

    /// Returns the default value of every topic config. A default applies to each topic that does
    /// not set the config itself.
    ///
    /// # Errors
    /// If no broker responds, or with `UNSUPPORTED` if all brokers are too old for this call.
    pub async fn topic_defaults(&self) -> Result<Vec<ConfigEntry>, Error> {
        let old_brokers = OldBrokers::among(self.cluster.addresses(None).len());
        let call = |channel| {
            let request = v1::DescribeTopicDefaultsRequest {};
            let call = async move { client(channel).describe_topic_defaults(request).await };
            call.map_err(old_brokers.observer())
        };
        let response = self.cluster.request_any(self.cluster.request_timeout(), call).await?;
        Ok(response.configs.into_iter().map(ConfigEntry::from).collect())
    }

    /// Changes cluster-wide topic defaults atomically, and returns all defaults. `None` restores
    /// the built-in default. The change also affects existing topics that don't set the config.
    ///
    /// # Errors
    /// If a config is unknown, a value is invalid, or no broker responds.
    pub async fn alter_topic_defaults(
        &self,
        changes: impl IntoIterator<Item = (String, Option<String>)>,
    ) -> Result<Vec<ConfigEntry>, Error> {
        self.request_topic_defaults(changes, false).await
    }

    /// Checks that [`Admin::alter_topic_defaults`] would accept the changes, without making them.
    ///
    /// # Errors
    /// The same as [`Admin::alter_topic_defaults`].
    pub async fn check_topic_defaults(
        &self,
        changes: impl IntoIterator<Item = (String, Option<String>)>,
    ) -> Result<(), Error> {
        self.request_topic_defaults(changes, true).await.map(drop)
    }

    async fn request_replication_factor(
        &self,
        topic: &TopicName,
        replication_factor: u32,
        validate_only: bool,
    ) -> Result<Vec<PlannedMove>, Error> {
        let old_brokers = OldBrokers::among(self.cluster.addresses(None).len());
        let response = self.change_over(|channel, timeout_ms| {
            let request = v1::SetReplicationFactorRequest {
                topic: topic.to_string(),
                replication_factor,
                validate_only,
                timeout_ms,
            };
            let call = async move { client(channel).set_replication_factor(request).await };
            call.map_err(old_brokers.observer()).boxed()
        });
        response.await?.moves.into_iter().map(planned_move).collect()
    }

    async fn request_topic_defaults(
        &self,
        changes: impl IntoIterator<Item = (String, Option<String>)>,
        validate_only: bool,
    ) -> Result<Vec<ConfigEntry>, Error> {
        let configs: Vec<_> =
            changes.into_iter().map(|(name, value)| v1::ConfigValue { name, value }).collect();
        let old_brokers = OldBrokers::among(self.cluster.addresses(None).len());
        let response = self.change_over(|channel, timeout_ms| {
            let configs = configs.clone();
            let request = v1::AlterTopicDefaultsRequest { configs, validate_only, timeout_ms };
            let call = async move { client(channel).alter_topic_defaults(request).await };
            call.map_err(old_brokers.observer()).boxed()
        });
        Ok(response.await?.configs.into_iter().map(ConfigEntry::from).collect())
    }
}

fn client(channel: Channel) -> TopicAdminServiceClient<Channel> {
    TopicAdminServiceClient::new(channel).max_decoding_message_size(RESPONSE_BYTES_MAX)
}
