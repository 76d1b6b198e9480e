//! Fetches partitions from their leaders, for both the consumer and the reader.
//!
//! Each partition has one fetcher task with one gRPC stream. For flow control, the fetcher tells
//! the leader how many bytes it may send. This allowance is called credit. The leader pushes
//! batches while it has credit, and the fetcher grants more as the application consumes records.
//! This bounds the memory that a slow application uses.
//!
//! ```text
//! leader ═══> fetcher ───> sink (consumer or reader)
//!   ^          │   ^        │
//!   └─ credit ─┘   └────────┘ bytes consumed
//! ```

mod check;
mod connections;
mod fetcher;
mod route;
mod window;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tidelog_types::transaction::Isolation;
use tidelog_types::{Offset, TopicPartition};
use tokio::sync::Notify;

pub(crate) use check::Fetched;
pub(crate) use fetcher::Fetcher;

use self::connections::Connections;
use crate::cluster::Cluster;
use crate::monitor::Reporter;
use crate::{OutOfRange, ReadError, Until};

/// The lower and upper bounds on one partition's share of the fetch buffer.
const CREDIT_BYTES_MIN: usize = 64 << 10;
const CREDIT_BYTES_MAX: usize = 8 << 20;

/// An offset with the leader epoch of the preceding record, if known. The leader uses the epoch to
/// detect that the log was truncated since the client read it (KIP-320).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct FetchPosition {
    pub(crate) offset: Offset,
    pub(crate) epoch: Option<i32>,
}

impl From<Offset> for FetchPosition {
    fn from(offset: Offset) -> Self {
        Self { offset, epoch: None }
    }
}

/// The fetch settings of a consumer or reader.
#[derive(Clone, Debug)]
pub(crate) struct FetchConfig {
    pub(crate) until: Until,
    pub(crate) isolation: Isolation,
    pub(crate) out_of_range: OutOfRange,
    pub(crate) max_wait: Duration,
    pub(crate) min_bytes: u32,
    pub(crate) max_bytes: u32,
    pub(crate) unavailable_timeout: Duration,
    /// How long a leader may refuse a stream because of one of its limits.
    pub(crate) refusal_timeout: Duration,
    pub(crate) decompressed_bytes_max: usize,
}

impl Default for FetchConfig {
    fn default() -> Self {
        Self {
            until: Until::Never,
            isolation: Isolation::default(),
            out_of_range: OutOfRange::Error,
            max_wait: Duration::from_millis(500),
            min_bytes: 1,
            max_bytes: 1 << 20,
            unavailable_timeout: Duration::from_secs(60),
            refusal_timeout: Duration::from_secs(10),
            decompressed_bytes_max: 64 << 20,
        }
    }
}

/// The state shared by the fetchers of one consumer or reader.
#[derive(Debug)]
pub(crate) struct Source {
    cluster: Arc<Cluster>,
    config: FetchConfig,
    reporter: Arc<Reporter>,
    connections: Connections,
}

impl Source {
    pub(crate) fn new(cluster: Arc<Cluster>, config: FetchConfig, reporter: Arc<Reporter>) -> Self {
        Self { cluster, config, reporter, connections: Connections::default() }
    }
}

/// The destination of the records and errors that a fetcher reads from one partition.
pub(crate) trait Sink: Send {
    /// Receives records, or the error that stopped the fetcher.
    fn put(&self, chunk: Chunk);

    /// Receives the high watermark and the fetch position from a response without records.
    fn advance(&self, high_watermark: Offset, next: FetchPosition);
}

/// The records of one fetch response, or the error that stopped the fetcher.
#[derive(Debug)]
pub(crate) struct Chunk {
    pub(crate) high_watermark: Offset,
    /// The position after these records, and after any compacted offsets that follow them.
    pub(crate) next: FetchPosition,
    pub(crate) records: Result<Fetched, ReadError>,
    pub(crate) read: Reservation,
}

/// The space that one fetch response takes up in the fetch buffer. Dropping it frees the space, so
/// that the fetcher can let the leader send that many more bytes.
#[derive(Debug)]
pub(crate) struct Reservation {
    bytes: u64,
    partition: TopicPartition,
    consumed: Arc<ConsumedBytes>,
}

impl Reservation {
    pub(crate) fn partition(&self) -> &TopicPartition {
        &self.partition
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.consumed.bytes.fetch_add(self.bytes, Ordering::Relaxed);
        self.consumed.changed.notify_one();
    }
}

/// Counts the bytes that the application has consumed since the fetcher last checked.
#[derive(Debug, Default)]
struct ConsumedBytes {
    bytes: AtomicU64,
    changed: Notify,
}

impl ConsumedBytes {
    fn take(&self) -> u64 {
        self.bytes.swap(0, Ordering::Relaxed)
    }
}

/// Each partition's share of the fetch buffer: the most bytes that may be in flight or buffered for
/// one partition. Clones share the value, so all fetchers see the new limit when the number of
/// partitions changes.
#[derive(Clone, Debug)]
pub(crate) struct Credit(Arc<AtomicU64>);

impl Credit {
    /// Divides `buffer_bytes` evenly among `partitions`.
    pub(crate) fn share(buffer_bytes: usize, partitions: usize) -> Self {
        let credit = Self(Arc::default());
        credit.divide(buffer_bytes, partitions);
        credit
    }

    /// Recomputes each partition's share of `buffer_bytes`. A fetcher applies the new limit the
    /// next time it allows its leader to send more bytes.
    pub(crate) fn divide(&self, buffer_bytes: usize, partitions: usize) {
        let share = buffer_bytes / partitions.max(1);
        self.0.store(share.clamp(CREDIT_BYTES_MIN, CREDIT_BYTES_MAX) as u64, Ordering::Relaxed);
    }

    fn bytes(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}
