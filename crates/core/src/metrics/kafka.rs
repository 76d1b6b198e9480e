//! The metrics of the Kafka listener. Records that Kafka clients write or read are counted in the
//! broker's general produce and fetch metrics.

use super::catalogue as m;
use super::page::Page;
use crate::counters::{Counter, GaugeGuard};
use crate::{FetchSessions, RequestCounters};

/// The counters that the Kafka front end updates.
#[derive(Debug, Default)]
pub struct KafkaCounters {
    requests: RequestCounters,
    rejected: Counter,
}

impl KafkaCounters {
    /// Counts a connection as open until the guard is dropped.
    pub fn open_connection(&self) -> GaugeGuard {
        self.requests.open_connection()
    }

    /// Counts a request of the API with this name.
    pub fn count_request(&self, api: &'static str) {
        self.requests.count_request(api);
    }

    /// Counts a request that made the broker close its connection.
    pub fn count_rejected_request(&self) {
        self.rejected.add(1);
    }

    pub(super) fn show(&self, page: &mut Page, sessions: &FetchSessions) {
        page.one(&m::KAFKA_CONNECTIONS, self.requests.connections());
        page.one(&m::KAFKA_FETCH_SESSION_BYTES, sessions.memory.used());
        page.many(&m::KAFKA_REQUESTS, self.requests.requests());
        page.one(&m::KAFKA_REJECTED, self.rejected.value());
    }
}
