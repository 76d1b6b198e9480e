//! Ends the waits for a broker that does not return.

use futures_util::FutureExt;
use tidelog_proto::v1;
use tidelog_proto::v1::broker_admin_service_client::BrokerAdminServiceClient;
use tidelog_types::BrokerId;

use super::Admin;
use crate::Error;

impl Admin {
    /// Ends all waits for one of [`Health::awaited_brokers`](super::Health::awaited_brokers), and
    /// returns how many Raft groups waited. **Acked records that only `broker` has are lost.** This
    /// needs no metadata quorum.
    ///
    /// # Errors
    /// If the broker is unknown, or a live broker does not confirm the request.
    pub async fn stop_waiting(&self, broker: BrokerId) -> Result<u32, Error> {
        let response = self.change_over(|channel, _| {
            let request = v1::StopWaitingRequest { broker_id: broker.0 };
            async move { BrokerAdminServiceClient::new(channel).stop_waiting(request).await }
                .boxed()
        });
        Ok(response.await?.raft_groups)
    }
}
