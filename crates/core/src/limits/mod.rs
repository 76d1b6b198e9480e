//! All of a broker's limits. A test generates `docs/limits.md` from them, and `memory`
//! derives the maximum memory use.
//!
//! Some limits are configurable. A request that exceeds a limit gets a typed error, and costs the
//! broker no more than the limit allows. A limit on a shared resource is a [`Limit`].

mod backoff;
pub(crate) mod budget;
mod capacity;
pub mod client_memory;
pub mod fair;
mod log;
pub mod memory;

use std::time::Duration;

pub use tidelog_types::batch::{BATCH_BYTES_MAX, DECOMPRESSED_BYTES_MAX};

pub use backoff::Backoff;
pub use capacity::Limit;
pub use log::LimitLog;
pub(crate) use memory::client_bytes;
pub use memory::{
    MEMORY_PER_ACL, MEMORY_PER_REPLICA, OPEN_FILES_PER_REPLICA, connections_max, log_files_max,
    memory_bytes_max, open_files_max, total_memory_bytes_max, validations_max,
};
pub use memory::{SUBSCRIPTION_BYTES, decompression_budget};

/// The largest gRPC request or response in bytes: one batch plus its envelope.
pub const MESSAGE_BYTES_MAX: usize = BATCH_BYTES_MAX + (1 << 20);

/// The largest message between brokers in bytes: the largest Raft entry plus its envelope.
pub const RAFT_MESSAGE_BYTES_MAX: usize = 32 << 20;

/// The most concurrent calls and streams on one client connection.
pub const STREAMS_PER_CONNECTION_MAX: u32 = 256;

/// The most concurrent calls and streams on one connection between brokers, which carries forwarded
/// long polls.
pub const INTERNAL_STREAMS_PER_CONNECTION_MAX: u32 = 4096;

/// The most connections beyond `limits.connections`, which serve only administration.
pub const RESERVED_CONNECTIONS_MAX: usize = 128;

/// The most administrative calls beyond `limits.calls`.
pub const RESERVED_CALLS_MAX: usize = 64;

/// The most connections on the internal listener. Each pair of brokers needs only a few.
pub const INTERNAL_CONNECTIONS_MAX: usize = 4096;

/// HTTP/2 flow-control window of one stream in bytes.
pub const STREAM_WINDOW_BYTES: u32 = 8 << 20;

/// HTTP/2 flow-control window of one connection in bytes. It bounds the unread data that a client
/// can send. Only the data that really waits counts against `limits.client_bytes`.
pub const CONNECTION_WINDOW_BYTES: u32 = 16 << 20;

/// The HTTP/2 flow-control window of one stream between brokers. One stream carries the entries
/// of all partitions, possibly over a high-latency link.
pub const INTERNAL_STREAM_WINDOW_BYTES: u32 = 8 << 20;

/// The HTTP/2 flow-control window of one connection between brokers.
pub const INTERNAL_CONNECTION_WINDOW_BYTES: u32 = 32 << 20;

/// The largest HTTP/2 frame in bytes.
pub const FRAME_BYTES_MAX: u32 = 1 << 20;

/// The timeout for receiving the rest of a partially received message.
pub const MESSAGE_TIMEOUT: Duration = Duration::from_secs(30);

/// The largest header list of a request in bytes.
pub const HEADERS_BYTES_MAX: u32 = 16 << 10;

/// How long a new connection may take to begin its HTTP/2 handshake.
pub const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

/// How long a connection may be idle before the broker sends a keepalive ping.
pub const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(30);

/// The timeout for the response to a keepalive ping.
pub const KEEPALIVE_TIMEOUT: Duration = Duration::from_secs(20);

/// The most unacknowledged batches on one produce stream. At the limit, the broker stops reading
/// it.
pub const PRODUCE_STREAM_BATCHES_MAX: usize = 4096;

/// The default timeout for producing a batch.
pub const PRODUCE_TIMEOUT_DEFAULT: Duration = Duration::from_secs(30);

/// The longest timeout for producing a batch or changing a topic.
pub const TIMEOUT_MAX: Duration = Duration::from_secs(300);

/// The default timeout for changing a topic.
pub const ADMIN_TIMEOUT_DEFAULT: Duration = Duration::from_secs(10);

/// The longest timeout for a leadership transfer.
pub const TRANSFER_TIMEOUT_MAX: Duration = Duration::from_secs(60);

/// The default size limit of one response on a fetch stream, in bytes.
pub const FETCH_RESPONSE_BYTES_DEFAULT: usize = 1 << 20;

/// The highest size limit that a fetch stream may request for its responses.
pub const FETCH_RESPONSE_BYTES_MAX: usize = 8 << 20;

/// The highest `min_bytes` that a fetch stream may request, which is how much data the broker waits
/// for before it responds.
pub const FETCH_MIN_BYTES_MAX: usize = 1 << 20;

/// The most bytes that a client may allow a fetch stream to send ahead (its flow-control credit).
/// The broker ignores credit above this.
pub const FETCH_CREDIT_BYTES_MAX: u64 = 256 << 20;

/// How long an idle fetch stream waits by default before it sends an empty response.
pub const FETCH_WAIT_DEFAULT: Duration = Duration::from_millis(500);

/// The shortest wait that a fetch stream may request.
pub const FETCH_WAIT_MIN: Duration = Duration::from_millis(10);

/// The longest wait that a fetch stream may request.
pub const FETCH_WAIT_MAX: Duration = Duration::from_secs(60);

/// The timeout for a leader to confirm its leadership with a quorum before a read.
pub const LINEARIZE_TIMEOUT: Duration = Duration::from_secs(2);

/// The most items in one `ListOffsets` request.
pub const LIST_OFFSETS_ITEMS_MAX: usize = 10_000;

/// The most records in one `ProduceRecords` request.
pub const PRODUCE_RECORDS_MAX: usize = 10_000;

/// The default record limit of a `FetchRecords` response.
pub const FETCH_RECORDS_DEFAULT: usize = 500;

/// The highest record limit that `FetchRecords` may request.
pub const FETCH_RECORDS_MAX: usize = 10_000;

/// The most bytes of records in a `FetchRecords` response. With the other fields, the response
/// stays below the 4 MiB that gRPC clients accept by default.
pub const FETCH_RECORDS_BYTES_MAX: usize = (4 << 20) - (1 << 10);

/// The most bytes that a batch for a compacted topic may decompress to. Compaction must be able to
/// read it.
pub const COMPACTED_DECOMPRESSED_BYTES_MAX: usize = tidelog_raft::COMPACT_DECOMPRESS_BYTES_MAX;

/// The largest decompressed size of a single batch that still counts as small. The broker
/// decompresses several small batches concurrently, but larger ones only one at a time.
pub const SMALL_BATCH_BYTES_MAX: usize = 4 << 20;

/// The lower bound on how many small batches may be decompressed beside a large one. See
/// [`validations_max`].
pub const VALIDATIONS_MIN: usize = 2;

/// How many large decompressions may run concurrently on a broker. Those of mirrors and of the
/// record index count as large. Others wait.
pub const DECOMPRESSIONS_MAX: usize = 1;

/// The most batches of one produce stream that may wait for validation. At the limit, the broker
/// stops reading the stream, so that one client cannot delay the validation of other clients'
/// batches.
pub const STREAM_VALIDATIONS_MAX: usize = 4;

/// The most concurrent `ProduceRecords` and `FetchRecords` calls.
pub const RECORDS_CALLS_MAX: usize = 1_024;

/// The most topics in one `DescribeTopics` request.
pub const DESCRIBE_TOPICS_MAX: usize = 1_000;

/// The default page size of `ListTopics`.
pub const LIST_TOPICS_DEFAULT: usize = 1_000;

/// The largest page size of `ListTopics`.
pub const LIST_TOPICS_MAX: usize = 10_000;

/// The most networks of a broker, apart from the default one.
pub const NETWORKS_MAX: usize = 4;

/// The longest header of the PROXY protocol, in bytes.
pub const PROXY_HEADER_BYTES_MAX: usize = 4 << 10;

/// The most topics in one request that changes topics.
pub const ADMIN_TOPICS_MAX: usize = 100;

/// The largest response of a mirror's source. It has room for the largest batch.
pub const MIRROR_RESPONSE_BYTES_MAX: usize = 32 << 20;

/// The most array elements in such a response. A partition takes about seven in the metadata.
pub const MIRROR_RESPONSE_ELEMENTS_MAX: usize = 1 << 20;

/// The memory for the large responses of all sources. Their copied batches take as much again.
pub const MIRROR_BYTES_MAX: usize = 64 << 20;

/// The most brokers in a source.
pub const MIRROR_SOURCE_BROKERS_MAX: usize = 500;

/// The widest offset gap of a failover.
pub const MIRROR_GAP_MAX: u64 = 1_000_000_000_000;

/// The longest rack name.
pub const RACK_BYTES_MAX: usize = tidelog_metadata::RACK_BYTES_MAX;

/// The most partitions in one `TransferLeader` or `DescribePartitionRaft` request.
pub const ADMIN_PARTITIONS_MAX: usize = 1_000;

/// The most partitions that `ClusterHealth` lists per category, and that `CanStop` lists in total.
pub const HEALTH_PARTITIONS_MAX: usize = 1_000;

/// The most warnings of one feature in a health report.
pub const FEATURE_WARNINGS_MAX: usize = 20;

/// The longest log filter in bytes.
pub const LOG_FILTER_BYTES_MAX: usize = 1_024;

/// The longest topic pattern of a subscription in bytes.
pub const TOPIC_PATTERN_BYTES_MAX: usize = 1_024;

/// The most topics that a group member may subscribe to by name.
pub const SUBSCRIBED_TOPICS_MAX: usize = 1_000;

/// The most offsets in one consumer group request.
pub const GROUP_OFFSETS_MAX: usize = 10_000;

/// The longest time that a consumer's heartbeat may long-poll.
pub const HEARTBEAT_WAIT_MAX: Duration = Duration::from_secs(60);

/// How long a call waits for a group coordinator to elect a leader.
pub const COORDINATOR_TIMEOUT: Duration = Duration::from_secs(10);

/// How long a request waits for a decided transaction to reach all its partitions and groups.
pub const MARKERS_WAIT_MAX: Duration = Duration::from_secs(2);

/// The most transactional ids in one page of `ListTransactions`.
pub const LIST_TRANSACTIONS_MAX: usize = 5_000;

/// The most concurrent consumer group calls, including heartbeats and subscriptions.
pub const GROUP_CALLS_MAX: usize = 8_192;

/// The most unacknowledged records on one subscription.
pub const SUBSCRIBE_CREDIT_MAX: u32 = 100_000;

/// The most concurrent subscriptions.
pub const SUBSCRIPTIONS_MAX: usize = 4_096;

/// The timeout for the first message of a subscription.
pub const SUBSCRIBE_OPEN_TIMEOUT: Duration = Duration::from_secs(10);

/// The budget in bytes for records that subscriptions have read but not sent. When it runs low,
/// they read smaller chunks.
pub const SUBSCRIBE_BYTES_MAX: usize = 64 << 20;

/// The most chunks of records that one subscription may have read but not sent.
pub const SUBSCRIPTION_CHUNKS_MAX: usize = 4;

/// The most bytes in one chunk or response of a subscription, which is also its read-ahead limit.
/// gRPC clients accept messages of up to 4 MiB by default.
pub const SUBSCRIBE_CHUNK_BYTES_MAX: usize = 1 << 20;

/// The bytes that a subscription may read from a partition at a time, even when the subscriptions'
/// memory budget is exhausted.
pub const SUBSCRIBE_CHUNK_BYTES_MIN: usize = 32 << 10;

/// The most concurrent calls that change topics or inspect partitions.
pub const ADMIN_CALLS_MAX: usize = 64;

/// The most concurrent `ScrubPartition` calls.
pub const SCRUB_CALLS_MAX: usize = 8;

/// The most connections on the HTTP listener. Further connections wait.
pub const HTTP_CONNECTIONS_MAX: usize = 64;

/// The most replicas that get per-partition metrics.
pub const METRICS_REPLICAS_MAX: usize = 4_000;

/// The most consumer groups with a member count in one broker's metrics, unless more have members.
pub const METRICS_GROUPS_MAX: usize = 1_000;

/// The most `/metrics` responses in memory at once. They count towards the broker's base memory.
pub const METRICS_PAGES_MAX: usize = 2;

/// How long a connection of the HTTP listener may last.
pub const HTTP_CONNECTION_TIMEOUT: Duration = Duration::from_secs(10);

/// The number of (consumer group, topic) pairs at which one broker measures no further group's lag.
pub const LAG_SERIES_MAX: usize = 10_000;

/// The read buffer of an SQS or schema registry connection, which also limits a request's headers.
pub const HTTP_BUFFER_BYTES_MAX: usize = 64 << 10;

/// The timeout for receiving the headers of an HTTP request.
pub const HTTP_HEAD_TIMEOUT: Duration = Duration::from_secs(5);

/// The retry delay that the broker suggests when it is overloaded or unavailable.
pub const RETRY_AFTER: Duration = Duration::from_millis(100);

/// How long an operation on a queue is retried while its partition has no leader.
pub const QUEUE_TIMEOUT: Duration = Duration::from_secs(30);

/// The most AMQP consumers and `Work` streams on a broker. It also limits the share group members.
pub const QUEUE_CONSUMERS_MAX: usize = 10_000;

/// The lease of a record that a connected consumer has. If its broker fails, the record is delivered
/// again after this long.
pub const HELD_LEASE: Duration = Duration::from_secs(12);

/// How often the consumer's broker renews that lease.
pub const HELD_RENEWAL: Duration = Duration::from_secs(3);

/// The most delayed records of a queue in one partition. The rest of its table is left for leases.
pub const DELAYED_RECORDS_MAX: u64 = 50_000;

/// The longest id by which a repeated record or append is recognized, in bytes.
pub const RECORD_ID_BYTES_MAX: usize = 512;

/// The size of the record index's cache, in bytes.
pub const INDEX_CACHE_BYTES: u64 = 32 << 20;

/// The most concurrent `KeyService` calls.
pub const KEY_CALLS_MAX: usize = 1_024;

/// How many of them may wait for a consumer group.
pub const GROUP_WAITS_MAX: usize = 512;

/// The size at which a page of `History` or `Scan` ends, in bytes.
pub const KEY_PAGE_BYTES_MAX: usize = 1 << 20;

/// The most partitions of one `Watch`.
pub const WATCH_PARTITIONS_MAX: usize = 1_000;

/// The most concurrent `TraceEvent` calls.
pub const TRACE_CALLS_MAX: usize = 4;

/// The most events that `TraceEvent` returns.
pub const TRACE_EVENTS_MAX: usize = 1_000;

/// The most concurrent calls that register, look up or check a schema.
pub const SCHEMA_CALLS_MAX: usize = 256;

/// The most schemas that one schema refers to, directly or not.
pub const SCHEMA_DEPENDENCIES_MAX: usize = 100;

/// The most bytes of those schemas.
pub const SCHEMA_DEPENDENCY_BYTES_MAX: usize = 2 << 20;

/// The most bytes of schema text that a broker keeps parsed.
pub const PARSED_SCHEMA_BYTES_MAX: usize = 8 << 20;

/// The most elements in all lists of a gRPC request message.
pub const GRPC_ELEMENTS_MAX: usize = 1_000_000;

/// The most values in the JSON of an SQS request. Each takes far more memory once it is parsed.
pub const SQS_VALUES_MAX: usize = 10_000;

/// The largest SQS request that sends no message, or whose client may write to no topic.
pub const SQS_CONTROL_BYTES_MAX: usize = 256 << 10;

/// The most routing keys in the headers `CC` and `BCC` of one AMQP message.
pub const EXTRA_KEYS_MAX: usize = 256;

/// The most dot-separated words in all the extra routing keys of one message. A topic exchange
/// compares each word with the words of every binding.
pub const EXTRA_KEY_WORDS_MAX: usize = 1_024;

/// The largest AMQP message body, in bytes.
pub const AMQP_BODY_BYTES_MAX: usize = 4 << 20;

/// The largest Kafka request in bytes, as in Kafka, unless `limits.receive_bytes` is lower.
pub const KAFKA_REQUEST_BYTES_MAX: usize = 100 << 20;

/// The most produce requests that may be waiting for a response on one Kafka connection.
pub const KAFKA_PIPELINE_MAX: usize = 128;

/// The size at which a Kafka fetch response is full, in bytes.
pub const KAFKA_FETCH_BYTES_MAX: usize = 16 << 20;

/// The most partitions in one Kafka fetch session.
pub const FETCH_SESSION_PARTITIONS_MAX: usize = 8192;

/// The memory of one partition in a Kafka fetch session, in bytes.
pub const FETCH_SESSION_PARTITION_BYTES: usize = 2 << 10;

/// The most invalid records of one batch that a Kafka produce response names.
pub const RECORD_ERRORS_MAX: usize = 1_000;

/// The most bytes of record errors that may wait to be sent on one connection.
pub const RECORD_ERRORS_BYTES_MAX: usize = 256 << 10;

/// The most partitions in one `DescribeTopicPartitions` response, as in Kafka.
pub const KAFKA_DESCRIBED_PARTITIONS_MAX: usize = 2_000;

/// How long a Kafka connection may be idle, as in Kafka.
pub const KAFKA_IDLE_TIMEOUT: Duration = Duration::from_secs(600);

/// The largest request of a Kafka client that must authenticate and has not done so yet.
pub const UNAUTHENTICATED_BYTES_MAX: usize = 64 << 10;

/// How long a Kafka client that must authenticate may take to do so.
pub const AUTHENTICATION_TIMEOUT: Duration = Duration::from_secs(30);

/// How long the answer to a failed login is delayed. A wrong password also holds up the next
/// attempt from the same address for this long.
pub const LOGIN_FAILURE_DELAY: Duration = Duration::from_millis(100);

/// How long a wrong password that the broker had to hash holds up the next hash, from any address.
/// SCRAM needs no hash on the broker.
pub const LOGIN_HASH_INTERVAL: Duration = Duration::from_millis(50);

/// How long a password login waits for earlier ones.
pub const LOGIN_WAIT_MAX: Duration = Duration::from_secs(5);

/// The most concurrent health checks and reflection calls while ACLs are enforced.
pub const OPEN_CALLS_MAX: usize = 1_024;

/// The most memory for the partially received requests of those calls.
pub const OPEN_CALLS_BYTES_MAX: usize = 1 << 20;

/// How long a call waits for its quota while it holds a permit. After that, the client must wait
/// instead, so that throttled calls don't use up the limit of concurrent calls.
pub const QUOTA_WAIT_MAX: Duration = Duration::from_secs(1);

/// The most password logins that may wait on a broker.
pub const LOGINS_MAX: usize = 1_024;

/// The most password logins from one address that may wait on a broker.
pub const LOGINS_PER_SOURCE_MAX: usize = 256;

/// The allowed lengths of a password that is sent to a broker to be stored.
pub const PASSWORD_BYTES: std::ops::RangeInclusive<usize> = 8..=1_024;

/// The most ACLs, quotas or passwords that one call may change.
pub const SECURITY_CHANGES_MAX: usize = 10_000;

/// The most filters in a call that deletes ACLs.
pub const ACL_FILTERS_MAX: usize = 1_000;

/// The longest wait that a throttled client is told of at once, so that a raised quota soon takes
/// effect.
pub const QUOTA_DELAY_MAX: Duration = Duration::from_secs(5);

/// The most bytes of audit events that may wait to be written.
pub const AUDIT_QUEUE_BYTES_MAX: usize = 8 << 20;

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
