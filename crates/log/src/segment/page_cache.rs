//! Dropping a segment's pages from the page cache.

use std::sync::atomic::Ordering;

use super::{Segment, lock};

/// Pages are dropped from the page cache in aligned chunks of this size. Linux caches a file in
/// units (folios) of up to this size, and drops a unit only if the request covers all of it.
/// Dropping only whole chunks also leaves the end of the file cached for the next write.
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
