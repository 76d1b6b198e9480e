//! Sends records to a queue.

use std::time::Duration;

use bytes::Bytes;
use tidelog_proto::v1;
use tidelog_types::queue::{DELAY, DELIVER_AT, ID, PRIORITY, RECORDS_PER_CALL_MAX, TTL};
use tidelog_types::{Offset, PartitionId, Timestamp};

use super::{Queue, call, millis, offset};
use crate::cluster::ANY_BROKER;
use crate::{BrokerError, Error};

/// The size at which [`Queue::send_all`] starts another request.
const REQUEST_BYTES: usize = 1024 * 1024;

/// A record for a queue.
#[derive(Clone, Debug)]
#[must_use]
pub struct Message {
    record: v1::Record,
}

/// The position of a sent record. For a repeated id, it is that of the first record with the id.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Sent {
    /// The partition number.
    pub partition: PartitionId,
    /// The record's offset.
    pub offset: Offset,
}

impl Message {
    /// Creates a message with this value.
    pub fn new(value: impl Into<Bytes>) -> Self {
        Self { record: v1::Record { value: Some(value.into()), ..Default::default() } }
    }

    /// Sets the key. An ordered queue delivers the records of a key one at a time, in order.
    pub fn key(mut self, key: impl Into<Bytes>) -> Self {
        self.record.key = Some(key.into());
        self
    }

    /// Adds a header. Names may repeat.
    pub fn header(mut self, name: impl Into<String>, value: impl Into<Bytes>) -> Self {
        self.record.headers.push(v1::RecordHeader { name: name.into(), value: Some(value.into()) });
        self
    }

    /// Sets the id by which a queue with a deduplication window recognizes a repeated message.
    pub fn id(self, id: impl Into<String>) -> Self {
        self.header(ID, id.into())
    }

    /// Delivers the message this long after the queue has stored it. At most 30 days.
    pub fn delay(self, delay: Duration) -> Self {
        self.header(DELAY, millis(delay).to_string())
    }

    /// Delivers the message at this time, at most 30 days ahead.
    pub fn deliver_at(self, time: Timestamp) -> Self {
        self.header(DELIVER_AT, time.0.to_string())
    }

    /// Dead-letters the message if no worker has taken it this long after it was due.
    pub fn ttl(self, ttl: Duration) -> Self {
        self.header(TTL, millis(ttl).to_string())
    }

    /// Sets the priority, for a queue that [has priorities](super::NewQueue::priority_max). The
    /// default is 0, the lowest.
    pub fn priority(self, priority: u8) -> Self {
        self.header(PRIORITY, priority.to_string())
    }
}

impl Queue {
    /// Sends a message, and returns when it is on disk at a quorum.
    ///
    /// A retry after a broker failure can write the message twice, unless the queue has a
    /// deduplication window. A [`Producer`](crate::Producer) that writes to the queue's topic is
    /// faster, and needs no window.
    ///
    /// # Errors
    /// If the queue does not exist or is full, or no broker responds in time.
    pub async fn send(&self, message: Message) -> Result<Sent, Error> {
        self.send_all([message]).await.remove(0)
    }

    /// Sends messages in order, and returns one result for each. If a whole request fails, the
    /// remaining messages are not sent, and have the same error.
    pub async fn send_all(
        &self,
        messages: impl IntoIterator<Item = Message>,
    ) -> Vec<Result<Sent, Error>> {
        let mut records: &[_] =
            &messages.into_iter().map(|message| message.record).collect::<Vec<_>>();
        let mut results = Vec::with_capacity(records.len());
        while !records.is_empty() {
            let (request, rest) = records.split_at(request_length(records));
            match self.send_request(request).await {
                Ok(sent) => results.extend(sent.into_iter().map(result)),
                Err(error) => {
                    results.extend(records.iter().map(|_| Err(error.clone())));
                    break;
                }
            }
            records = rest;
        }
        results
    }

    async fn send_request(&self, records: &[v1::Record]) -> Result<Vec<v1::SendResult>, Error> {
        let request_id = self.calls.cluster.environment().random_id();
        let request =
            v1::SendRequest { queue: self.wire_name(), records: records.to_vec(), request_id };
        let results = call!(self.calls, send, request).await?.results;
        let complete = (results.len() == records.len()).then_some(results);
        complete.ok_or_else(|| {
            Error::protocol(ANY_BROKER, "there are fewer or more results than records")
        })
    }
}

/// Returns how many of the records go into the next request. That is at least one.
fn request_length(records: &[v1::Record]) -> usize {
    let length = |bytes: &Option<Bytes>| bytes.as_ref().map_or(0, Bytes::len);
    let mut bytes = 0;
    let fitting = records.iter().take(RECORDS_PER_CALL_MAX).take_while(|record| {
        bytes += length(&record.key) + length(&record.value);
        bytes += record.headers.iter().map(|it| it.name.len() + length(&it.value)).sum::<usize>();
        bytes <= REQUEST_BYTES
    });
    fitting.count().max(1)
}

fn result(sent: v1::SendResult) -> Result<Sent, Error> {
    match sent.error {
        Some(error) => Err(BrokerError::new(ANY_BROKER, error).into()),
        None => Ok(Sent { partition: PartitionId(sent.partition), offset: offset(sent.offset)? }),
    }
}
