//! Dropping a segment's pages from the page cache.

use std::sync::atomic::Ordering;

use super::{Segment, lock};

/// Pages are dropped from the page cache in aligned chunks of this size. Linux caches files in
/// units (folios) of up to this size, and drops only those that lie entirely inside the range. The
/// alignment also keeps the partly written last block cached for the next write.
const STEP_BYTES: u64 = 2 * 1024 * 1024;

impl Segment {
    /// Advises the kernel to drop the cached pages below `end`, rounded down to a multiple of
    /// [`STEP_BYTES`]. Ranges that an earlier call covered are skipped.
    pub(crate) fn uncache(&self, end: u64) {
        let end = end / STEP_BYTES * STEP_BYTES;
        let start = self.uncached_end.swap(end, Ordering::Relaxed);
        if start >= end {
            return;
        }
        let file = lock(&self.writer).clone();
        if let Some(file) = file {
            file.uncache(start..end);
        }
    }
}
