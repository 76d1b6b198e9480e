//! Keeping out of the system's cache what nobody is going to read (decision record 0031).

use std::sync::atomic::Ordering;

use super::Log;
use crate::segment::Segment;

impl Log {
    /// Whether what is written from now on is going to be read soon, as it is unless something else is said. If not, the
    /// system is told to let go of it once it is synced: a hint, which changes nothing of what can be read.
    pub fn expect_readers(&self, expected: bool) {
        self.expects_readers.store(expected, Ordering::Relaxed);
    }

    /// Notes that a segment is on stable storage up to `end`.
    pub(super) fn uncache(&self, segment: &Segment, end: u64) {
        if !self.expects_readers.load(Ordering::Relaxed) {
            segment.uncache(end);
        }
    }
}
