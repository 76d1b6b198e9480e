//! Dropping a segment's pages from the page cache.

use std::sync::atomic::Ordering;

use super::{Segment, lock};

/// Pages are dropped in aligned steps of this size. Linux only drops folios that are entirely
/// inside the range, and a folio can be this large. Rounding down also keeps the block that the
/// next write starts in.
const STEP_BYTES: u64 = 2 * 1024 * 1024;

impl Segment {
    /// Advises the kernel to drop the pages below `end`, in whole steps and each step only once.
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
