//! Bringing a segment's pages into the page cache before a consumer reads them.

use std::ops::Range;
use std::sync::atomic::Ordering;

use super::Segment;
use crate::disk::Source;

/// How many more reads of the same size are started early.
const READS_AHEAD: u64 = 2;

impl Segment {
    /// Starts to load the bytes after a consumer's `read`, unless the consumer finds the file cached
    /// without such help.
    pub(crate) fn read_ahead(&self, read: Range<u64>, source: Source) {
        let end = self.stored_end().min(read.end + READS_AHEAD * (read.end - read.start));
        let started = self.read_ahead_end.load(Ordering::Relaxed);
        let continues = (read.start + 1..=end).contains(&started);
        if (continues || source == Source::Disk)
            && let Ok(file) = self.file()
        {
            self.read_ahead_end.store(end, Ordering::Relaxed);
            file.read_ahead(if continues { started.max(read.end) } else { read.end }..end);
        }
    }
}
