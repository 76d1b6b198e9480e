//! Storing consecutive entries in the active segment's file.

use std::sync::MutexGuard;

use tidelog_types::canary;

use super::Log;
use super::encode::encode;
use super::state::{CachedEntry, State};
use crate::disk::Route;
use crate::full_disk::Failure;
use crate::segment::{Preallocation, Segment};

/// Only a write of at most this size preallocates zeros. They would double the I/O of a larger one.
const SMALL_BYTES_MAX: u64 = 32 * 1024;

impl Log {
    /// Writes pending entries to one segment, and syncs them if `syncs` is set. The caller holds the
    /// flush lock, and has stored the late entries.
    pub(super) fn write_run(
        &self,
        run: &[CachedEntry],
        segment: &Segment,
        syncs: bool,
    ) -> Result<(), Failure> {
        let end = run[run.len() - 1].end();
        let bytes = end - segment.end();
        // An append that does not wait for an fsync should not wait for the device either.
        let route = if syncs { self.route() } else { Route::PageCache };
        let preallocated = match route {
            _ if syncs && bytes <= SMALL_BYTES_MAX => {
                segment.preallocate(end, Preallocation::Zeros)
            }
            // If such a write grew the file, XFS would hold back up to the file's size again.
            Route::PageCache => segment.preallocate(end, Preallocation::Reserved),
            Route::Direct => Ok(()),
        };
        // On a full disk, the entries alone may still fit.
        if let Err(failure @ Failure::Final(_)) = preallocated {
            return Err(failure);
        }
        match self.write_to_file(run, segment, route) {
            Err(Failure::Full(_)) if canary!(FullDiskAcked) => {}
            Err(full @ Failure::Full(_)) => {
                // On ENOSPC, truncate the partial write to free its space. Raft votes and cluster
                // metadata need that space more urgently.
                segment.truncate_file()?;
                return Err(full);
            }
            written => written?,
        }
        if !syncs {
            self.deferred_sync.wrote(bytes);
        } else if !canary!(AckBeforeFsync) {
            self.sync_segment(segment)?;
        }
        let mut state = self.note_written(run, segment);
        if syncs {
            state.synced_end = state.written.next_index();
        }
        self.note_stored(run, segment, state);
        Ok(())
    }

    /// How this log's writes reach the device.
    pub(super) fn route(&self) -> Route {
        if self.has_lagging_reader() { Route::PageCache } else { Route::Direct }
    }

    /// Writes the entries that follow the stored ones, and changes no state.
    pub(super) fn write_to_file(
        &self,
        run: &[CachedEntry],
        segment: &Segment,
        route: Route,
    ) -> Result<(), Failure> {
        let (start, end) = (run[0].position, run[run.len() - 1].end());
        assert_eq!(
            start,
            segment.stored_end(),
            "entries are stored where their append placed them"
        );
        let written = segment.write(route, |blocks| {
            encode(run, segment.head.generation, blocks);
            assert_eq!(blocks.position(), end, "entries have the size that their append planned");
        });
        written.map_err(Failure::of_write).inspect(|()| self.env.votes.stats().wrote(end - start))
    }

    /// Makes pending entries a part of `segment`, and readable.
    pub(super) fn note_written(
        &self,
        run: &[CachedEntry],
        segment: &Segment,
    ) -> MutexGuard<'_, State> {
        let last = &run[run.len() - 1];
        let points =
            run.iter().map(|cached| (&cached.header, cached.max_timestamp(), cached.position));
        segment.extend(points, self.config.index_every_bytes, last.end());
        let mut state = self.state();
        assert_eq!(
            run[0].header.index(),
            state.written.next_index(),
            "entries are written in order"
        );
        state.written = last.header.log_tail();
        state
    }

    /// Records that written entries are in the segment's file, and unpins them.
    pub(super) fn note_stored(
        &self,
        run: &[CachedEntry],
        segment: &Segment,
        mut state: MutexGuard<'_, State>,
    ) {
        let last = &run[run.len() - 1];
        let stored_end = last.header.index().next();
        segment.set_stored_end(last.end());
        state.stored_end = stored_end;
        self.segment_sync.set_has_late(stored_end < state.written.next_index());
        state.assert_invariants();
        drop(state);
        let bytes = run.iter().map(CachedEntry::cost).sum();
        self.config.cache.unpin(bytes);
        self.allow_eviction(stored_end, bytes);
    }
}
