//! Reads and writes the record headers that queues use.

use serde::{Deserialize, Serialize};
use tidelog_core::partition::headers::{ROUTING_KEY, header};
use tidelog_proto::v1::{Record, RecordHeader};
use tidelog_types::queue::{self, MADE_UP_ID_PREFIX};

/// The header with the exchange that a record was published to.
pub const EXCHANGE: &str = "amqp.exchange";

/// The header with a further routing key. A record may have several.
pub const CC: &str = "amqp.cc";

/// Marks a record whose routing keys are only headers that its sender wrote. They never route it. A
/// sender gains nothing by setting this header, so it needs no protection.
pub(crate) const UNVERIFIED: &str = "amqp.unverified";

/// The header with a record's [`Death`]s, as a JSON array that starts with the latest.
pub(crate) const HISTORY: &str = "dlq.history";

/// How often one queue has dead-lettered a record for one reason, like an entry of RabbitMQ's
/// `x-death`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Death {
    /// The queue's name.
    pub queue: String,
    /// `rejected`, `delivery_limit`, `expired` or `maxlen`.
    pub reason: String,
    /// The number of times.
    pub count: u64,
    /// When it first happened.
    pub time_ms: i64,
    /// The exchange that the record had been published to.
    pub exchange: String,
    /// The routing key that it had.
    pub routing_key: String,
    /// The TTL of its own that it had.
    pub ttl_ms: Option<u64>,
}

/// The times that a record was dead-lettered, latest first.
#[must_use]
pub fn deaths(record: &Record) -> Vec<Death> {
    header(record, HISTORY).and_then(|json| serde_json::from_slice(json).ok()).unwrap_or_default()
}

/// Whether a record has a header that could route it.
pub(crate) fn has_routing_keys(record: &Record) -> bool {
    record.headers.iter().any(|header| header.name == ROUTING_KEY || header.name == CC)
}

/// The id for a record that has none, made from a random text.
pub(crate) fn made_up_id(random: &str) -> String {
    format!("{MADE_UP_ID_PREFIX}{random}")
}

/// Whether a broker has made up `id`, for its own retries or for a dead letter. A consumer that
/// copies such an id onto a new record does not mean to repeat the old one.
#[must_use]
pub fn is_made_up(id: &[u8]) -> bool {
    let is_position = |rest: &[u8]| {
        rest.split(|byte| *byte == b'/').count() == 4
            && rest.iter().all(|byte| byte.is_ascii_digit() || *byte == b'/')
    };
    id.starts_with(MADE_UP_ID_PREFIX.as_bytes())
        || id.strip_prefix(b"dead/").is_some_and(is_position)
}

/// A hash of the parts of a record that its dead letter has too.
pub(crate) fn digest(record: &Record) -> u64 {
    const CHANGED: [&str; 9] = [
        UNVERIFIED,
        CC,
        EXCHANGE,
        ROUTING_KEY,
        queue::DELAY,
        queue::DELIVER_AT,
        queue::ID,
        queue::TTL,
        queue::VERIFIED_USER,
    ];
    let kept = |header: &&RecordHeader| {
        !header.name.starts_with("dlq.") && !CHANGED.contains(&header.name.as_str())
    };
    let headers = record.headers.iter().filter(kept);
    let fields = [record.key.as_deref(), record.value.as_deref()]
        .into_iter()
        .chain(headers.flat_map(|header| [Some(header.name.as_bytes()), header.value.as_deref()]));
    let mut hash = ring::digest::Context::new(&ring::digest::SHA256);
    for field in fields {
        hash.update(&field.map_or(u64::MAX, |bytes| bytes.len() as u64).to_be_bytes());
        hash.update(field.unwrap_or_default());
    }
    u64::from_be_bytes(*hash.finish().as_ref().first_chunk().expect("a hash has 32 bytes"))
}

/// Turns a dead letter back into a new record.
pub(crate) fn without_dead_letter_headers(mut record: Record) -> Record {
    let is_spent =
        |name: &str| name.starts_with("dlq.") || [queue::ID, queue::DELAY].contains(&name);
    record.headers.retain(|header| !is_spent(&header.name));
    Record { time_ms: None, ..record }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_brokers_own_ids_count_as_made_up() {
        assert!(
            is_made_up(made_up_id("1f").as_bytes()) && is_made_up(b"dead/7/0/12/1700000000000")
        );
        assert!(!is_made_up(b"dead/parrot") && !is_made_up(b"dead/7/0") && !is_made_up(b"order-1"));
    }
}
