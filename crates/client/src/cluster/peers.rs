//! The connection managers of a client, and what they share.

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tidelog_types::sync::MutexExt;

use super::peer::Peer;
use crate::monitor::{EventKind, Reporter};
use crate::{Dial, Environment};

/// A snapshot of a client's connections.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ConnectionStats {
    /// The connections that are open now.
    pub open: u64,
    /// The attempts to connect so far.
    pub attempts: u64,
    /// The bytes sent so far, without the overhead of TLS.
    pub bytes_sent: u64,
    /// The bytes received so far, without the overhead of TLS.
    pub bytes_received: u64,
    /// The estimated round trip to the broker that has responded last.
    pub round_trip: Duration,
}

/// The managers, by address.
#[derive(Debug)]
pub(super) struct Peers {
    all: Mutex<HashMap<String, Arc<Peer>>>,
    pub(super) shared: Arc<Shared>,
}

impl Peers {
    pub(super) fn new(environment: Environment, reporter: Arc<Reporter>) -> Self {
        Self { all: Mutex::default(), shared: Arc::new(Shared::new(environment, reporter)) }
    }

    pub(super) fn get(&self, address: &str) -> Arc<Peer> {
        let mut all = self.all.locked();
        if let Some(peer) = all.get(address) {
            return Arc::clone(peer);
        }
        let peer = Arc::new(Peer::new(address, Arc::clone(&self.shared)));
        all.insert(address.to_owned(), Arc::clone(&peer));
        peer
    }

    pub(super) fn is_failing(&self, address: &str) -> bool {
        self.all.locked().get(address).is_some_and(|peer| peer.is_failing())
    }
}

/// The network and the counters of one client.
#[derive(Debug)]
pub(super) struct Shared {
    environment: Environment,
    reporter: Arc<Reporter>,
    /// Whether no broker has responded since all of them were reported as unreachable.
    is_cut_off: AtomicBool,
    handshake_micros: AtomicU64,
    attempts: AtomicU64,
    pub(super) open: AtomicU64,
    pub(super) bytes_sent: AtomicU64,
    pub(super) bytes_received: AtomicU64,
}

impl Shared {
    pub(super) fn new(environment: Environment, reporter: Arc<Reporter>) -> Self {
        let [handshake_micros, attempts, open, bytes_sent, bytes_received] = Default::default();
        let is_cut_off = AtomicBool::new(false);
        Self {
            environment,
            reporter,
            is_cut_off,
            handshake_micros,
            attempts,
            open,
            bytes_sent,
            bytes_received,
        }
    }

    pub(super) fn connect(&self, address: &str) -> Dial {
        self.attempts.fetch_add(1, Ordering::Relaxed);
        self.environment.connector.connect(address.to_owned())
    }

    pub(super) fn entropy(&self) -> u64 {
        self.environment.entropy.next()
    }

    pub(super) fn note_failure(&self, address: &str, reason: &str) {
        self.reporter.report(EventKind::BrokerUnreachable, format_args!("{address}: {reason}"));
    }

    /// Reports that no address has responded.
    pub(super) fn note_cut_off(&self, detail: impl std::fmt::Display) {
        self.is_cut_off.store(true, Ordering::Relaxed);
        self.reporter.report(EventKind::ClusterUnreachable, detail);
    }

    pub(super) fn note_response(&self, handshake: Option<Duration>) {
        if let Some(handshake) = handshake {
            self.handshake_micros.store(handshake.as_micros() as u64, Ordering::Relaxed);
        }
        if self.is_cut_off.swap(false, Ordering::Relaxed) {
            self.reporter.resolve(EventKind::ClusterUnreachable, None);
        }
    }

    /// The slack for a broker that has not been measured, see [`Peer::slack`].
    pub(super) fn slack(&self) -> Duration {
        Duration::from_micros(self.handshake_micros.load(Ordering::Relaxed)) * 2
    }

    pub(super) fn stats(&self) -> ConnectionStats {
        let [open, attempts, bytes_sent, bytes_received] =
            [&self.open, &self.attempts, &self.bytes_sent, &self.bytes_received]
                .map(|count| count.load(Ordering::Relaxed));
        ConnectionStats { open, attempts, bytes_sent, bytes_received, round_trip: self.slack() / 4 }
    }
}
