//! Limits how many calls of each class run at once.

use crate::{Error, GaugeGuard, Session, limits};

/// A class of calls that share a concurrency limit.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Class {
    Admin,
    /// Calls that verify the checksums of a replica. Such a call can take days, so it does not
    /// count against the limit of admin calls.
    Scrub,
    Group,
    Subscription,
    /// Calls that convert between records and batches, and so may decompress a batch.
    Records,
    Reader,
    Keys,
    /// The `Keys` calls that wait for a consumer group, which may have stopped.
    GroupWait,
    /// Calls that search topics for related events.
    Trace,
    /// Calls that parse a schema or change the registry.
    Schema,
}

impl Session {
    /// Counts a call as running, or rejects it if its class is at its limit.
    pub(crate) fn admit(&self, class: Class) -> Result<GaugeGuard, Error> {
        let (counters, streams_max) =
            (&self.core.counters, self.core.config.limits.fetch_streams as usize);
        let (gauge, max, what) = match class {
            Class::Admin => (&counters.admin_calls, limits::ADMIN_CALLS_MAX, "admin calls"),
            Class::Scrub => (&counters.scrub_calls, limits::SCRUB_CALLS_MAX, "scrubs"),
            Class::Group => {
                (&counters.group_calls, limits::GROUP_CALLS_MAX, "consumer group calls")
            }
            Class::Subscription => {
                (&counters.subscriptions, limits::SUBSCRIPTIONS_MAX, "subscriptions")
            }
            Class::Records => (
                &counters.records_calls,
                limits::RECORDS_CALLS_MAX,
                "ProduceRecords and FetchRecords calls",
            ),
            Class::Keys => (&counters.key_calls, limits::KEY_CALLS_MAX, "KeyService calls"),
            Class::GroupWait => (
                &counters.group_waits,
                limits::GROUP_WAITS_MAX,
                "reads that wait for a consumer group",
            ),
            Class::Trace => (&counters.trace_calls, limits::TRACE_CALLS_MAX, "TraceEvent calls"),
            Class::Schema => {
                (&counters.schema_calls, limits::SCHEMA_CALLS_MAX, "schema registrations")
            }
            Class::Reader => {
                (&counters.fetch_streams, streams_max, "fetch streams (limits.fetch_streams)")
            }
        };
        gauge.admit(max, what)
    }
}
