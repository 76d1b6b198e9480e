//! The sections of [`Config`](super::Config) that only hold values.

use std::path::PathBuf;

use super::{ByteSize, HostPort, LogFormat, LogLevel, Span};

/// The three listeners.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Listeners {
    /// gRPC for clients.
    pub client: ListenerConfig,
    /// gRPC between brokers.
    pub internal: ListenerConfig,
    /// HTTP for `/metrics`, `/healthz` and `/readyz`.
    pub http: ListenerConfig,
}

/// One listener.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListenerConfig {
    /// The address to listen on.
    pub bind: HostPort,
    /// The address that others are told to connect to. Defaults to the bound address.
    pub advertised: Option<HostPort>,
}

/// Limits on the resources that clients can use.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LimitsConfig {
    /// The memory for batches that are waiting for an ack, across all partitions.
    pub in_flight_bytes: ByteSize,
    /// The share of `in_flight_bytes` that one partition may use.
    pub in_flight_bytes_per_partition: ByteSize,
    /// The maximum produce rate of one partition in bytes per second, or zero for no limit.
    pub partition_rate_max: ByteSize,
    /// The most bytes that a high-throughput partition may have in flight to its replicas while
    /// other partitions receive small, latency-sensitive writes. Zero disables this throttle.
    pub bulk_write_bytes: ByteSize,
    /// The memory for batches that were read for consumers but not sent yet.
    pub fetch_bytes: ByteSize,
    /// The memory for partially received requests and large unsent responses.
    pub receive_bytes: ByteSize,
    /// The maximum number of client connections.
    pub connections: u32,
    /// The maximum number of concurrent client calls, including streams.
    pub calls: u32,
    /// The maximum number of open fetch streams.
    pub fetch_streams: u32,
    /// The memory for connections, calls and their buffers, if it is set.
    pub client_bytes: Option<ByteSize>,
    /// The most idempotent producers that may write to one partition within ten minutes.
    pub producers_per_partition: u32,
}

/// Raft and failure detection timeouts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RaftConfig {
    /// The interval between a leader's heartbeats.
    pub heartbeat: Span,
    /// The minimum election timeout.
    pub election_min: Span,
    /// The maximum election timeout.
    pub election_max: Span,
    /// The interval between liveness probes of each other broker.
    pub probe: Span,
    /// How long a broker may fail to answer probes before it is considered dead.
    pub probe_missed: Span,
    /// How long a Raft group must go without writes to count as idle. With zero, each sends its own
    /// heartbeats.
    pub sleep_after: Span,
    /// How long an empty initial broker waits for a call from a survivor of an earlier cluster. The
    /// default depends on its address.
    pub bootstrap_wait: Option<Span>,
}

/// Storage threads, caches and background work.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StorageConfig {
    /// The number of threads that write and fsync.
    pub flush_threads: u32,
    /// The number of threads that read from disk.
    pub read_threads: u32,
    /// The maximum rate of disk reads for consumers in bytes per second, or zero for no limit.
    pub read_rate_max: ByteSize,
    /// The percentage of time that consumers may spend reading from disk while the broker receives
    /// small, latency-sensitive writes. 100 disables this throttle.
    pub read_percent: u32,
    /// The size of the in-memory cache of recent entries, across all partitions.
    pub tail_cache: ByteSize,
    /// The segment size of the metadata and coordinator logs. Each segment starts with a snapshot.
    pub commands_segment: ByteSize,
    /// The free disk space below which the broker rejects produced records. Zero disables the
    /// check.
    pub free_min: ByteSize,
    /// The interval between checks for segments to delete.
    pub clean_every: Span,
    /// The most deleted segment files that one log keeps for reuse. Zero disables recycling.
    pub spares_max: u32,
    /// How often the background corruption check (the scrubber) rereads all data.
    pub scrub_every: Span,
    /// The maximum read rate of the background corruption check, in bytes per second. Zero disables
    /// the check.
    pub scrub_rate_max: ByteSize,
    /// The maximum read rate of compaction in bytes per second. Zero disables compaction.
    pub compact_rate_max: ByteSize,
    /// The memory for the table of record keys that log compaction builds.
    pub compact_keys: ByteSize,
    /// Whether the operator has encrypted the disks.
    pub encrypted_disks: bool,
}

/// Replica moves and rebuilds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReplicasConfig {
    /// The maximum rate of data sent to new replicas in bytes per second, or zero for no limit.
    pub move_rate_max: ByteSize,
    /// How long a broker may be down before its replicas are rebuilt elsewhere. Zero disables
    /// rebuilding.
    pub rebuild_after: Span,
    /// How long the set of live brokers must be stable before replicas are spread over the racks
    /// again. Zero turns this off.
    pub respread_after: Span,
    /// Whether the controller admits a broker that has lost its disk without an operator's approval.
    pub auto_replace: bool,
}

/// Consumer groups.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupsConfig {
    /// The number of group coordinators. It is fixed when the first consumer group is created.
    pub coordinators: u32,
}

/// Logging.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogConfig {
    /// The log level.
    pub level: LogLevel,
    /// The format of log lines.
    pub format: LogFormat,
}

/// Where mirrors find their sources, and how fast they copy.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct MirrorConfig {
    /// The folder with one file per source.
    pub sources_dir: Option<PathBuf>,
    /// The most bytes per second that this broker fetches from all sources. Zero means no limit.
    pub rate_max: ByteSize,
}

impl Default for MirrorConfig {
    fn default() -> Self {
        Self { sources_dir: None, rate_max: ByteSize(0) }
    }
}

/// The limits of transactions.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct TransactionsConfig {
    /// The longest transaction timeout that a producer may ask for.
    pub timeout_max: Span,
}

impl Default for TransactionsConfig {
    fn default() -> Self {
        // Flink asks for one hour unless it is configured otherwise.
        Self { timeout_max: Span::ms(3_600_000) }
    }
}

/// The journal, which lets the small writes of many partitions share one fsync.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct JournalConfig {
    /// The journal is used while at least this many partitions get small writes within a second.
    /// Zero disables it.
    pub partitions_min: u32,
}

impl Default for JournalConfig {
    fn default() -> Self {
        Self { partitions_min: 10 }
    }
}

/// The Kafka listener, and the defaults for its clients.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct KafkaConfig {
    /// The address to listen on. Without one, the listener is off.
    pub bind: Option<HostPort>,
    /// The address that Kafka clients are told to connect to. Defaults to the bound address.
    pub advertised: Option<HostPort>,
    /// Whether a metadata request may create a topic.
    pub auto_create_topics: bool,
    /// The partition count of a new topic, if the client does not specify one.
    pub default_partitions: u32,
    /// How long the first rebalance of a classic group waits for more members.
    pub group_initial_rebalance_delay: Span,
    /// The session timeout of members that use the KIP-848 protocol.
    pub group_session_timeout: Span,
    /// How long a group without members keeps its offsets. Zero keeps them forever.
    pub offsets_retention: Span,
}

impl Default for KafkaConfig {
    fn default() -> Self {
        Self {
            bind: None,
            advertised: None,
            auto_create_topics: true,
            default_partitions: 1,
            group_initial_rebalance_delay: Span::ms(3_000),
            group_session_timeout: Span::ms(45_000),
            offsets_retention: Span::ms(0),
        }
    }
}

impl KafkaConfig {
    /// The listener, unless it is off.
    #[must_use]
    pub fn listener(&self) -> Option<ListenerConfig> {
        Some(ListenerConfig { bind: self.bind.clone()?, advertised: self.advertised.clone() })
    }
}
