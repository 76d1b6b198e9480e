//! The ids and the memory of Kafka's fetch sessions (KIP-227). Each connection keeps its own session.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use crate::{Budget, Limit, LimitLog, Reservation, limits};

/// The id counter and the memory budget of a broker's fetch sessions.
#[derive(Debug)]
pub struct FetchSessions {
    opened: AtomicU32,
    pub(crate) memory: Arc<Budget>,
    limits: Arc<LimitLog>,
}

impl FetchSessions {
    pub(crate) fn new(bytes_max: usize, limits: Arc<LimitLog>) -> Self {
        Self { opened: AtomicU32::new(0), memory: Budget::new(bytes_max), limits }
    }

    /// Returns a positive session id. Ids differ between connections, so that a request which a
    /// proxy sends on the wrong connection cannot continue another client's session.
    pub fn next_id(&self) -> i32 {
        (self.opened.fetch_add(1, Ordering::Relaxed) % i32::MAX as u32) as i32 + 1
    }

    /// Returns a reservation of zero bytes for a new session, to pass to [`Self::resize`].
    pub fn empty_reservation(&self) -> Reservation {
        self.memory.empty()
    }

    /// Adjusts a session's `memory` to its number of `partitions`. Returns `false`, and takes nothing
    /// from the other sessions, if that would exceed a limit.
    pub fn resize(&self, memory: &mut Reservation, partitions: usize) -> bool {
        if partitions > limits::FETCH_SESSION_PARTITIONS_MAX {
            return false;
        }
        let bytes = partitions * limits::FETCH_SESSION_PARTITION_BYTES;
        memory.shrink_to(bytes);
        let fits = memory.grow(bytes - memory.bytes());
        if !fits {
            self.limits.report(Limit::FetchSessions, None);
        }
        fits
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_session_that_does_not_fit_leaves_the_memory_to_the_others() {
        let sessions =
            FetchSessions::new(10 * limits::FETCH_SESSION_PARTITION_BYTES, Arc::default());
        let (mut first, mut second) = (sessions.empty_reservation(), sessions.empty_reservation());
        assert!(sessions.resize(&mut first, 6));
        assert!(!sessions.resize(&mut second, 5));
        assert!(sessions.resize(&mut first, 10) && sessions.resize(&mut first, 5));
        assert!(sessions.resize(&mut second, 5));
    }
}
