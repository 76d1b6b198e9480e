//! The checks of a produced batch that need other features: its schemas, its transaction and its
//! misplaced tombstones.

use std::sync::Arc;

use bytes::Bytes;
use tidelog_types::batch::Batch;
use tidelog_types::transaction::TransactionNumber;
use tidelog_types::{RaftGroupId, TransactionalId};
use tokio::time::Instant;

use super::InTransaction;
use crate::cluster::Cluster;
use crate::features::Validation;
use crate::key_placement::validate_tombstones;
use crate::partition::{AppendError, QueuedBatch, Reserved, Writer};
use crate::transactions::coordinator::Enlistment;
use crate::{Error, Session};

/// A produced batch that has its memory on the partition's leader.
pub(super) struct Admission {
    pub(super) reserved: Reserved,
    pub(super) transaction: Option<(TransactionalId, Enlistment)>,
}

/// A batch that is ready to be queued at its partition.
pub(super) struct Prepared {
    batch: Batch,
    /// The transaction that the batch may open.
    number: Option<TransactionNumber>,
}

impl Admission {
    pub(super) fn new(
        session: &Session,
        cluster: Arc<Cluster>,
        group: RaftGroupId,
        batch: Bytes,
        transaction: Option<InTransaction<'_>>,
        deadline: Instant,
    ) -> Result<Self, Error> {
        let transaction =
            transaction.map(|transaction| transaction.authorize(session)).transpose()?;
        let is_transactional = transaction.is_some();
        let writer = Writer::Producer { is_broker: session.is_broker(), is_transactional };
        let reserved = Reserved::new(
            &session.core,
            session.account(),
            cluster,
            group,
            batch,
            writer,
            deadline,
        )?;
        Ok(Self { reserved, transaction })
    }

    /// Validates the batch, and asks the coordinator if the batch would open a transaction.
    pub(super) async fn prepare(&self, session: &Session) -> Result<Prepared, AppendError> {
        let Reserved { cluster, replica, content, deadline, .. } = &self.reserved;
        let batch = match self.reserved.validate(&session.core).await {
            Err(refusal) if refusal.is_for_tombstones() => {
                Box::pin(validate_tombstones(&session.core, &self.reserved, refusal)).await?
            }
            validated => validated?,
        };
        if let Some(rules) = *content {
            let (core, topic) = (&*session.core, &replica.topic);
            let (batch, deadline) = (batch.as_bytes(), *deadline);
            Validation { core, cluster, topic, rules, batch, deadline }.run().await?;
        }
        Ok(Prepared { batch, number: self.enlist(session).await? })
    }

    /// Like [`Admission::prepare`], but returns `None` if that would have to wait.
    pub(super) fn prepare_now(&self) -> Option<Result<Prepared, AppendError>> {
        if self.reserved.content.is_some() || self.opening_producer().is_some() {
            return None;
        }
        match self.reserved.validate_now()? {
            Err(refusal) if refusal.is_for_tombstones() => None,
            validated => Some(validated.map(|batch| Prepared { batch, number: None })),
        }
    }

    pub(super) fn enqueue(
        self,
        session: &Session,
        prepared: Prepared,
    ) -> Result<QueuedBatch, Error> {
        QueuedBatch::enqueue(&session.core, self.reserved, prepared.batch, prepared.number)
    }
}
