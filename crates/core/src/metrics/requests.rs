//! The connections and requests of one front end.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use tidelog_types::sync::MutexExt;

use crate::counters::{Gauge, GaugeGuard};

/// The counters that a front end updates.
#[derive(Debug, Default)]
pub struct RequestCounters {
    connections: Arc<Gauge>,
    requests: Mutex<BTreeMap<&'static str, u64>>,
}

impl RequestCounters {
    /// Counts a connection as open until the guard is dropped.
    pub fn open_connection(&self) -> GaugeGuard {
        self.connections.count()
    }

    /// Counts a request with this name.
    pub fn count_request(&self, name: &'static str) {
        *self.requests.locked().entry(name).or_default() += 1;
    }

    pub(super) fn connections(&self) -> u64 {
        self.connections.value()
    }

    pub(super) fn requests(&self) -> Vec<([&'static str; 1], u64)> {
        self.requests.locked().iter().map(|(name, count)| ([*name], *count)).collect()
    }
}
