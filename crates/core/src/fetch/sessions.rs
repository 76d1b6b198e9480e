//! The ids and the memory of Kafka's fetch sessions (KIP-227). Each connection keeps its own session.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use crate::config::AuthorizationMode;
use crate::{Budget, ClientMemory, Limit, Reservation, Session, limits};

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
    /// It is charged to the caller's connection.
    pub fn empty_reservation(&self, caller: &Session) -> Reservation {
        self.memory.empty().charged_to(caller.account(), Limit::FetchSessions)
    }

    /// Returns an empty reservation in the caller's share, which is half of the memory. A caller has a share
    /// only if ACLs restrict it.
    pub fn share_of(&self, caller: &Session) -> Option<Reservation> {
        let usage = caller
            .login
            .usage
            .as_ref()
            .filter(|_| caller.core.authorization() == AuthorizationMode::Enforce)?;
        Some(usage.fetch_sessions.get_or_init(|| self.new_share()).empty())
    }

    fn new_share(&self) -> Arc<Budget> {
        Budget::new(self.clients.session_bytes_max() / 2)
    }

    /// Like [`Self::resize`], for a reservation from [`Self::share_of`].
    pub fn resize_share(&self, share: &mut Reservation, partitions: usize) -> bool {
        let bytes = partitions.saturating_mul(limits::FETCH_SESSION_PARTITION_BYTES);
        share.shrink_to(bytes);
        let fits = share.grow(bytes - share.bytes());
        if !fits {
            self.clients.limits().report(Limit::FetchSessions, Some("one user has half of them"));
        }
        fits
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
        let (mut first, mut second) = (sessions.memory.empty(), sessions.memory.empty());
        assert!(sessions.resize(&mut first, 24));
        assert_eq!(clients.used(), 14 * each);
        assert!(!sessions.resize(&mut second, 5));
        assert!(sessions.resize(&mut first, 24) && sessions.resize(&mut first, 5));
        assert!(sessions.resize(&mut second, 5));
    }

    #[test]
    fn a_user_with_its_whole_share_leaves_room_for_another() {
        let each = limits::FETCH_SESSION_PARTITION_BYTES;
        let clients = ClientMemory::new(64 * each, Budget::new(10 * each), Arc::default());
        let sessions = FetchSessions::new(clients);
        let mut held = Vec::new();
        for budget in [sessions.new_share(), sessions.new_share()] {
            let mut share = budget.empty();
            let mut memory = sessions.memory.empty();
            assert!(sessions.resize_share(&mut share, 30) && sessions.resize(&mut memory, 30));
            assert!(!sessions.resize_share(&mut budget.empty(), 1));
            held.push(memory);
        }
    }
}
