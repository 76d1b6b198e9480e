//! The table of limits. Configurable limits are shown with their defaults.

use std::time::Duration;

use tidelog_raft::COMPACT_DECOMPRESS_BYTES_MAX;
use tidelog_schema::DEPTH_MAX;
use tidelog_state::metadata::{
    ACLS_MAX, BINDINGS_MAX, EXCHANGES_MAX, QUEUES_MAX, QUOTAS_MAX, SCHEMAS_BYTES_MAX, SUBJECTS_MAX,
    TOKENS_MAX, USERS_MAX, VERSIONS_MAX,
};
use tidelog_state::partition::OPEN_TRANSACTIONS_MAX;
use tidelog_state::queue::{
    ENTRIES_PER_PARTITION_MAX, ENTRIES_PER_QUEUE_MAX, QUEUES_PER_TOPIC_MAX,
};
use tidelog_state::transaction::{IDS_MAX, PARTICIPANTS_MAX};
use tidelog_types::batch::{HEADERS_MAX, RECORDS_MAX};
use tidelog_types::schema::SCHEMA_BYTES_MAX;

use crate::config::{ByteSize, Config, Span};
use crate::limits::*;

pub(super) struct Row {
    pub(super) name: &'static str,
    pub(super) value: String,
    pub(super) key: &'static str,
    pub(super) beyond: &'static str,
}

pub(super) fn rows() -> Vec<Row> {
    let limits = Config::default().limits;
    let size = |bytes: usize| ByteSize(bytes as u64).to_string();
    let time = |span: Duration| Span(span).to_string();
    let row = |name, value: String, beyond| Row { name, value, key: "", beyond };
    let keyed = |name, value: String, key, beyond| Row { name, value, key, beyond };
    vec![
        keyed(
            "bytes of batches waiting for an ack, across all partitions",
            limits.in_flight_bytes.to_string(),
            "limits.in_flight_bytes",
            "`RESOURCE_EXHAUSTED` with a retry delay",
        ),
        keyed(
            "bytes of batches waiting for an ack, per partition",
            limits.in_flight_bytes_per_partition.to_string(),
            "limits.in_flight_bytes_per_partition",
            "`RESOURCE_EXHAUSTED` with a retry delay",
        ),
        keyed(
            "bytes read for consumers but not sent yet",
            limits.fetch_bytes.to_string(),
            "limits.fetch_bytes",
            "smaller responses",
        ),
        keyed(
            "bytes of partially received requests and large unsent responses",
            limits.receive_bytes.to_string(),
            "limits.receive_bytes",
            "`RESOURCE_EXHAUSTED` with a retry delay",
        ),
        keyed(
            "client connections",
            limits.connections.to_string(),
            "limits.connections",
            "new connections wait in the listen backlog",
        ),
        keyed(
            "concurrent client calls, including streams",
            limits.calls.to_string(),
            "limits.calls",
            "`RESOURCE_EXHAUSTED` with a retry delay",
        ),
        keyed(
            "open fetch streams",
            limits.fetch_streams.to_string(),
            "limits.fetch_streams",
            "`RESOURCE_EXHAUSTED` with a retry delay",
        ),
        row(
            "size of a record batch, regardless of topic config",
            size(BATCH_BYTES_MAX),
            "`MESSAGE_TOO_LARGE`",
        ),
        row("records per batch", RECORDS_MAX.to_string(), "`INVALID_RECORD`"),
        row(
            "record headers per batch",
            HEADERS_MAX.to_string(),
            "`INVALID_RECORD`; in a compressed batch this is detected only when the records are read",
        ),
        row("size of a gRPC request or response", size(MESSAGE_BYTES_MAX), "status `OUT_OF_RANGE`"),
        row(
            "size of a message between brokers",
            size(RAFT_MESSAGE_BYTES_MAX),
            "status `OUT_OF_RANGE`",
        ),
        row(
            "concurrent calls per client connection",
            STREAMS_PER_CONNECTION_MAX.to_string(),
            "HTTP/2 makes the client wait",
        ),
        row(
            "concurrent calls per connection between brokers",
            INTERNAL_STREAMS_PER_CONNECTION_MAX.to_string(),
            "HTTP/2 makes the broker wait",
        ),
        row(
            "connections on the internal listener",
            INTERNAL_CONNECTIONS_MAX.to_string(),
            "new connections wait in the listen backlog",
        ),
        row(
            "HTTP/2 window of a stream",
            size(STREAM_WINDOW_BYTES as usize),
            "the client must wait for a window update, and is disconnected if it sends more",
        ),
        row(
            "HTTP/2 window of a connection",
            size(CONNECTION_WINDOW_BYTES as usize),
            "the client must wait for a window update, and is disconnected if it sends more",
        ),
        row("HTTP/2 frame", size(FRAME_BYTES_MAX as usize), "the connection is closed"),
        row("size of request headers", size(HEADERS_BYTES_MAX as usize), "the call is rejected"),
        row(
            "time for the TLS handshake, and again to start the HTTP/2 handshake",
            time(HANDSHAKE_TIMEOUT),
            "the connection is closed",
        ),
        row("list elements in a gRPC request", GRPC_ELEMENTS_MAX.to_string(), "`INVALID_REQUEST`"),
        row("time to receive a complete message", time(MESSAGE_TIMEOUT), "`REQUEST_TIMED_OUT`"),
        row("idle time of a connection", time(KEEPALIVE_INTERVAL), "a keepalive ping is sent"),
        row("time to answer a keepalive ping", time(KEEPALIVE_TIMEOUT), "the connection is closed"),
        row(
            "unacknowledged batches per produce stream",
            PRODUCE_STREAM_BATCHES_MAX.to_string(),
            "the broker stops reading the stream",
        ),
        row("default produce timeout", time(PRODUCE_TIMEOUT_DEFAULT), "`REQUEST_TIMED_OUT`"),
        row(
            "timeout of a produce request or a topic change",
            time(TIMEOUT_MAX),
            "`INVALID_REQUEST`",
        ),
        row(
            "default timeout of a topic change",
            time(ADMIN_TIMEOUT_DEFAULT),
            "`REQUEST_TIMED_OUT`",
        ),
        row("timeout of a leadership transfer", time(TRANSFER_TIMEOUT_MAX), "`INVALID_REQUEST`"),
        row(
            "default size of a fetch response",
            size(FETCH_RESPONSE_BYTES_DEFAULT),
            "split into several responses",
        ),
        row("size of a fetch response", size(FETCH_RESPONSE_BYTES_MAX), "`INVALID_REQUEST`"),
        row(
            "`min_bytes` of a fetch stream: the data to wait for before responding",
            size(FETCH_MIN_BYTES_MAX),
            "`INVALID_REQUEST`",
        ),
        row(
            "flow-control credit that a client can grant to a fetch stream",
            size(FETCH_CREDIT_BYTES_MAX as usize),
            "further credit is ignored",
        ),
        row(
            "default time that a fetch stream waits for new records",
            time(FETCH_WAIT_DEFAULT),
            "an empty response",
        ),
        row(
            "time that a fetch stream may ask to wait for new records",
            format!("{} to {}", time(FETCH_WAIT_MIN), time(FETCH_WAIT_MAX)),
            "`INVALID_REQUEST`",
        ),
        row(
            "time for a leader to confirm its leadership with a quorum before serving a read",
            time(LINEARIZE_TIMEOUT),
            "`NOT_LEADER_OR_FOLLOWER`",
        ),
        row("items per `ListOffsets`", LIST_OFFSETS_ITEMS_MAX.to_string(), "`INVALID_REQUEST`"),
        row("records per `ProduceRecords`", PRODUCE_RECORDS_MAX.to_string(), "`INVALID_REQUEST`"),
        row(
            "default records per `FetchRecords`",
            FETCH_RECORDS_DEFAULT.to_string(),
            "the client fetches the rest in later calls",
        ),
        row("records per `FetchRecords`", FETCH_RECORDS_MAX.to_string(), "`INVALID_REQUEST`"),
        row(
            "size of a `FetchRecords` response, unless its only record is larger",
            size(FETCH_RECORDS_BYTES_MAX),
            "the client fetches the rest in later calls",
        ),
        row(
            "decompressed size of a produced batch",
            size(DECOMPRESSED_BYTES_MAX),
            "`MESSAGE_TOO_LARGE`",
        ),
        row(
            "decompressed size of a batch for a compacted topic",
            size(COMPACTED_DECOMPRESSED_BYTES_MAX),
            "`MESSAGE_TOO_LARGE`",
        ),
        row(
            "decompressed size of one batch that may be validated in parallel with others",
            size(SMALL_BATCH_BYTES_MAX),
            "larger batches are validated one at a time",
        ),
        keyed(
            "number of small compressed batches validated in parallel (half of the read threads, at least 2)",
            validations_max(&Config::default()).to_string(),
            "storage.read_threads",
            "the others wait for their turn",
        ),
        row(
            "batches of one produce stream that wait for validation",
            STREAM_VALIDATIONS_MAX.to_string(),
            "the broker stops reading the stream",
        ),
        row(
            "decompressed size of a batch during compaction",
            size(COMPACT_DECOMPRESS_BYTES_MAX),
            "the batch is not compacted",
        ),
        row(
            "decompressed size of a batch for `FetchRecords`",
            size(DECOMPRESSED_BYTES_MAX),
            "`MESSAGE_TOO_LARGE`; the batch can still be read with `Fetch`",
        ),
        row(
            "concurrent decompressions for `FetchRecords` calls and large produced batches",
            DECOMPRESSIONS_MAX.to_string(),
            "the others wait for their turn",
        ),
        row(
            "concurrent `ProduceRecords` and `FetchRecords` calls",
            RECORDS_CALLS_MAX.to_string(),
            "`RESOURCE_EXHAUSTED` with a retry delay",
        ),
        row("topics per `DescribeTopics`", DESCRIBE_TOPICS_MAX.to_string(), "`INVALID_REQUEST`"),
        row("default page size of `ListTopics`", LIST_TOPICS_DEFAULT.to_string(), "more pages"),
        row("page size of `ListTopics`", LIST_TOPICS_MAX.to_string(), "`INVALID_REQUEST`"),
        row(
            "topics per request that changes topics",
            ADMIN_TOPICS_MAX.to_string(),
            "`INVALID_REQUEST`",
        ),
        row(
            "partitions per `TransferLeader` or `DescribePartitionRaft`",
            ADMIN_PARTITIONS_MAX.to_string(),
            "`INVALID_REQUEST`",
        ),
        row(
            "partitions named in a `CanStop` response, or in each list of a `ClusterHealth` response",
            HEALTH_PARTITIONS_MAX.to_string(),
            "the rest are only counted",
        ),
        row("length of a log filter", size(LOG_FILTER_BYTES_MAX), "`INVALID_REQUEST`"),
        row(
            "length of a topic pattern",
            size(TOPIC_PATTERN_BYTES_MAX),
            "`INVALID_REGULAR_EXPRESSION`",
        ),
        row(
            "subscribed topics per group member",
            SUBSCRIBED_TOPICS_MAX.to_string(),
            "`INVALID_REQUEST`",
        ),
        row(
            "offsets per consumer group request",
            GROUP_OFFSETS_MAX.to_string(),
            "`INVALID_REQUEST`",
        ),
        row(
            "partitions and groups per transaction",
            PARTICIPANTS_MAX.to_string(),
            "`INVALID_REQUEST`",
        ),
        row(
            "open transactions per partition",
            OPEN_TRANSACTIONS_MAX.to_string(),
            "`RESOURCE_EXHAUSTED`",
        ),
        row(
            "transactional ids per coordinator",
            IDS_MAX.to_string(),
            "the id that has been idle for longest expires",
        ),
        row(
            "time that a consumer's heartbeat may wait for an assignment change",
            time(HEARTBEAT_WAIT_MAX),
            "`INVALID_REQUEST`",
        ),
        row(
            "time that a call waits for a group coordinator to elect a leader",
            time(COORDINATOR_TIMEOUT),
            "`COORDINATOR_NOT_AVAILABLE`",
        ),
        row(
            "concurrent `GroupService` calls",
            GROUP_CALLS_MAX.to_string(),
            "`RESOURCE_EXHAUSTED` with a retry delay",
        ),
        row(
            "records that a client may allow a subscription to send ahead (flow-control credit)",
            SUBSCRIBE_CREDIT_MAX.to_string(),
            "further credit is ignored",
        ),
        row(
            "concurrent subscriptions",
            SUBSCRIPTIONS_MAX.to_string(),
            "`RESOURCE_EXHAUSTED` with a retry delay",
        ),
        row(
            "time to send the first message of a subscription",
            time(SUBSCRIBE_OPEN_TIMEOUT),
            "`REQUEST_TIMED_OUT`",
        ),
        row(
            "bytes read for subscriptions but not sent yet",
            size(SUBSCRIBE_BYTES_MAX),
            "smaller responses",
        ),
        row(
            "partition reads that one subscription has buffered but not sent",
            SUBSCRIPTION_CHUNKS_MAX.to_string(),
            "reading pauses",
        ),
        row(
            "size of a subscription response",
            size(SUBSCRIBE_CHUNK_BYTES_MAX),
            "split into several responses; one record is sent even if it is larger",
        ),
        row(
            "concurrent `AdminService` calls",
            ADMIN_CALLS_MAX.to_string(),
            "`RESOURCE_EXHAUSTED` with a retry delay",
        ),
        row(
            "concurrent `ScrubPartition` calls",
            SCRUB_CALLS_MAX.to_string(),
            "`RESOURCE_EXHAUSTED` with a retry delay",
        ),
        row(
            "connections on the HTTP listener",
            HTTP_CONNECTIONS_MAX.to_string(),
            "new connections wait in the listen backlog",
        ),
        row(
            "replicas with per-partition metrics",
            METRICS_REPLICAS_MAX.to_string(),
            "`tidelog_replicas_unshown` counts the rest",
        ),
        row(
            "consumer groups with per-group metrics, per broker",
            METRICS_GROUPS_MAX.to_string(),
            "`tidelog_consumer_groups` still counts all groups",
        ),
        row("concurrent metrics scrapes", METRICS_PAGES_MAX.to_string(), "others wait"),
        row(
            "(consumer group, partition) pairs whose lag one broker measures",
            LAG_PARTITIONS_MAX.to_string(),
            "`tidelog_group_partitions_unknown` counts the rest",
        ),
        row(
            "lifetime of an HTTP connection",
            time(HTTP_CONNECTION_TIMEOUT),
            "the connection is closed",
        ),
        row(
            "time to send HTTP request headers",
            time(HTTP_HEAD_TIMEOUT),
            "the connection is closed",
        ),
        row("queues in a cluster", QUEUES_MAX.to_string(), "`INVALID_REQUEST`"),
        row("queues on one topic", QUEUES_PER_TOPIC_MAX.to_string(), "`INVALID_REQUEST`"),
        row("AMQP exchanges in a cluster", EXCHANGES_MAX.to_string(), "the channel is closed"),
        row("AMQP bindings in a cluster", BINDINGS_MAX.to_string(), "the channel is closed"),
        row("size of an AMQP message body", size(AMQP_BODY_BYTES_MAX), "the channel is closed"),
        row(
            "unfinished messages of one AMQP connection",
            "half of `limits.receive_bytes`".to_owned(),
            "the connection is closed",
        ),
        row(
            "size of an SQS request that sends no message",
            size(SQS_CONTROL_BYTES_MAX),
            "status 413",
        ),
        row("JSON values in an SQS request", SQS_VALUES_MAX.to_string(), "`InvalidParameterValue`"),
        row(
            "size of a record that a queue delivers, uncompressed",
            size(tidelog_types::queue::RECORD_BYTES_MAX),
            "`MESSAGE_TOO_LARGE` on a protected topic, otherwise it is set aside",
        ),
        row(
            "leased, delayed and held-back records of one queue in a partition",
            ENTRIES_PER_QUEUE_MAX.to_string(),
            "later records wait",
        ),
        row(
            "the same for all queues of a partition",
            ENTRIES_PER_PARTITION_MAX.to_string(),
            "later records wait",
        ),
        row(
            "delayed records of one queue in a partition",
            DELAYED_RECORDS_MAX.to_string(),
            "`QUEUE_FULL`",
        ),
        row(
            "size of a record's id for deduplication",
            size(RECORD_ID_BYTES_MAX),
            "`INVALID_REQUEST`",
        ),
        row(
            "AMQP consumers and `Work` streams",
            QUEUE_CONSUMERS_MAX.to_string(),
            "`RESOURCE_EXHAUSTED`",
        ),
        row("concurrent `KeyService` calls", KEY_CALLS_MAX.to_string(), "`RESOURCE_EXHAUSTED`"),
        row(
            "those of them that wait for a consumer group",
            GROUP_WAITS_MAX.to_string(),
            "`RESOURCE_EXHAUSTED`",
        ),
        row(
            "size of a page of `History` or `Scan`",
            size(KEY_PAGE_BYTES_MAX),
            "the rest comes with the next page",
        ),
        row("partitions of one `Watch`", WATCH_PARTITIONS_MAX.to_string(), "`INVALID_REQUEST`"),
        row("concurrent `TraceEvent` calls", TRACE_CALLS_MAX.to_string(), "`RESOURCE_EXHAUSTED`"),
        row(
            "events in a causal tree",
            TRACE_EVENTS_MAX.to_string(),
            "the tree is reported as incomplete",
        ),
        row("size of a schema", size(SCHEMA_BYTES_MAX), "`INVALID_SCHEMA`"),
        row(
            "nesting of a schema (half of it for Protobuf)",
            DEPTH_MAX.to_string(),
            "`INVALID_SCHEMA`",
        ),
        row(
            "schemas that one schema refers to, directly or not",
            SCHEMA_DEPENDENCIES_MAX.to_string(),
            "`INVALID_SCHEMA`",
        ),
        row("total size of those schemas", size(SCHEMA_DEPENDENCY_BYTES_MAX), "`INVALID_SCHEMA`"),
        row("size of all schemas in a cluster", size(SCHEMAS_BYTES_MAX), "`INVALID_SCHEMA`"),
        row("subjects in a cluster", SUBJECTS_MAX.to_string(), "`INVALID_SCHEMA`"),
        row("versions of a subject", VERSIONS_MAX.to_string(), "`INVALID_SCHEMA`"),
        row(
            "concurrent calls that register or check a schema",
            SCHEMA_CALLS_MAX.to_string(),
            "`RESOURCE_EXHAUSTED`",
        ),
        row(
            "size of a Kafka request, unless `limits.receive_bytes` is lower",
            size(KAFKA_REQUEST_BYTES_MAX),
            "the connection is closed",
        ),
        row(
            "produce requests waiting for a response on one Kafka connection",
            KAFKA_PIPELINE_MAX.to_string(),
            "the broker stops reading the connection",
        ),
        row(
            "size of a Kafka fetch response, apart from its first batch",
            size(KAFKA_FETCH_BYTES_MAX),
            "the rest comes with the next fetch",
        ),
        row(
            "idle time of a Kafka connection",
            time(KAFKA_IDLE_TIMEOUT),
            "the connection is closed",
        ),
        row(
            "Kafka request before authentication",
            size(UNAUTHENTICATED_BYTES_MAX),
            "the connection is closed",
        ),
        row(
            "time for a Kafka client to authenticate",
            time(AUTHENTICATION_TIMEOUT),
            "the connection is closed",
        ),
        row(
            "time between wrong passwords from one address",
            time(LOGIN_FAILURE_DELAY),
            "the next login waits",
        ),
        row(
            "time between wrong passwords from all addresses, except with SCRAM",
            time(LOGIN_HASH_INTERVAL),
            "the next login waits",
        ),
        row(
            "wait of a password login for earlier ones",
            time(LOGIN_WAIT_MAX),
            "`RESOURCE_EXHAUSTED`; a Kafka connection is closed",
        ),
        row(
            "gRPC health checks and reflection calls at once, with `enforce`",
            OPEN_CALLS_MAX.to_string(),
            "`RESOURCE_EXHAUSTED`",
        ),
        row(
            "waiting password logins",
            LOGINS_MAX.to_string(),
            "`RESOURCE_EXHAUSTED`; a Kafka connection is closed",
        ),
        row(
            "waiting password logins per address",
            LOGINS_PER_SOURCE_MAX.to_string(),
            "`RESOURCE_EXHAUSTED`; a Kafka connection is closed",
        ),
        row("users", USERS_MAX.to_string(), "`INVALID_REQUEST`"),
        row("API tokens", TOKENS_MAX.to_string(), "`INVALID_REQUEST`"),
        row("ACLs", ACLS_MAX.to_string(), "`INVALID_REQUEST`"),
        row("quotas", QUOTAS_MAX.to_string(), "`INVALID_REQUEST`"),
        row(
            "ACLs, quotas or passwords changed in one call",
            SECURITY_CHANGES_MAX.to_string(),
            "`INVALID_REQUEST`",
        ),
        row(
            "filters in one call that deletes ACLs",
            ACL_FILTERS_MAX.to_string(),
            "`INVALID_REQUEST`",
        ),
        row(
            "audit events waiting to be written",
            size(AUDIT_QUEUE_BYTES_MAX),
            "events go to the broker's log",
        ),
        row("retry delay suggested to rejected clients", time(RETRY_AFTER), ""),
    ]
}
