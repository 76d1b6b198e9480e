//! The limits on what all clients use together. A well-behaved client can reach one, so an operator
//! must hear of it. A limit on a single request needs only an error.

use super::fair::Sharing::{self, Bytes, Count, Exempt, Passing, ReadAhead};

const STORED: Sharing = Exempt("stored entries outlive connections");
const NOT_CLIENTS: Sharing = Exempt("applications do not use it");
const NO_LOGIN: Sharing = Exempt("the callers have not logged in");

macro_rules! limits {
    ($($variant:ident $label:literal, $sharing:expr => $subject:literal, $advice:literal;)*) => {
        /// A limit on a shared resource. [`LimitLog`](super::LimitLog) gives each one its error, its
        /// warning, its metric and its line in `cluster health`.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Limit {
            $(#[doc = concat!("The ", $subject, ".")] $variant,)*
        }

        impl Limit {
            /// All limits, in the order of their declaration.
            pub const ALL: &[Self] = &[$(Self::$variant),*];

            /// The value of the label `limit` in the metric and the log.
            #[must_use]
            pub const fn label(self) -> &'static str {
                match self {
                    $(Self::$variant => $label,)*
                }
            }

            /// How the clients share it.
            pub const fn sharing(self) -> Sharing {
                match self {
                    $(Self::$variant => $sharing,)*
                }
            }

            /// What there is too much of, with the setting if there is one.
            pub(super) const fn subject(self) -> &'static str {
                match self {
                    $(Self::$variant => $subject,)*
                }
            }

            /// What an operator can do.
            pub(super) const fn advice(self) -> &'static str {
                match self {
                    $(Self::$variant => $advice,)*
                }
            }
        }
    };
}

limits! {
    Connections "connections", Count => "client connections (limits.connections)", "see `tidelog connection list`; the limit is the lower of limits.connections and half of `ulimit -Hn`";
    InternalConnections "internal_connections", NOT_CLIENTS => "connections on the internal listener", "keep clients away from that listener";
    HttpConnections "http_connections", NOT_CLIENTS => "connections on the HTTP listener", "scrape and probe less often";
    CallsPerConnection "calls_per_connection", Exempt("each connection has its own") => "concurrent calls on one connection", "make the client open more connections";
    ClientBytes "client_bytes", Bytes => "bytes in connections, calls and their buffers (limits.client_bytes)", "raise limits.client_bytes, or add brokers";
    Calls "calls", Count => "concurrent calls (limits.calls)", "raise limits.calls";
    FetchStreams "fetch_streams", Count => "concurrent fetch streams (limits.fetch_streams)", "raise limits.fetch_streams";
    FetchBytes "fetch_bytes", ReadAhead => "bytes in unsent fetch responses (limits.fetch_bytes)", "look for slow consumers, or raise limits.fetch_bytes";
    FetchSessions "fetch_sessions", Passing => "partitions in Kafka fetch sessions (limits.client_bytes)", "raise limits.client_bytes";
    ReceiveBytes "receive_bytes", Bytes => "bytes in requests and unread responses (limits.receive_bytes)", "raise limits.receive_bytes";
    InFlightBytes "in_flight_bytes", Passing => "bytes in flight (limits.in_flight_bytes)", "check the disks and the network, or raise limits.in_flight_bytes";
    PartitionBytes "in_flight_bytes_per_partition", Passing => "bytes in flight for one partition (limits.in_flight_bytes_per_partition)", "add partitions, or raise limits.in_flight_bytes_per_partition";
    PartitionRate "partition_rate", Exempt("an operator sets it, and can set quotas too") => "bytes per second for one partition (limits.partition_rate_max)", "add partitions, or raise limits.partition_rate_max";
    WriteQueue "write_queue", Exempt("the batches count as in flight too") => "batches that wait for a partition or the disk", "check the disk, or make producers send larger batches";
    Producers "producers", STORED => "active producers or open transactions in one partition (limits.producers_per_partition)", "reuse producers, or raise limits.producers_per_partition";
    RecordsCalls "records_calls", Count => "concurrent ProduceRecords and FetchRecords calls", "use the streaming calls";
    GroupCalls "group_calls", Count => "concurrent consumer group calls", "add brokers";
    Subscriptions "subscriptions", Count => "concurrent subscriptions", "spread the subscribers over more brokers";
    Groups "groups", STORED => "consumer groups in a coordinator, or members or offsets in a group", "delete unused groups, set kafka.offsets_retention, or split the group";
    LagSeries "lag_series", NOT_CLIENTS => "groups and topics to measure the lag of", "delete unused groups, or set kafka.offsets_retention";
    Metadata "metadata", STORED => "entries in a table of the cluster's metadata", "delete unused ones";
    AdminCalls "admin_calls", Count => "concurrent admin calls", "make tools send fewer at once";
    Scrubs "scrubs", Count => "concurrent scrubs", "wait for the running ones";
    QueueConsumers "queue_consumers", Count => "queue consumers or share group members", "spread the consumers over more brokers";
    QueueRecords "queue_records", STORED => "leased, delayed or held-back records in a partition of a queue", "add partitions or workers to the queue";
    Transactions "transactions", STORED => "open transactions in a coordinator", "see `tidelog transaction list`, and shorten their timeouts";
    KeyCalls "key_calls", Count => "concurrent KeyService calls", "add brokers";
    GroupWaits "group_waits", Count => "concurrent reads that wait for a consumer group", "check that the group is running";
    TraceCalls "trace_calls", Count => "concurrent TraceEvent calls", "wait for the running ones";
    SchemaCalls "schema_calls", Count => "concurrent schema registrations", "make clients cache their schema ids";
    OpenCalls "open_calls", NO_LOGIN => "concurrent calls without credentials", "probe less often";
    Logins "logins", NO_LOGIN => "password logins", "look for wrong passwords in the audit topic, or use tokens";
    AuditQueue "audit_queue", NOT_CLIENTS => "unwritten audit events", "check that the audit topic has a leader";
    Console "console", NOT_CLIENTS => "logins, searches or live tails in the console", "use another broker's console";
    PartitionSize "partition_size", STORED => "bytes in one partition (partition.max.bytes)", "if the partition stays full, raise the topic's limit or delete records";
    SubscribeBytes "subscribe_bytes", Bytes => "bytes in unsent subscription responses", "look for slow subscribers";
}
