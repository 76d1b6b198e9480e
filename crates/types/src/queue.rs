//! The record headers that queues read and write, and the limits that clients need to know.
//!
//! Numbers in header values are decimal text, so that any Kafka or gRPC producer can set them.

use std::time::Duration;

/// Delays a record until this time, in milliseconds since the Unix epoch.
pub const DELIVER_AT: &str = "tidelog-deliver-at";

/// Expires a record this many milliseconds after it is due.
pub const TTL: &str = "tidelog-ttl-ms";

/// The id by which a queue with a deduplication window recognizes a repeated record.
pub const ID: &str = "tidelog-id";

/// The topic that a dead letter came from.
pub const DEAD_LETTER_TOPIC: &str = "dlq.original.topic";
/// The partition that a dead letter came from.
pub const DEAD_LETTER_PARTITION: &str = "dlq.original.partition";
/// The offset that a dead letter had.
pub const DEAD_LETTER_OFFSET: &str = "dlq.original.offset";
/// The name of the queue that a dead letter came from.
pub const DEAD_LETTER_QUEUE: &str = "dlq.original.queue";
/// The id of that queue, which tells it from a later queue of the same name.
pub const DEAD_LETTER_QUEUE_ID: &str = "dlq.original.queue.id";
/// Why a record was dead-lettered: `rejected`, `delivery_limit`, `expired` or `maxlen`.
pub const DEAD_LETTER_REASON: &str = "dlq.reason";
/// The error that the last worker reported.
pub const DEAD_LETTER_ERROR: &str = "dlq.error";
/// The number of failed attempts.
pub const DEAD_LETTER_ATTEMPTS: &str = "dlq.attempts";

/// The longest delay of a record.
pub const DELAY_MAX: Duration = Duration::from_secs(30 * 24 * 60 * 60);

/// The longest lease.
pub const LEASE_MAX: Duration = Duration::from_secs(12 * 60 * 60);

/// The most records that one call receives or settles.
pub const RECORDS_PER_CALL_MAX: usize = 1_000;

/// A worker's error text is truncated to this many bytes.
pub const ERROR_BYTES_MAX: usize = 1_000;
