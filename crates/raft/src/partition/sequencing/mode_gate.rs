//! Enforces a partition's write mode in the sequencer task.
//!
//! The gate decides by the applied mode. That is exact, because it holds back every batch while a
//! change of the mode is in flight, and a new leader applies its whole log first.

use std::sync::Arc;

use tidelog_state::partition::{Transactions, WriteMode, WriteState};
use tokio::sync::watch;

use super::requests::AppendKind;
use crate::store::machines::Progress;

/// The gate of one partition.
#[derive(Debug)]
pub(crate) struct ModeGate {
    writes: watch::Receiver<Arc<WriteState>>,
    transactions: watch::Receiver<Arc<Transactions>>,
    progress: watch::Receiver<Progress>,
    /// Each change in flight holds a clone.
    changes: Arc<()>,
}

/// What the write mode says about a batch.
#[derive(Clone, Copy, Debug)]
pub(super) enum Verdict {
    Allowed,
    /// The mode is changing.
    Later,
    Refused,
}

impl ModeGate {
    pub(crate) fn new(
        writes: watch::Receiver<Arc<WriteState>>,
        transactions: watch::Receiver<Arc<Transactions>>,
        progress: watch::Receiver<Progress>,
    ) -> Self {
        Self { writes, transactions, progress, changes: Arc::default() }
    }

    /// Holds back all batches until the result is dropped.
    pub(super) fn begin_change(&self) -> Arc<()> {
        Arc::clone(&self.changes)
    }

    pub(super) fn check(&mut self, kind: AppendKind) -> Verdict {
        if Arc::get_mut(&mut self.changes).is_none() {
            return Verdict::Later;
        }
        let writes = self.writes.borrow();
        let fills_gap = || {
            !writes.handover.is_empty()
                && self.progress.borrow().high_watermark < writes.handover.end
        };
        let is_allowed = match kind {
            AppendKind::Mirrored { base_offset, revision } => {
                revision == writes.revision && writes.is_mirrored_at(base_offset)
            }
            _ if fills_gap() => return Verdict::Later,
            _ if writes.mode == WriteMode::Writable => true,
            // Any other marker would take an offset that belongs to the other cluster.
            AppendKind::Marker(marker) => {
                self.transactions.borrow().open().contains_key(&marker.producer.id)
            }
            _ => false,
        };
        if is_allowed { Verdict::Allowed } else { Verdict::Refused }
    }
}
