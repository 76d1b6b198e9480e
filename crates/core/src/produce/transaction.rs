//! Gets the coordinator's consent before a batch opens a transaction in a partition (KIP-890).

use tidelog_state::transaction::Participant;
use tidelog_types::transaction::{ProducerIdentity, TransactionNumber};
use tidelog_types::{ErrorCode, TransactionalId};

use super::admission::Admission;
use crate::auth::Operation;
use crate::transactions::authorized_id;
use crate::transactions::coordinator::{Enlistment, enlist};
use crate::{Error, Session};

/// The transaction that a produce request names.
#[derive(Clone, Copy, Debug)]
pub struct InTransaction<'a> {
    /// The transactional id.
    pub id: &'a str,
    /// How the partition becomes part of the transaction.
    pub enlistment: Enlistment,
}

impl<'a> InTransaction<'a> {
    /// Names a transaction.
    #[must_use]
    pub const fn new(id: &'a str, enlistment: Enlistment) -> Self {
        Self { id, enlistment }
    }

    /// The transaction of a native request, whose id is empty if there is none.
    #[must_use]
    pub fn native(id: &'a str) -> Option<Self> {
        (!id.is_empty()).then_some(Self::new(id, Enlistment::Implicit))
    }

    pub(super) fn authorize(
        self,
        session: &Session,
    ) -> Result<(TransactionalId, Enlistment), Error> {
        Ok((authorized_id(session, Operation::Write, self.id)?, self.enlistment))
    }
}

impl Admission {
    /// The batch's producer, if the batch would open a transaction in the partition.
    pub(super) fn opening_producer(&self) -> Option<ProducerIdentity> {
        let producer = self.reserved.producer.filter(|_| self.transaction.is_some())?;
        let transactions = self.reserved.replica.partition()?.transactions();
        let is_open =
            transactions.open().get(&producer.id).is_some_and(|it| it.epoch == producer.epoch);
        (!is_open).then_some(producer)
    }

    /// Asks the coordinator for the transaction's number, if the batch would open the transaction.
    pub(super) async fn enlist(
        &self,
        session: &Session,
    ) -> Result<Option<TransactionNumber>, Error> {
        let (Some((id, enlistment)), Some(producer)) = (&self.transaction, self.opening_producer())
        else {
            return Ok(None);
        };
        let participant = Participant::Partition(self.reserved.replica.group);
        // Box the future, which would otherwise enlarge that of every compressed batch.
        let enlisted = Box::pin(enlist(
            &session.core,
            id,
            producer,
            &participant,
            *enlistment,
            self.reserved.deadline,
        ));
        enlisted.await.map(Some).map_err(|error| match error.error_code() {
            // Only the coordinator tells a producer to stop, when the producer tries to abort.
            Ok(ErrorCode::ProducerFenced) => {
                Error::new(ErrorCode::InvalidProducerEpoch, error.message)
            }
            // The batch was not written, whatever happened at the coordinator.
            _ => error.with_leader(None).with_maybe_written(false),
        })
    }
}
