//! How a partition or a consumer group gets the coordinator's consent to a transactional write.

use std::sync::Arc;

use tidelog_state::transaction::Participant;
use tidelog_types::TransactionalId;
use tidelog_types::transaction::{ProducerIdentity, TransactionNumber};
use tokio::time::Instant;

use super::LocalTransaction;
use super::wire::enlist_request;
use crate::transactions::route::route;
use crate::{Core, Error};

/// How a partition or a consumer group becomes part of a transaction (KIP-890).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Enlistment {
    /// The producer adds it with a request of its own, before the first write. This is Kafka's
    /// transaction protocol V1.
    Explicit,
    /// The first write adds it.
    Implicit,
}

/// Makes sure that `participant` is part of the producer's open transaction, and returns the
/// transaction's number.
pub(crate) async fn enlist(
    core: &Arc<Core>,
    id: &TransactionalId,
    producer: ProducerIdentity,
    participant: &Participant,
    enlistment: Enlistment,
    deadline: Instant,
) -> Result<TransactionNumber, Error> {
    let request = enlist_request(id, producer, participant, enlistment);
    let local =
        |it: LocalTransaction| async move { it.enlist(producer, participant, enlistment).await };
    let response = route(&core.own_session(), id, &request, deadline, local).await?;
    Ok(TransactionNumber::new(response.number))
}

impl LocalTransaction {
    /// The coordinator's side of [`enlist`].
    pub(crate) async fn enlist(
        &self,
        producer: ProducerIdentity,
        participant: &Participant,
        enlistment: Enlistment,
    ) -> Result<tidelog_proto::v1::EnlistResponse, Error> {
        let number = match enlistment {
            Enlistment::Explicit => self.verify(producer, participant).await?,
            Enlistment::Implicit => self.add(producer, [participant.clone()].into()).await?,
        };
        Ok(tidelog_proto::v1::EnlistResponse { number: number.get() })
    }
}
