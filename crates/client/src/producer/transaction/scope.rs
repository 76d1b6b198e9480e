//! What the sender tasks of a transactional producer know about its current transaction.

use std::sync::Mutex;

use tidelog_types::TransactionalId;
use tidelog_types::sync::MutexExt;

use crate::producer::ProduceFailure;
use crate::producer::window::Identity;

/// The transaction that new batches belong to.
#[derive(Debug)]
pub(in crate::producer) struct Scope {
    pub(in crate::producer) id: TransactionalId,
    identity: Mutex<Result<Identity, ProduceFailure>>,
}

impl Scope {
    pub(super) const fn new(id: TransactionalId, identity: Identity) -> Self {
        Self { id, identity: Mutex::new(Ok(identity)) }
    }

    /// The identity for new batches, or the failure that keeps the transaction from committing.
    pub(in crate::producer) fn identity(&self) -> Result<Identity, ProduceFailure> {
        self.identity.locked().clone()
    }

    /// Fails all later batches. A plain producer would bump its epoch after a gap in its sequence
    /// numbers, but here the next epoch belongs to the next transaction.
    pub(in crate::producer) fn fail(&self, failure: &ProduceFailure) {
        let mut identity = self.identity.locked();
        if identity.is_ok() {
            *identity = Err(failure.clone());
        }
    }

    /// Moves on to the next transaction. No batch of the previous one may be unfinished.
    pub(super) fn advance(&self, next: Identity) {
        *self.identity.locked() = Ok(next);
    }
}
