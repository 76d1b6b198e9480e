//! The replication factor of a topic, and the cluster-wide topic defaults.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use futures_util::{FutureExt, TryFutureExt};
use tidelog_proto::v1;
use tidelog_proto::v1::topic_admin_service_client::TopicAdminServiceClient;
use tidelog_types::{ErrorCode, TopicName};
use tonic::transport::Channel;
use tonic::{Code, Status};

use super::brokers::planned_move;
use super::{Admin, ConfigEntry, PlannedMove};
use crate::Error;
use crate::cluster::RESPONSE_BYTES_MAX;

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
        let old_brokers = OldBrokers::of(self);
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
        let old_brokers = OldBrokers::of(self);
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
        let old_brokers = OldBrokers::of(self);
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

/// Counts how many brokers were too old to serve one request, and so responded with
/// `UNIMPLEMENTED`.
///
/// During a rolling upgrade, only some brokers support the request, so the client tries the next
/// broker. When the count reaches the number of known brokers, the request fails with `UNSUPPORTED`
/// instead of being retried until it times out.
struct OldBrokers {
    seen: Arc<AtomicUsize>,
    brokers: usize,
}

impl OldBrokers {
    fn of(admin: &Admin) -> Self {
        Self { seen: Arc::default(), brokers: admin.cluster.addresses(None).len() }
    }

    /// Returns a function that converts the gRPC error of one attempt. It makes `UNIMPLEMENTED`
    /// retriable, so that the client tries another broker. After as many `UNIMPLEMENTED` responses
    /// as there are brokers, it returns the permanent error `UNSUPPORTED` instead.
    fn observer(&self) -> impl FnOnce(Status) -> Status + use<> {
        let (seen, brokers) = (Arc::clone(&self.seen), self.brokers);
        move |status| {
            if status.code() != Code::Unimplemented {
                return status;
            }
            if seen.fetch_add(1, Ordering::Relaxed) + 1 < brokers {
                return Status::unavailable("the broker's version does not support this request");
            }
            let message = "the brokers are too old to support this request: upgrade them first";
            v1::Error::new(ErrorCode::Unsupported, message).into()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_is_unsupported_only_after_every_broker_said_so() {
        let old_brokers = OldBrokers { seen: Arc::default(), brokers: 2 };
        let error = |status| Error::from_status("broker", &old_brokers.observer()(status));
        assert!(error(Status::unavailable("connection refused")).is_retriable());
        assert!(error(Status::unimplemented("")).is_retriable());
        assert_eq!(error(Status::unimplemented("")).code(), Some(ErrorCode::Unsupported));
    }
}
