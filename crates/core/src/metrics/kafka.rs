//! The metrics of the Kafka listener. Records that Kafka clients write or read are counted in the
//! broker's general produce and fetch metrics.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use tidelog_types::sync::MutexExt;

use super::catalogue as m;
use super::page::Page;
use crate::FetchSessions;
use crate::counters::{Counter, Gauge, GaugeGuard};

/// The counters that the Kafka front end updates.
#[derive(Debug, Default)]
pub struct KafkaCounters {
    connections: Arc<Gauge>,
    requests: Mutex<BTreeMap<&'static str, u64>>,
    rejected: Counter,
}

impl KafkaCounters {
    /// Counts a connection as open until the guard is dropped.
    pub fn open_connection(&self) -> GaugeGuard {
        self.connections.count()
    }

    /// Counts a request of the API with this name.
    pub fn count_request(&self, api: &'static str) {
        *self.requests.locked().entry(api).or_default() += 1;
    }

    /// Counts a request that made the broker close its connection.
    pub fn count_rejected_request(&self) {
        self.rejected.add(1);
    }

    pub(super) fn show(&self, page: &mut Page, sessions: &FetchSessions) {
        let requests = self.requests.locked().clone();
        page.one(&m::KAFKA_CONNECTIONS, self.connections.value());
        page.one(&m::KAFKA_FETCH_SESSION_BYTES, sessions.memory.used());
        page.many(&m::KAFKA_REQUESTS, requests.into_iter().map(|(api, count)| ([api], count)));
        page.one(&m::KAFKA_REJECTED, self.rejected.value());
    }
}
