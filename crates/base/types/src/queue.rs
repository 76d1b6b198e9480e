//! The record headers that queues read and write, and the limits that clients need to know.
//!
//! Numbers in header values are decimal text, so that any Kafka or gRPC producer can set them.

use std::time::Duration;

use crate::batch::BATCH_BYTES_MAX;

/// Delays a record by this many milliseconds from its append. It overrides [`DELIVER_AT`].
pub const DELAY: &str = "tidelog-delay-ms";

/// Delays a record until this time, in milliseconds since the Unix epoch.
pub const DELIVER_AT: &str = "tidelog-deliver-at";

/// Expires a record this many milliseconds after it is due.
pub const TTL: &str = "tidelog-ttl-ms";

/// A record's priority, from 0 to 255. A queue with priorities delivers the highest first.
pub const PRIORITY: &str = "tidelog-priority";

/// The id by which a queue with a deduplication window recognizes a repeated record.
pub const ID: &str = "tidelog-id";

/// The start of an [`ID`] that a broker or a client has made up for its own retries. A queue ignores
/// such an id on a new record, because a consumer has only copied it there.
pub const MADE_UP_ID_PREFIX: &str = "tidelog/";

/// The user who sent the record. A queue delivers this header only if the broker has verified it.
pub const VERIFIED_USER: &str = "tidelog-verified-user";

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

/// The topic config that makes retention spare the unfinished records of the topic's queues.
pub const PROTECTION_CONFIG: &str = "queue.protection";

/// The longest delay of a record.
pub const DELAY_MAX: Duration = Duration::from_secs(30 * 24 * 60 * 60);

/// The longest lease.
pub const LEASE_MAX: Duration = Duration::from_secs(12 * 60 * 60);

/// The most records that one call receives or settles.
pub const RECORDS_PER_CALL_MAX: usize = 1_000;

/// A worker's error text is truncated to this many bytes.
pub const ERROR_BYTES_MAX: usize = 1_000;

/// The bytes that a record can gain when it becomes a dead letter.
pub const DEAD_LETTER_HEADER_BYTES: usize = 16 << 10;

/// The largest record that a queue delivers, uncompressed. With its dead-letter headers and its
/// framing, it fits into one batch and into one gRPC response.
pub const RECORD_BYTES_MAX: usize = BATCH_BYTES_MAX - 4 * DEAD_LETTER_HEADER_BYTES;

/// Why a queue gave up a record without an ack or a dead letter.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub enum DropReason {
    /// A worker rejected it, and the queue discards its dead letters.
    Rejected,
    /// It failed too often, and the queue discards its dead letters.
    DeliveryLimit,
    /// Its TTL passed, and the queue discards such records.
    Expired,
    /// The queue was too long, and discards its dead letters.
    MaxLength,
    /// The dead-letter exchange routed it to no queue, or only in a cycle.
    Unroutable,
    /// A purge finished it.
    Purged,
    /// A seek moved past it.
    Skipped,
    /// Retention or a trim deleted it.
    Deleted,
    /// Compaction deleted it.
    Compacted,
    /// The queue was full, and refused it.
    Refused,
    /// Its id was known, so it was not written.
    Duplicate,
}

impl DropReason {
    /// All reasons. Stored data refers to a reason by its position here.
    pub const ALL: &'static [Self] = &[
        Self::Rejected,
        Self::DeliveryLimit,
        Self::Expired,
        Self::MaxLength,
        Self::Unroutable,
        Self::Purged,
        Self::Skipped,
        Self::Deleted,
        Self::Compacted,
        Self::Refused,
        Self::Duplicate,
    ];

    /// The name in metrics and in `tidelog queue describe`.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Rejected => "rejected",
            Self::DeliveryLimit => "delivery_limit",
            Self::Expired => "expired",
            Self::MaxLength => "maxlen",
            Self::Unroutable => "unroutable",
            Self::Purged => "purged",
            Self::Skipped => "skipped",
            Self::Deleted => "deleted",
            Self::Compacted => "compacted",
            Self::Refused => "refused",
            Self::Duplicate => "duplicate",
        }
    }

    /// Looks up a reason by its name.
    #[must_use]
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.iter().copied().find(|reason| reason.name() == name)
    }

    /// Whether the count is an upper bound. The queue had not read these records, so it counts
    /// their offsets, which can include transaction markers and aborted records.
    #[must_use]
    pub const fn is_estimated(self) -> bool {
        matches!(self, Self::Purged | Self::Skipped | Self::Deleted | Self::Compacted)
    }
}

/// The name of the queue with which `topic copy` marks the end of the records that it has written to `topic`.
#[must_use]
pub fn placeholder_name(topic: impl std::fmt::Display) -> String {
    format!("copy-{topic}.placeholder")
}

/// Whether `name` is a [`placeholder_name`].
#[must_use]
pub fn is_placeholder_name(name: &str) -> bool {
    let id = name.strip_prefix("copy-").and_then(|rest| rest.strip_suffix(".placeholder"));
    id.is_some_and(|id| id.parse::<crate::TopicId>().is_ok())
}
