//! A partition's part in mirroring: its write mode, and the appends of a mirror.

use std::fmt;
use std::sync::Arc;

use tidelog_state::partition::{ModeCommand, WriteState};
use tidelog_types::batch::Batch;

use super::sequencing::requests::{AppendKind, ProposeError};
use super::{Partition, PendingAppend};

impl Partition {
    /// The applied write mode. It is at least as recent as any watermarks and transactions that were
    /// read before.
    #[must_use]
    pub fn write_state(&self) -> Arc<WriteState> {
        Arc::clone(&self.writes.borrow())
    }

    /// Replicates a change to the write mode, and waits until this node has applied it. Leader only.
    ///
    /// # Errors
    /// See [`ProposeError`].
    pub async fn change_write_state(&self, command: &ModeCommand) -> Result<(), ProposeError> {
        self.replicate(command.encode()).await
    }

    /// Like [`Partition::enqueue_at`], for a mirror's batch at its own base offset. The batch is
    /// rejected with `POLICY_VIOLATION` unless the write mode still has `revision`.
    ///
    /// # Errors
    /// As for [`Partition::enqueue`].
    pub fn enqueue_mirrored(
        &self,
        revision: u64,
        batch: Batch,
        reservation: impl fmt::Debug + Send + 'static,
    ) -> Result<PendingAppend, ProposeError> {
        let info = batch.info();
        let kind = AppendKind::Mirrored { base_offset: info.base_offset, revision };
        self.enqueue_as(kind, batch.into_bytes(), info, Box::new(reservation))
    }
}
