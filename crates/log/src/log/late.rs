//! Late entries: those that the [journal](crate::journal) has made durable, and that are not stored
//! in their segment's file yet.
//!
//! Many small writes to a segment would each cost a system call and a request to the device. So the
//! entries stay pinned in the cache, which serves all their readers, until one write stores them:
//!
//! - when the log has [`LATE_BYTES_MAX`] of them, or the cache needs their room;
//! - when the journal is drained;
//! - before anything else writes to the segment, truncates it or closes the log.
//!
//! Their space in the file is reserved before they are acknowledged.

use std::io;
use std::sync::{Arc, MutexGuard};

use super::flush::DiskFull;
use super::{Log, lock};
use crate::flusher::FlushJob;
use crate::full_disk::Failure;

/// A log stores its late entries once they have this size. A larger write saves little more CPU time,
/// and needs more memory for each active partition.
const LATE_BYTES_MAX: u64 = 256 * 1024;

/// The job that stores a log's late entries. It does not take the flush lock, so the log stays in
/// the journal's rounds while the write waits for the device.
struct StoreJob(Arc<Log>);

impl FlushJob for StoreJob {
    fn flush(&self) {
        let log = &self.0;
        let store = lock(&log.store_lock);
        let running = log.store_submitted.begin(log.env.votes.in_flight());
        let stored = log.store_late_with(&store);
        drop((running, store));
        if let Err(failure) = stored
            && let Err(DiskFull) = log.fail_flush(failure, Vec::new(), false)
        {
            log.wait_for_space();
        }
        log.config.cache.make_room();
    }
}

impl Log {
    /// Submits a job that stores the late entries, if that is due.
    pub(super) fn store_late_if_due(&self, late_bytes: u64) {
        if late_bytes >= LATE_BYTES_MAX || self.config.cache.is_crowded() {
            let submit = |log| self.env.flusher.submit(Arc::new(StoreJob(log)));
            self.store_submitted.submit_to(&self.me, self.env.votes.in_flight(), submit);
        }
    }

    /// Writes the late entries to the active segment, without syncing them. If the caller holds the
    /// flush lock, the log has none afterwards. Blocks.
    pub(crate) fn store_late(&self) -> Result<(), Failure> {
        self.store_late_with(&lock(&self.store_lock))
    }

    /// Like [`Log::store_late`], for a caller that holds the store lock.
    pub(super) fn store_late_with(&self, _store: &MutexGuard<'_, ()>) -> Result<(), Failure> {
        let (late, segment) = {
            let state = self.state();
            match (state.late(), &state.poison) {
                (late, _) if late.is_empty() => return Ok(()),
                (_, Some(poison)) => return Err(io::Error::other(Arc::clone(poison)).into()),
                (late, None) => (late, Arc::clone(state.last())),
            }
        };
        let stored = self.write_to_file(&late, &segment, self.route());
        if let Err(Failure::Final(err)) = stored {
            // Fail the log before the lock is released, so that no other thread retries the write.
            return Err(self.record_poison(err).into());
        }
        stored?;
        self.segment_sync.note_unsynced(segment.writer()?);
        self.note_stored(&late, &segment, self.state());
        Ok(())
    }
}
