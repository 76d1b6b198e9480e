//! Every limit of a broker, in one place. `docs/limits.md` is generated from it, see [`reference()`],
//! and `memory` adds up what the limits let memory come to.
//!
//! Some limits can be configured. What crosses a limit gets a typed error and costs the broker no more
//! than the limit allows.

mod memory;
mod reference;

use std::time::Duration;

pub use memory::{
    MEMORY_PER_REPLICA, OPEN_FILES_PER_REPLICA, connections_max, log_files_max, memory_bytes_max,
    open_files_max, validations_max,
};
pub use reference::reference;

pub use tidelog_types::batch::BATCH_BYTES_MAX;

/// The largest gRPC message in bytes, either way: one batch, and room for what surrounds it.
pub const MESSAGE_BYTES_MAX: usize = BATCH_BYTES_MAX + (1 << 20);

/// The largest message between brokers in bytes: what one entry may hold, and its envelope.
pub const RAFT_MESSAGE_BYTES_MAX: usize = 32 << 20;

/// Calls and streams that one connection may have open.
pub const STREAMS_PER_CONNECTION_MAX: u32 = 256;

/// The same between brokers, where calls wait for each other's news.
pub const INTERNAL_STREAMS_PER_CONNECTION_MAX: u32 = 4096;

/// Connections of the internal listener: two brokers need a handful.
pub const INTERNAL_CONNECTIONS_MAX: usize = 4096;

/// HTTP/2 flow-control window of one stream in bytes.
pub const STREAM_WINDOW_BYTES: u32 = 1 << 20;

/// HTTP/2 flow-control window of one connection in bytes: what a client can send that nobody reads.
pub const CONNECTION_WINDOW_BYTES: u32 = 2 << 20;

/// The same of one stream between brokers: it carries the entries of all partitions, and a round trip may be long.
pub const INTERNAL_STREAM_WINDOW_BYTES: u32 = 8 << 20;

/// The same of one connection between brokers.
pub const INTERNAL_CONNECTION_WINDOW_BYTES: u32 = 32 << 20;

/// The largest HTTP/2 frame in bytes.
pub const FRAME_BYTES_MAX: u32 = 1 << 20;

/// How long a message may be in pieces.
pub const MESSAGE_TIMEOUT: Duration = Duration::from_secs(30);

/// The largest header list of a request in bytes.
pub const HEADERS_BYTES_MAX: u32 = 16 << 10;

/// How long a new connection may take to begin its HTTP/2 handshake.
pub const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

/// Pause of a connection after which it is asked for a sign of life.
pub const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(30);

/// How long the sign of life may take.
pub const KEEPALIVE_TIMEOUT: Duration = Duration::from_secs(20);

/// Batches that one produce stream may have unanswered; beyond, it is not read.
pub const PRODUCE_STREAM_BATCHES_MAX: usize = 4096;

/// The deadline of a batch that names none.
pub const PRODUCE_TIMEOUT_DEFAULT: Duration = Duration::from_secs(30);

/// The longest deadline of a batch or a change of a topic.
pub const TIMEOUT_MAX: Duration = Duration::from_secs(300);

/// The deadline of a change of a topic that names none.
pub const ADMIN_TIMEOUT_DEFAULT: Duration = Duration::from_secs(10);

/// The longest deadline of a transfer of leadership.
pub const TRANSFER_TIMEOUT_MAX: Duration = Duration::from_secs(60);

/// Batches in one response of a fetch stream, in bytes, where the request names nothing.
pub const FETCH_RESPONSE_BYTES_DEFAULT: usize = 1 << 20;

/// The same at most.
pub const FETCH_RESPONSE_BYTES_MAX: usize = 8 << 20;

/// The most bytes that a fetch response may wait for.
pub const FETCH_MIN_BYTES_MAX: usize = 1 << 20;

/// The most credit of a fetch stream in bytes; more is not counted.
pub const FETCH_CREDIT_BYTES_MAX: u64 = 256 << 20;

/// The longest silence of a fetch stream where the request names nothing.
pub const FETCH_WAIT_DEFAULT: Duration = Duration::from_millis(500);

/// The shortest silence of a fetch stream.
pub const FETCH_WAIT_MIN: Duration = Duration::from_millis(10);

/// The longest silence of a fetch stream.
pub const FETCH_WAIT_MAX: Duration = Duration::from_secs(60);

/// How long a quorum may take to confirm a leader that is about to read.
pub const LINEARIZE_TIMEOUT: Duration = Duration::from_secs(2);

/// Items of one `ListOffsets`.
pub const LIST_OFFSETS_ITEMS_MAX: usize = 10_000;

/// Records of one `ProduceRecords`.
pub const PRODUCE_RECORDS_MAX: usize = 10_000;

/// Records of one `FetchRecords` where the request names nothing.
pub const FETCH_RECORDS_DEFAULT: usize = 500;

/// The same at most.
pub const FETCH_RECORDS_MAX: usize = 10_000;

/// The most bytes of records in a `FetchRecords` response. With the other fields, the response stays
/// below the 4 MiB that gRPC clients accept by default.
pub const FETCH_RECORDS_BYTES_MAX: usize = (4 << 20) - (1 << 10);

/// The most bytes that a batch may decompress to, when it is produced and for `FetchRecords`.
pub const INFLATE_BYTES_MAX: usize = 64 << 20;

/// The same when the batch is produced to a compacted topic: compaction must be able to read it.
pub const KEYS_INFLATE_BYTES_MAX: usize = tidelog_raft::COMPACT_INFLATE_BYTES_MAX;

/// A batch that decompresses to at most this many bytes is small: several are validated at once.
pub const SMALL_BATCH_BYTES_MAX: usize = 4 << 20;

/// How many small batches are validated at once, at least. See [`validations_max`].
pub const KEYS_SEARCHING_MAX: usize = 2;

/// How many `FetchRecords` calls and validations of large batches decompress at once; others wait.
pub const INFLATING_MAX: usize = 1;

/// Batches of one produce stream that may wait for validation; beyond, the stream is not read. This
/// keeps one client from filling the queue in front of the others.
pub const STREAM_VALIDATIONS_MAX: usize = 4;

/// Calls of `ProduceRecords` and `FetchRecords` at a time.
pub const RECORDS_CALLS_MAX: usize = 128;

/// Topics of one `DescribeTopics`.
pub const DESCRIBE_TOPICS_MAX: usize = 1_000;

/// Topics on a page of `ListTopics` where the request names nothing.
pub const LIST_TOPICS_DEFAULT: usize = 1_000;

/// The same at most.
pub const LIST_TOPICS_MAX: usize = 10_000;

/// Topics of one call that changes topics.
pub const ADMIN_TOPICS_MAX: usize = 100;

/// Partitions of one `TransferLeader` or `DescribePartitionRaft`.
pub const ADMIN_PARTITIONS_MAX: usize = 1_000;

/// Partitions that `ClusterHealth` names of each kind, and `CanStop` of all.
pub const HEALTH_NAMED_MAX: usize = 1_000;

/// The longest log filter in bytes.
pub const LOG_FILTER_BYTES_MAX: usize = 1_024;

/// The longest topic pattern of a subscription in bytes.
pub const TOPIC_PATTERN_BYTES_MAX: usize = 1_024;

/// Topics that a member may name.
pub const SUBSCRIBED_TOPICS_MAX: usize = 1_000;

/// Offsets of one call about a group.
pub const GROUP_OFFSETS_MAX: usize = 10_000;

/// The longest wait of a heartbeat.
pub const HEARTBEAT_WAIT_MAX: Duration = Duration::from_secs(60);

/// How long the coordinator of a group may be without a leader before a call gives up.
pub const COORDINATOR_TIMEOUT: Duration = Duration::from_secs(10);

/// Heartbeats, other calls about groups, and subscriptions at a time.
pub const GROUP_CALLS_MAX: usize = 8_192;

/// Records that a subscription may have sent beyond what is acknowledged.
pub const SUBSCRIBE_CREDIT_MAX: u32 = 100_000;

/// Subscriptions at a time.
pub const SUBSCRIPTIONS_MAX: usize = 512;

/// How long a subscription may take to say what it wants.
pub const SUBSCRIBE_OPEN_TIMEOUT: Duration = Duration::from_secs(10);

/// Records that all subscriptions have read and not passed on, in bytes; beyond, pieces get small.
pub const SUBSCRIBE_BYTES_MAX: usize = 64 << 20;

/// Pieces of partitions that one subscription has read and not sent.
pub const SUBSCRIPTION_PIECES_MAX: usize = 4;

/// The bytes of one such piece and of one response, and those pending up to which a subscription reads
/// ahead. gRPC's clients take messages of 4 MiB by default.
pub const SUBSCRIBE_PIECE_BYTES_MAX: usize = 1 << 20;

/// What a piece may hold even when the bytes of all subscriptions are used up.
pub const SUBSCRIBE_PIECE_BYTES_LEAST: usize = 32 << 10;

/// Calls that change topics or look into partitions, at a time.
pub const ADMIN_CALLS_MAX: usize = 64;

/// Calls that have a replica read again, at a time.
pub const SCRUB_CALLS_MAX: usize = 8;

/// Connections of the HTTP listener; beyond, new ones wait.
pub const HTTP_CONNECTIONS_MAX: usize = 64;

/// Replicas that have metrics of their own.
pub const METRICS_REPLICAS_MAX: usize = 4_000;

/// Consumer groups that have metrics of their own, of those whose coordinators a broker leads.
pub const METRICS_GROUPS_MAX: usize = 1_000;

/// Pages of metrics in memory at a time; what they take is part of what a broker takes anyway.
pub const METRICS_PAGES_MAX: usize = 2;

/// How long a connection of the HTTP listener may last.
pub const HTTP_CONNECTION_TIMEOUT: Duration = Duration::from_secs(10);

/// Partitions of consumer groups whose lag is measured.
pub const LAG_PARTITIONS_MAX: usize = 10_000;

/// How long an HTTP request's head may take.
pub const HTTP_HEAD_TIMEOUT: Duration = Duration::from_secs(5);

/// The pause that a refusal for lack of room asks for.
pub const RETRY_AFTER: Duration = Duration::from_millis(100);

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Config;

    #[test]
    fn one_batch_fits_a_message_a_window_and_a_share() {
        const { assert!(BATCH_BYTES_MAX < MESSAGE_BYTES_MAX) };
        const { assert!(FETCH_RESPONSE_BYTES_MAX < MESSAGE_BYTES_MAX) };
        const { assert!(STREAM_WINDOW_BYTES <= CONNECTION_WINDOW_BYTES) };
        assert!(Config::default().limits.in_flight_bytes_per_partition.bytes() >= BATCH_BYTES_MAX);
    }
}
