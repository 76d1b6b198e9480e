//! The fsyncs of a log's segments, which the log and the journal both start.

use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use super::lock;
use crate::disk::File;
use crate::stats::Stats;

/// Runs the fsyncs of one log's segments, one at a time, and fails all of them after the first
/// failure. The kernel reports a writeback error only once, so a concurrent or later fsync could
/// falsely succeed.
#[derive(Debug, Default)]
pub(crate) struct SegmentSync {
    /// The first failure. Holding this mutex is what allows only one fsync at a time.
    failure: Mutex<Option<Arc<io::Error>>>,
    /// The active segment's file, if it has writes that are durable only in the journal.
    journaled: Mutex<Option<Arc<dyn File>>>,
    /// Whether the log has late entries. A drain must know that even after the log was dropped.
    has_late: AtomicBool,
}

impl SegmentSync {
    /// The caller holds the log's state lock, so that concurrent changes keep their order.
    pub(super) fn set_has_late(&self, has_late: bool) {
        self.has_late.store(has_late, Ordering::Release);
    }

    pub(crate) fn has_late(&self) -> bool {
        self.has_late.load(Ordering::Acquire)
    }

    /// Records that late entries were written to `file`. Call this after the write.
    pub(super) fn note_unsynced(&self, file: Arc<dyn File>) {
        *lock(&self.journaled) = Some(file);
    }

    /// Whether the active segment has journaled writes that no fsync covers yet.
    pub(super) fn has_journaled(&self) -> bool {
        lock(&self.journaled).is_some()
    }

    /// Syncs a segment's file.
    pub(super) fn sync(&self, file: &Arc<dyn File>, stats: &Stats) -> io::Result<()> {
        self.run(stats, || {
            lock(&self.journaled).take_if(|journaled| Arc::ptr_eq(journaled, file));
            Some(Arc::clone(file))
        })
    }

    /// Syncs the journaled writes, if there are any. Fails if any earlier fsync has failed.
    pub(crate) fn sync_journaled(&self, stats: &Stats) -> io::Result<()> {
        self.run(stats, || lock(&self.journaled).take())
    }

    fn run(&self, stats: &Stats, file: impl FnOnce() -> Option<Arc<dyn File>>) -> io::Result<()> {
        let mut failure = lock(&self.failure);
        if let Some(file) = file().filter(|_| failure.is_none()) {
            stats.synced();
            *failure = file.sync_data().err().map(Arc::new);
        }
        failure.as_ref().map_or(Ok(()), |err| Err(io::Error::new(err.kind(), Arc::clone(err))))
    }
}
