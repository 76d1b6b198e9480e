//! Replaces a broker that has lost its disk.

use futures_util::FutureExt;
use tidelog_proto::v1;
use tidelog_proto::v1::broker_admin_service_client::BrokerAdminServiceClient;
use tidelog_types::BrokerId;

use super::Admin;
use crate::Error;

/// The argument of [`Admin::replace_broker`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[must_use]
pub struct ReplaceBroker {
    broker: BrokerId,
    force: bool,
}

impl ReplaceBroker {
    /// Replaces `broker`, unless a partition has no replica on any other broker.
    pub const fn new(broker: BrokerId) -> Self {
        Self { broker, force: false }
    }

    /// Sets whether to replace the broker despite such partitions. They stay offline until their
    /// topics are deleted, even if the old disk is found.
    pub const fn force(self, force: bool) -> Self {
        Self { force, ..self }
    }
}

/// The state of a broker that has lost its disk.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct BrokerReplacement {
    /// The broker.
    pub broker: BrokerId,
    /// Whether it runs with an empty data directory and waits to be admitted.
    pub is_waiting: bool,
    /// The number of Raft groups in which the admitted broker does not vote yet.
    pub refilling: u32,
    /// One line for operators, which says what to do.
    pub advice: String,
}

impl Admin {
    /// Admits a broker that has lost its disk and runs with an empty data directory, and returns its
    /// new incarnation. The broker keeps its id and copies its replicas from its peers in the
    /// background. [`Health::replacements`](super::Health::replacements) shows the progress.
    ///
    /// # Errors
    /// If the broker is not waiting with an empty data directory, one of its Raft groups has no
    /// quorum without it, or no broker can serve the request.
    pub async fn replace_broker(&self, replacement: ReplaceBroker) -> Result<u32, Error> {
        let ReplaceBroker { broker, force } = replacement;
        let response = self.change_over(|channel, timeout_ms| {
            let request = v1::ReplaceBrokerRequest { broker_id: broker.0, force, timeout_ms };
            async move { BrokerAdminServiceClient::new(channel).replace_broker(request).await }
                .boxed()
        });
        Ok(response.await?.incarnation)
    }
}

impl From<v1::BrokerReplacement> for BrokerReplacement {
    fn from(replacement: v1::BrokerReplacement) -> Self {
        let v1::BrokerReplacement { broker_id, waiting, refilling, advice } = replacement;
        Self { broker: BrokerId(broker_id), is_waiting: waiting, refilling, advice }
    }
}
