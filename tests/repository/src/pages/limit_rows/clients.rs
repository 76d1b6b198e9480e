//! The limits of Kafka's protocol and of access control.

use tidelog_core::limits::*;
use tidelog_metadata::{ACLS_MAX, QUOTAS_MAX, TOKENS_MAX, USERS_MAX};

use super::{Row, row, size, time};

pub(super) fn rows() -> Vec<Row> {
    vec![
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
            "partitions in one Kafka fetch session",
            FETCH_SESSION_PARTITIONS_MAX.to_string(),
            "the client fetches without a session",
        ),
        row(
            "partitions in all Kafka fetch sessions",
            format!(
                "one per {} of `limits.fetch_bytes`, and then of `limits.client_bytes`; with ACLs, half of those per user",
                size(FETCH_SESSION_PARTITION_BYTES)
            ),
            "the client fetches without a session",
        )
        .reported(Limit::FetchSessions),
        row(
            "invalid records named per batch in a Kafka produce response",
            RECORD_ERRORS_MAX.to_string(),
            "the rest are not named",
        ),
        row(
            "errors of invalid records waiting to be sent on one Kafka connection",
            size(RECORD_ERRORS_BYTES_MAX),
            "only the first of each batch is named",
        ),
        row(
            "partitions per `DescribeTopicPartitions` response",
            KAFKA_DESCRIBED_PARTITIONS_MAX.to_string(),
            "more pages",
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
        )
        .reported(Limit::Logins),
        row(
            "gRPC health checks and reflection calls at once, with `enforce`",
            OPEN_CALLS_MAX.to_string(),
            "`RESOURCE_EXHAUSTED`",
        )
        .reported(Limit::OpenCalls),
        row(
            "waiting password logins",
            LOGINS_MAX.to_string(),
            "`RESOURCE_EXHAUSTED`; a Kafka connection is closed",
        )
        .reported(Limit::Logins),
        row(
            "waiting password logins per address",
            LOGINS_PER_SOURCE_MAX.to_string(),
            "`RESOURCE_EXHAUSTED`; a Kafka connection is closed",
        )
        .reported(Limit::Logins),
        row("users", USERS_MAX.to_string(), "`INVALID_REQUEST`").reported(Limit::Metadata),
        row("API tokens", TOKENS_MAX.to_string(), "`INVALID_REQUEST`").reported(Limit::Metadata),
        row("ACLs", ACLS_MAX.to_string(), "`INVALID_REQUEST`").reported(Limit::Metadata),
        row("quotas", QUOTAS_MAX.to_string(), "`INVALID_REQUEST`").reported(Limit::Metadata),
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
        )
        .reported(Limit::AuditQueue),
        row("retry delay suggested to rejected clients", time(RETRY_AFTER), ""),
    ]
}
