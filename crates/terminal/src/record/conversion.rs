//! Converts between the client's records and those that the commands read and print.

use crate::record::{Consumed, Content, Input};
use crate::{Failure, with_sources};
use tidelog_client::{ProduceError, ProduceFailure, ReadRecord, Record};
use tidelog_types::TopicName;

/// Converts a record from the client library into the type that the CLI prints and exports.
pub fn consumed(record: ReadRecord) -> Consumed {
    let headers = record.headers.into_iter();
    Consumed {
        topic: record.topic,
        partition: record.partition,
        offset: record.offset,
        timestamp: record.timestamp,
        content: Content {
            key: record.key,
            value: record.value,
            headers: headers.map(|header| (header.name.to_string(), header.value)).collect(),
        },
    }
}

/// Converts parsed input to a client record.
pub fn to_record(topic: &TopicName, input: Input) -> Record {
    let mut record = Record::to(topic);
    let content = input.content;
    if let Some(key) = content.key {
        record = record.key(key);
    }
    if let Some(value) = content.value {
        record = record.value(value);
    }
    for (name, value) in content.headers {
        record = match value {
            Some(value) => record.header(name, value),
            None => record.null_header(name),
        };
    }
    if let Some(partition) = input.partition {
        record = record.partition(partition);
    }
    match input.timestamp {
        Some(timestamp) => record.timestamp(timestamp),
        None => record,
    }
}

/// Builds the error for the record on `line`.
pub fn failure(line: u64, error: &ProduceError) -> Failure {
    if let ProduceFailure::Client(error) = error.failure() {
        return Failure::from(error.clone()).at(|message| at(line, message));
    }
    let failure = Failure::new(at(line, &with_sources(error))).code(error.code());
    match error.failure() {
        ProduceFailure::TooLarge { .. } => {
            failure.next_step("split the record, or store the data elsewhere and send a reference")
        }
        ProduceFailure::TimedOut { .. } | ProduceFailure::Closed => {
            failure.next_step("check `tidelog cluster health`, then try again")
        }
        _ => failure,
    }
}

/// Prefixes the message with its line number. Line 0 means that the record is not from stdin.
pub fn at(line: u64, message: &str) -> String {
    if line == 0 { message.to_owned() } else { format!("line {line}: {message}") }
}
