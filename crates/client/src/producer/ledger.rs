//! Counts a producer's outcomes, and keeps the failures that the application has not seen.

use std::sync::{Arc, Mutex};

use tidelog_types::sync::MutexExt;
use tidelog_types::with_sources;

use super::ProduceError;
use super::completion::Completion;
use crate::monitor::{EventKind, Reporter};

/// Makes `flush` report the records that failed before it was called, unless the application has
/// already taken their errors from their deliveries.
pub(super) struct Ledger {
    pub(super) reporter: Arc<Reporter>,
    /// A transaction reports its own failures.
    is_transactional: bool,
    failed: Mutex<Failed>,
}

#[derive(Default)]
struct Failed {
    /// The first error whose deliveries were dropped unread. Later failures are then not kept.
    missed: Option<ProduceError>,
    /// The failed batches whose deliveries may still be read.
    batches: Vec<(Arc<Completion>, ProduceError)>,
    /// The length at which `batches` is pruned next.
    prune_at: usize,
}

impl Ledger {
    pub(super) fn new(reporter: Arc<Reporter>, is_transactional: bool) -> Self {
        Self { reporter, is_transactional, failed: Mutex::default() }
    }

    /// Records that some records of a batch have failed. Call this before their deliveries resolve.
    pub(super) fn fail(&self, batch: &Arc<Completion>, records: u32, error: &ProduceError) {
        self.reporter.count_failed(records.into());
        if self.is_transactional {
            return;
        }
        let detail =
            format!("{}: {}", tidelog_types::plural(records, "record"), with_sources(error));
        self.reporter.report_in(&batch.topic_partition(), EventKind::RecordsFailed, detail);
        batch.add_unseen(records);
        let mut failed = self.failed.locked();
        if failed.batches.len() >= failed.prune_at {
            failed.prune();
        }
        if failed.missed.is_none() {
            failed.batches.push((Arc::clone(batch), error.clone()));
        }
    }

    /// Returns the first error that the application has not seen, and forgets all of them.
    pub(super) fn take_unseen(&self) -> Option<ProduceError> {
        let Failed { missed, batches, .. } = std::mem::take(&mut *self.failed.locked());
        missed.or_else(|| Some(batches.into_iter().find(|(batch, _)| batch.has_unseen())?.1))
    }
}

impl Failed {
    fn prune(&mut self) {
        self.batches.retain(|(batch, _)| batch.has_unseen());
        if self.batches.iter().any(|(batch, _)| Arc::strong_count(batch) == 1) {
            self.missed =
                std::mem::take(&mut self.batches).into_iter().next().map(|(_, error)| error);
        }
        self.prune_at = 2 * self.batches.len() + 1;
    }
}
