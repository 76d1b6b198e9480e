//! The limits of producing and fetching.

use tidelog_core::config::Config;
use tidelog_core::limits::*;
use tidelog_raft::COMPACT_DECOMPRESS_BYTES_MAX;

use super::{Row, keyed, row, size, time};

pub(super) fn rows() -> Vec<Row> {
    vec![
        keyed(
            "produce rate of a partition",
            "none".to_owned(),
            "limits.partition_rate_max",
            "delayed acks, then `RESOURCE_EXHAUSTED`",
        )
        .reported(Limit::PartitionRate),
        row(
            "size of a partition, if its topic has `partition.max.bytes`",
            "none".to_owned(),
            "`STORAGE_FULL`",
        )
        .reported(Limit::PartitionSize),
        row(
            "entries that wait for a slow disk",
            size(tidelog_log::cache::UNSTORED_BYTES_MAX as usize),
            "`RESOURCE_EXHAUSTED` with a retry delay",
        )
        .reported(Limit::WriteQueue),
        keyed(
            "producers that wrote to a partition in the last 10 minutes",
            tidelog_core::config::Config::default().limits.producers_per_partition.to_string(),
            "limits.producers_per_partition",
            "`RESOURCE_EXHAUSTED` for a new producer",
        )
        .reported(Limit::Producers),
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
            "decompressed size of one batch that may be decompressed in parallel with others",
            size(SMALL_BATCH_BYTES_MAX),
            "larger batches are decompressed one at a time",
        ),
        keyed(
            "number of such batches decompressed in parallel: one per core, up to 16 plus half of the read threads",
            (decompression_budget(&Config::default()) / SMALL_BATCH_BYTES_MAX).to_string(),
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
            "concurrent decompressions of larger batches, and for mirrors and the record index",
            DECOMPRESSIONS_MAX.to_string(),
            "the others wait for their turn",
        ),
        row(
            "concurrent `ProduceRecords` and `FetchRecords` calls",
            RECORDS_CALLS_MAX.to_string(),
            "`RESOURCE_EXHAUSTED` with a retry delay",
        )
        .reported(Limit::RecordsCalls),
    ]
}
