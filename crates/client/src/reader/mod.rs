//! The reader, which reads partitions from a given position without a consumer group.

mod builder;
mod discovery;
mod error;
mod feed;
mod fetchers;
mod record;

use std::collections::{BTreeMap, BTreeSet};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use futures_util::Stream;
use tidelog_types::{Offset, Timestamp, TopicPartition};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::timeout;

pub use builder::ReaderBuilder;
pub use error::ReadError;
pub use record::ReadRecord;

use self::feed::{Fed, Progress};
use self::fetchers::Fetchers;
use crate::callback::TimeSlice;
use crate::fetch::{Chunk, Fetched, Reservation};
use crate::monitor::{Monitor, Reporter};

/// What to do if the next records of a partition were deleted before they were read, usually by
/// retention. A skip is reported as
/// [`EventKind::RecordsSkipped`](crate::monitor::EventKind::RecordsSkipped). An offset past the end of
/// the log is always an error.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum OutOfRange {
    /// Stop the partition with [`ReadError::OffsetOutOfRange`].
    #[default]
    Error,
    /// Continue at the oldest retained record.
    Earliest,
    /// Continue at the next record that is written.
    Latest,
}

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
///
/// ```no_run
/// # async fn example(client: tidelog_client::Client) -> Result<(), Box<dyn std::error::Error>> {
/// use tidelog_client::{Position, Until};
///
/// let mut reader = client.reader().topic("prices", Position::Earliest).until(Until::End).build().await?;
/// while let Some(record) = reader.recv().await? {
///     println!("{:?}: {:?}", record.key, record.value);
/// }
/// # Ok(()) }
/// ```
#[derive(derive_more::Debug)]
#[debug("Reader {{ positions: {:?}, .. }}", self.positions())]
pub struct Reader {
    chunks: mpsc::UnboundedReceiver<Fed>,
    current: Option<Current>,
    /// An error that `recv_batch` has found behind other records.
    failure: Option<ReadError>,
    /// The partitions with a record that cannot be decoded. Their later chunks are discarded.
    stopped: BTreeSet<TopicPartition>,
    positions: BTreeMap<TopicPartition, ReadPosition>,
    slice: TimeSlice,
    reporter: Arc<Reporter>,
    fetchers: Arc<Fetchers>,
    /// The task that finds new partitions. Dropping the reader aborts it.
    _discovery: JoinSet<()>,
}

// Programs may rely on these. A panic leaves no state half changed: it fails the partition's task.
impl std::panic::UnwindSafe for Reader {}
impl std::panic::RefUnwindSafe for Reader {}

/// The chunk whose records are being delivered.
struct Current {
    records: Fetched,
    /// The offset after the last delivered record of the chunk.
    delivered: Option<Offset>,
    end: Offset,
    progress: Arc<Progress>,
    /// The chunk's space in the fetch buffer. Dropping it lets the leader send more.
    space: Reservation,
}

impl Current {
    fn deliver(&mut self, next: Offset) {
        self.delivered = Some(next);
        self.progress.deliver(next);
    }
}

impl Reader {
    fn new(
        chunks: mpsc::UnboundedReceiver<Fed>,
        partitions: Vec<TopicPartition>,
        fetchers: Arc<Fetchers>,
        discovery: JoinSet<()>,
        reporter: Arc<Reporter>,
    ) -> Self {
        let (current, failure, stopped, positions, slice) = Default::default();
        let mut reader = Self {
            chunks,
            current,
            failure,
            stopped,
            positions,
            slice,
            reporter,
            fetchers,
            _discovery: discovery,
        };
        partitions.iter().for_each(|partition| _ = reader.position(partition));
        reader
    }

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
        std::future::poll_fn(|cx| self.slice.poll(cx)).await;
        // A timeout cannot lose records: `poll_record` takes one only in the call that returns it.
        let Ok(first) = timeout(wait, std::future::poll_fn(|cx| self.poll_record(cx))).await else {
            return Ok(Some(Vec::new()));
        };
        let Some(first) = first? else { return Ok(None) };
        let mut records = vec![first];
        while self.take_decoded(&mut records, max) < max
            && let Some(next) = self.take()
        {
            match next {
                Ok(record) => records.push(record),
                Err(error) => self.failure = Some(error),
            }
        }
        Ok(Some(records))
    }

    /// Returns the reader's position in each partition. A partition that was added to its topic
    /// after the reader was built is listed once its first record arrives.
    #[must_use]
    pub fn positions(&self) -> Vec<ReadPosition> {
        let mut positions = self.positions.clone();
        if let Some(current) = &self.current
            && let Some(position) = positions.get_mut(current.space.partition())
        {
            position.next = current.delivered.or(position.next);
        }
        positions.into_values().collect()
    }

    /// Returns the reader's health, lag, counters and events.
    #[must_use]
    pub fn monitor(&self) -> Monitor {
        Monitor(Arc::clone(&self.reporter))
    }

    fn poll_recv(&mut self, cx: &mut Context<'_>) -> Poll<Result<Option<ReadRecord>, ReadError>> {
        ready!(self.slice.poll(cx));
        self.poll_record(cx)
    }

    fn poll_record(&mut self, cx: &mut Context<'_>) -> Poll<Result<Option<ReadRecord>, ReadError>> {
        loop {
            if let Some(next) = self.failure.take().map(Err).or_else(|| self.take()) {
                return Poll::Ready(next.map(Some));
            }
            let Some((chunk, progress)) = ready!(self.slice.pass(self.chunks.poll_recv(cx))) else {
                self.reporter.stop();
                return Poll::Ready(Ok(None));
            };
            let Chunk { high_watermark, next, records, read: space } = chunk;
            if !self.stopped.contains(space.partition()) {
                let records = records?;
                self.position(space.partition()).high_watermark = high_watermark;
                self.current =
                    Some(Current { records, delivered: None, end: next.offset, progress, space });
            }
        }
    }

    /// Decodes the next record of the current chunk.
    fn take(&mut self) -> Option<Result<ReadRecord, ReadError>> {
        let current = self.current.as_mut()?;
        let next = current.records.next();
        match &next {
            Some(Ok(record)) => {
                current.deliver(record.offset.next());
                self.reporter.count_records(1);
            }
            Some(Err(error)) => {
                self.fetchers.stop(error.partition());
                self.stopped.insert(error.partition().clone());
            }
            None => {}
        }
        self.finish_chunk();
        next
    }

    /// Fills `records` up to `max` with those that are already decoded, and returns its length.
    fn take_decoded(&mut self, records: &mut Vec<ReadRecord>, max: usize) -> usize {
        if let Some(current) = &mut self.current {
            let before = records.len();
            let next = current.records.drain_into(records, max - before);
            current.deliver(next);
            self.reporter.count_records((records.len() - before) as u64);
            self.finish_chunk();
        }
        records.len()
    }

    fn finish_chunk(&mut self) {
        if let Some(finished) = self.current.take_if(|current| current.records.is_empty()) {
            finished.progress.finish_chunk(finished.end);
            let position = self.position(finished.space.partition());
            position.next = finished.delivered.or(position.next);
        }
    }

    fn position(&mut self, partition: &TopicPartition) -> &mut ReadPosition {
        let unread = || ReadPosition {
            partition: partition.clone(),
            next: None,
            high_watermark: Offset::ZERO,
        };
        self.positions.entry(partition.clone()).or_insert_with(unread)
    }
}

impl Drop for Reader {
    fn drop(&mut self) {
        self.reporter.stop();
    }
}

impl Stream for Reader {
    type Item = Result<ReadRecord, ReadError>;

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.get_mut().poll_recv(cx).map(Result::transpose)
    }
}
