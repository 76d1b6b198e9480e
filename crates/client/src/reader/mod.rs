//! The reader, which reads partitions from a given position without a consumer group.

mod builder;
mod discovery;
mod error;

use std::collections::BTreeMap;
use std::fmt;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use futures_util::Stream;
use tidelog_types::batch::Header;
use tidelog_types::{Offset, PartitionId, Timestamp, TopicName, TopicPartition};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::timeout;

pub use builder::ReaderBuilder;
pub use error::ReadError;

use crate::fetch::{Chunk, Reservation, Sink};

/// A position in a partition to read from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Position {
    /// The oldest retained record.
    Earliest,
    /// The next record that is written.
    Latest,
    /// The record at this offset.
    Offset(Offset),
    /// The first record with this timestamp or a later one.
    Timestamp(Timestamp),
}

/// Where a reader stops.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Until {
    /// Never stop: keep waiting for new records.
    #[default]
    Never,
    /// Stop at the high watermark that each partition has when it is first fetched.
    End,
    /// Stop before this offset in each partition.
    Offset(Offset),
}

/// A record read from a partition.
///
/// The key, value and headers point into the batch's buffer, so keeping one of them keeps the whole
/// batch in memory.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ReadRecord {
    /// The topic.
    pub topic: TopicName,
    /// The partition number.
    pub partition: PartitionId,
    /// The record's offset.
    pub offset: Offset,
    /// The record's timestamp.
    pub timestamp: Timestamp,
    /// The key, if any.
    pub key: Option<Bytes>,
    /// The value, or `None` for a tombstone.
    pub value: Option<Bytes>,
    /// The headers, in the order in which the producer added them.
    pub headers: Vec<Header>,
}

impl ReadRecord {
    /// Returns the value of the last header with this name, unless it is null.
    #[must_use]
    pub fn header(&self, name: &str) -> Option<&Bytes> {
        self.headers.iter().rfind(|header| header.name.as_str() == name)?.value.as_ref()
    }

    /// Converts a record that a broker has decoded.
    pub(crate) fn from_wire(
        topic: &TopicName,
        partition: u32,
        offset: i64,
        record: tidelog_proto::v1::Record,
    ) -> Result<Self, crate::Error> {
        let headers =
            record.headers.into_iter().map(|it| Header { name: it.name.into(), value: it.value });
        Ok(Self {
            topic: topic.clone(),
            partition: PartitionId(partition),
            offset: crate::admin::decode::offset(crate::cluster::ANY_BROKER, offset)?,
            timestamp: Timestamp(record.time_ms.unwrap_or_default()),
            key: record.key,
            value: record.value,
            headers: headers.collect(),
        })
    }
}

/// The position of a reader or consumer in one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ReadPosition {
    /// The partition.
    pub partition: TopicPartition,
    /// The offset after the last delivered record, or `None` if reading has not started.
    pub next: Option<Offset>,
    /// The last known high watermark.
    pub high_watermark: Offset,
}

/// Reads partitions without a consumer group. Each partition is delivered in offset order, without
/// gaps or duplicates. There is no order across partitions.
///
/// The reader follows leader changes automatically. It verifies every batch's checksum and offsets,
/// and reports a violation as an error instead of skipping records.
///
/// It also implements [`Stream`], which ends when [`Reader::recv`] would return `None`.
pub struct Reader {
    chunks: mpsc::UnboundedReceiver<Chunk>,
    current: std::vec::IntoIter<ReadRecord>,
    /// The space that the records in `current` take up in the fetch buffer. Dropping it lets the
    /// leader send more.
    reading: Option<Reservation>,
    positions: BTreeMap<TopicPartition, ReadPosition>,
    /// The background tasks that fetch records. Dropping the reader aborts them.
    _fetchers: JoinSet<()>,
}

impl Reader {
    /// Returns the next record, or `None` once every partition has stopped.
    ///
    /// This method is cancel safe: no record is lost.
    ///
    /// # Errors
    /// An error stops only the partition that it names. You can keep reading the others.
    pub async fn recv(&mut self) -> Result<Option<ReadRecord>, ReadError> {
        std::future::poll_fn(|cx| self.poll_recv(cx)).await
    }

    /// Returns up to `max` records, waiting up to `wait` if none is buffered. Returns an empty list
    /// on timeout, and `None` once every partition has stopped.
    ///
    /// This method is cancel safe: no record is lost.
    ///
    /// # Errors
    /// The same as [`Reader::recv`]. Records that precede an error are returned first.
    pub async fn recv_batch(
        &mut self,
        max: usize,
        wait: Duration,
    ) -> Result<Option<Vec<ReadRecord>>, ReadError> {
        if max == 0 {
            return Ok(Some(Vec::new()));
        }
        // A timeout cannot lose records: `poll_chunk` only waits for records, and leaves them
        // buffered in the reader.
        let arrived = match timeout(wait, std::future::poll_fn(|cx| self.poll_chunk(cx))).await {
            Ok(arrived) => arrived?,
            Err(_) => return Ok(Some(Vec::new())),
        };
        if !arrived {
            return Ok(None);
        }
        let records = self.current.by_ref().take(max).collect::<Vec<_>>();
        if let Some(last) = records.last() {
            self.advance(last.offset);
        }
        Ok(Some(records))
    }

    /// Returns the reader's position in each partition. A partition that was added to its topic
    /// after the reader was built is listed once its first record arrives.
    #[must_use]
    pub fn positions(&self) -> Vec<ReadPosition> {
        self.positions.values().cloned().collect()
    }

    fn poll_recv(&mut self, cx: &mut Context<'_>) -> Poll<Result<Option<ReadRecord>, ReadError>> {
        if !ready!(self.poll_chunk(cx))? {
            return Poll::Ready(Ok(None));
        }
        let record = self.current.next();
        if let Some(record) = &record {
            self.advance(record.offset);
        }
        Poll::Ready(Ok(record))
    }

    /// Polls until a fetched record is available in `current`. Returns `false` if all fetchers have
    /// finished.
    fn poll_chunk(&mut self, cx: &mut Context<'_>) -> Poll<Result<bool, ReadError>> {
        while self.current.as_slice().is_empty() {
            self.reading = None;
            let Some(chunk) = ready!(self.chunks.poll_recv(cx)) else {
                return Poll::Ready(Ok(false));
            };
            let Chunk { high_watermark, records, read, .. } = chunk;
            let records = records?;
            if let Some(position) = self.positions.get_mut(read.partition()) {
                position.high_watermark = high_watermark;
            } else {
                // The partition was added to its topic after the reader was built, so start
                // tracking its position now.
                let partition = read.partition().clone();
                let position = ReadPosition { partition, next: None, high_watermark };
                self.positions.insert(position.partition.clone(), position);
            }
            self.current = records.into_iter();
            self.reading = Some(read);
        }
        Poll::Ready(Ok(true))
    }

    /// Advances the position past the delivered record at `offset`.
    fn advance(&mut self, offset: Offset) {
        let partition = self.reading.as_ref().map(Reservation::partition);
        let position = partition.and_then(|partition| self.positions.get_mut(partition));
        if let Some(position) = position {
            position.next = Some(offset.next());
        }
        if self.current.as_slice().is_empty() {
            self.reading = None;
        }
    }
}

impl Stream for Reader {
    type Item = Result<ReadRecord, ReadError>;

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.get_mut().poll_recv(cx).map(Result::transpose)
    }
}

impl fmt::Debug for Reader {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Reader").field("positions", &self.positions).finish_non_exhaustive()
    }
}

impl Sink for mpsc::UnboundedSender<Chunk> {
    fn put(&self, chunk: Chunk) {
        // The send fails only if the reader was dropped, which also aborts this fetcher.
        let _ = self.send(chunk);
    }
}
