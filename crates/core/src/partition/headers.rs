//! Reads and changes the headers of a decoded record.

use std::str::FromStr;

use bytes::Bytes;
use tidelog_proto::v1::{Record, RecordHeader};

/// The header with a record's routing key.
pub const ROUTING_KEY: &str = "amqp.routing_key";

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

/// A header's value as a number, or `None` if it is missing or malformed.
pub fn number_header<T: FromStr>(record: &Record, name: &str) -> Option<T> {
    text_header(record, name)?.parse().ok()
}

/// Replaces all headers called `name` with one.
pub fn set_header(record: &mut Record, name: &str, value: impl Into<Bytes>) {
    record.headers.retain(|header| header.name != name);
    record.headers.push(RecordHeader { name: name.to_owned(), value: Some(value.into()) });
}

/// Removes every header of this name.
pub fn remove_header(record: &mut Record, name: &str) {
    record.headers.retain(|header| header.name != name);
}
