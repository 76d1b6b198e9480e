//! Keeps data that will not be read soon, such as a follower's, out of the page cache.

use std::sync::atomic::Ordering;

use super::Log;
use crate::segment::Segment;

impl Log {
    /// Sets whether new entries are likely to be read soon, which is the default. If not, the
    /// kernel is advised to drop their pages once they are synced. The entries remain readable
    /// either way.
    pub fn expect_readers(&self, expected: bool) {
        self.expects_readers.store(expected, Ordering::Relaxed);
    }

    /// Drops a segment's synced pages below `end` from the page cache, unless readers are expected.
    pub(super) fn uncache(&self, segment: &Segment, end: u64) {
        if !self.expects_readers.load(Ordering::Relaxed) {
            segment.uncache(end);
        }
    }
}
