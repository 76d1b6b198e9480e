//! The closed segments that keep their file open and their index loaded.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, Weak};

use tidelog_types::sync::MutexExt;

use crate::log::Log;
use crate::segment::Segment;

/// How many closed segments per broker keep their file open and their index loaded. The index of a
/// 64 MiB segment can take 0.7 MiB. With a lower limit, lagging consumers would reload indexes
/// repeatedly. A higher one would use more memory and file descriptors.
const HOT_SEGMENTS_MAX: usize = 64;

/// A broker's most recently read segments, newest first.
#[derive(Debug, Default)]
pub(crate) struct HotSegments(Mutex<VecDeque<Hot>>);

#[derive(Debug)]
struct Hot {
    log: Weak<Log>,
    segment: Arc<Segment>,
}

impl HotSegments {
    /// Marks a segment as recently read, and unloads the least recently read one if too many are
    /// loaded.
    pub(crate) fn touch(&self, log: &Weak<Log>, segment: &Arc<Segment>) {
        let cold = {
            let mut hot = self.0.locked();
            if hot.front().is_some_and(|first| Arc::ptr_eq(&first.segment, segment)) {
                return;
            }
            hot.retain(|other| !Arc::ptr_eq(&other.segment, segment));
            hot.push_front(Hot { log: Weak::clone(log), segment: Arc::clone(segment) });
            if hot.len() > HOT_SEGMENTS_MAX { hot.pop_back() } else { None }
        };
        // Unload the least recently read segment, now that the list (`hot`) is unlocked. Doing this
        // under the list's lock could deadlock: `is_active` takes the log's lock, and dropping the
        // last reference to the log locks the list again.
        let Some(Hot { log, segment }) = cold else { return };
        if log.upgrade().is_none_or(|log| !log.is_active(&segment)) {
            segment.release();
        }
    }

    /// Releases all cached segments of a log that is being dropped.
    pub(crate) fn forget(&self, log: &Weak<Log>) {
        self.0.locked().retain(|hot| !Weak::ptr_eq(&hot.log, log));
    }

    /// Removes a deleted segment from the list of recently read segments.
    pub(crate) fn forget_segment(&self, segment: &Arc<Segment>) {
        self.0.locked().retain(|hot| !Arc::ptr_eq(&hot.segment, segment));
    }
}
