//! Handing the pages of a segment back to the system.

use std::sync::atomic::Ordering;

use super::{Segment, lock};

/// The system drops only folios that lie wholly in a range, and those of Linux are up to this large. So the block that the
/// next write begins in stays, too.
const STEP_BYTES: u64 = 2 * 1024 * 1024;

impl Segment {
    /// Tells the system that what lies below `end` is not needed soon, in whole steps, each once.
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
