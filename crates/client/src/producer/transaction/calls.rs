//! A producer's requests to the transaction service. Any broker forwards them to the coordinator.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use tidelog_proto::v1;
use tidelog_proto::v1::transaction_service_client::TransactionServiceClient;
use tidelog_types::TransactionalId;

use crate::Error;
use crate::cluster::{
    ANY_BROKER, Channel, Cluster, PendingResponse, PreferredBroker, RESPONSE_BYTES_MAX, Timeouts,
};
use crate::producer::window::Identity;

/// How long the client waits for one broker before it tries the next. It covers the coordinator's
/// wait for the markers.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(4);

/// Sends requests to the transaction service, with failover between brokers.
#[derive(Debug)]
pub(crate) struct TransactionClient {
    cluster: Arc<Cluster>,
    preferred: PreferredBroker,
}

impl TransactionClient {
    pub(crate) fn new(cluster: Arc<Cluster>) -> Self {
        Self { cluster, preferred: PreferredBroker::default() }
    }

    pub(super) async fn init(
        &self,
        id: &TransactionalId,
        timeout: Duration,
        held: Option<Identity>,
    ) -> Result<Identity, Error> {
        let request = v1::InitTransactionsRequest {
            transactional_id: id.to_string(),
            timeout_ms: u32::try_from(timeout.as_millis()).unwrap_or(u32::MAX),
            held: held.map(|held| (held.id, held.epoch).into()),
            token: self.cluster.environment().entropy.next(),
        };
        let call = |channel| {
            let request = request.clone();
            async move { client(channel).init_transactions(request).await }
        };
        identity(self.request(call).await?.producer)
    }

    /// Ends the transaction, and returns the identity for the next one. Counts its attempts in
    /// `attempts`.
    pub(super) async fn end(
        &self,
        id: &TransactionalId,
        producer: Identity,
        commit: bool,
        attempts: &AtomicUsize,
    ) -> Result<Identity, Error> {
        let call = |channel| {
            attempts.fetch_add(1, Ordering::Relaxed);
            let (transactional_id, producer) =
                (id.to_string(), Some((producer.id, producer.epoch).into()));
            let request = v1::EndTransactionRequest { transactional_id, producer, commit };
            async move { client(channel).end_transaction(request).await }
        };
        identity(self.request(call).await?.producer)
    }

    /// Sends a request within the client's request timeout. It may be executed more than once.
    pub(crate) async fn request<T: Send + 'static, F: PendingResponse<T>>(
        &self,
        call: impl Fn(Channel) -> F + Send + Sync,
    ) -> Result<T, Error> {
        let timeouts =
            Timeouts { per_broker: ATTEMPT_TIMEOUT, total: self.cluster.request_timeout() };
        self.cluster.request_in_turn(&self.preferred, timeouts, call).await
    }
}

pub(crate) fn client(channel: Channel) -> TransactionServiceClient<Channel> {
    TransactionServiceClient::new(channel).max_decoding_message_size(RESPONSE_BYTES_MAX)
}

fn identity(producer: Option<v1::ProducerIdentity>) -> Result<Identity, Error> {
    let identity = producer.and_then(|it| it.parts()).map(|(id, epoch)| Identity { id, epoch });
    identity.ok_or_else(|| Error::protocol(ANY_BROKER, "it lacks a producer id or epoch"))
}
