//! Bringing a segment's pages into the page cache early, and dropping them from it.

use std::ops::Range;
use std::sync::atomic::Ordering;

use super::{Segment, lock};
use crate::disk::Source;

/// Pages are dropped from the page cache in aligned chunks of this size. Linux caches a file in
/// units (folios) of up to this size, and drops a unit only if the request covers all of it.
/// Dropping only whole chunks also leaves the end of the file cached for the next write.
const STEP_BYTES: u64 = 2 * 1024 * 1024;

/// How many more reads of the same size are started early.
const READS_AHEAD: u64 = 2;

impl Segment {
    /// Starts to load the bytes after a consumer's `read`, unless the consumer finds the file cached
    /// without such help.
    pub(crate) fn read_ahead(&self, read: Range<u64>, source: Source) {
        let end = self.end().min(read.end + READS_AHEAD * (read.end - read.start));
        let started = self.read_ahead_end.load(Ordering::Relaxed);
        let continues = (read.start + 1..=end).contains(&started);
        if (continues || source == Source::Disk)
            && let Ok(file) = self.file()
        {
            self.read_ahead_end.store(end, Ordering::Relaxed);
            file.read_ahead(if continues { started.max(read.end) } else { read.end }..end);
        }
    }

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
