//! Reads and writes the record headers that queues use.

use std::str::FromStr;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tidelog_proto::v1::{Record, RecordHeader};
use tidelog_types::queue;

/// The header with the exchange that a record was published to.
pub const EXCHANGE: &str = "amqp.exchange";

/// The header with a record's routing key.
pub const ROUTING_KEY: &str = "amqp.routing_key";

/// The header with a record's [`Death`]s, as a JSON array that starts with the latest.
pub(super) const HISTORY: &str = "dlq.history";

/// How often one queue has dead-lettered a record for one reason, like an entry of RabbitMQ's
/// `x-death`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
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

/// The value of the last header called `name`.
#[must_use]
pub fn header<'a>(record: &'a Record, name: &str) -> Option<&'a Bytes> {
    record.headers.iter().rfind(|header| header.name == name)?.value.as_ref()
}

/// Like [`header`], if the value is text.
#[must_use]
pub fn text_header<'a>(record: &'a Record, name: &str) -> Option<&'a str> {
    std::str::from_utf8(header(record, name)?).ok()
}

pub(crate) fn number_header<T: FromStr>(record: &Record, name: &str) -> Option<T> {
    text_header(record, name)?.parse().ok()
}

/// Replaces all headers called `name` with one.
pub fn set_header(record: &mut Record, name: &str, value: impl Into<Bytes>) {
    record.headers.retain(|header| header.name != name);
    record.headers.push(RecordHeader { name: name.to_owned(), value: Some(value.into()) });
}

/// Turns a dead letter back into a new record.
pub(crate) fn without_dead_letter_headers(mut record: Record) -> Record {
    record.headers.retain(|header| !header.name.starts_with("dlq.") && header.name != queue::ID);
    Record { time_ms: None, ..record }
}
