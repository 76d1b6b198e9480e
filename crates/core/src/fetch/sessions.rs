//! The ids and the memory of Kafka's fetch sessions (KIP-227). Each connection keeps its own session.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use crate::{Budget, ClientMemory, Limit, Reservation, limits};

/// The id counter and the memory budget of a broker's fetch sessions.
#[derive(Debug)]
pub struct FetchSessions {
    opened: AtomicU32,
    pub(crate) memory: Arc<Budget>,
    clients: Arc<ClientMemory>,
}

impl FetchSessions {
    pub(crate) fn new(clients: Arc<ClientMemory>) -> Self {
        Self { opened: AtomicU32::new(0), memory: Arc::clone(&clients.sessions), clients }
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
        let fits = bytes == memory.bytes()
            || memory.grow(bytes - memory.bytes())
            || !self.clients.is_low();
        if fits {
            memory.resize(bytes);
        } else {
            self.clients.limits().report(Limit::FetchSessions, None);
        }
        fits
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sessions_use_the_clients_memory_until_it_is_low() {
        let each = limits::FETCH_SESSION_PARTITION_BYTES;
        let clients = ClientMemory::new(16 * each, Budget::new(10 * each), Arc::default());
        let sessions = FetchSessions::new(Arc::clone(&clients));
        let (mut first, mut second) = (sessions.empty_reservation(), sessions.empty_reservation());
        assert!(sessions.resize(&mut first, 24));
        assert_eq!(clients.used(), 14 * each);
        assert!(!sessions.resize(&mut second, 5));
        assert!(sessions.resize(&mut first, 24) && sessions.resize(&mut first, 5));
        assert!(sessions.resize(&mut second, 5));
    }
}
