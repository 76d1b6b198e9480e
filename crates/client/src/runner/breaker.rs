//! The runner's circuit breaker. While a service that the handler depends on is down, one handler
//! call keeps retrying to probe it, and all other calls wait.

use std::sync::Arc;

use tokio::sync::watch;

use crate::monitor::{EventKind, Reporter};

/// A circuit breaker, which is open while a service that the handler depends on is down. Clones
/// share the same state.
#[derive(Clone, Debug)]
pub(super) struct Breaker {
    open: Arc<watch::Sender<bool>>,
    reporter: Arc<Reporter>,
}

/// A guard held by the one handler call that keeps retrying while a service that it depends on is
/// down. Dropping the guard closes the circuit breaker. If the service is still down, the next
/// failure reopens the breaker.
#[derive(Debug)]
pub(super) struct Probe {
    breaker: Breaker,
}

impl Breaker {
    pub(super) fn new(reporter: Arc<Reporter>) -> Self {
        Self { open: Arc::new(watch::Sender::new(false)), reporter }
    }

    /// Opens the circuit breaker. If it was closed, returns a guard, and the caller must then keep
    /// retrying to find out when the failed service is back.
    pub(super) fn trip(&self) -> Option<Probe> {
        let tripped = self.open.send_if_modified(|open| !std::mem::replace(open, true));
        tripped.then(|| Probe { breaker: self.clone() })
    }

    pub(super) fn is_open(&self) -> bool {
        *self.open.borrow()
    }

    /// Waits until the breaker is closed.
    pub(super) async fn closed(&self) {
        // `wait_for` cannot fail, because `self` keeps the watch channel's sender alive.
        let _ = self.open.subscribe().wait_for(|open| !open).await;
    }
}

impl Drop for Probe {
    fn drop(&mut self) {
        self.breaker.reporter.resolve(EventKind::DependencyUnavailable, None);
        self.breaker.open.send_replace(false);
    }
}
