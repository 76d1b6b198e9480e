//! The dependencies, configuration and result types of a log.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;
use tidelog_types::{LogIndex, Offset, Timestamp};

use crate::cache::CacheBudget;
use crate::disk::Disk;
use crate::flusher::Flusher;
use crate::log::Log;
use crate::votes::VotesLog;

/// A completion callback. It is called once, when the write is durable or has failed.
///
/// It runs on a flusher thread or on the caller's thread, under the log's flush lock. It may append
/// and look up entries, but must not block, truncate, purge or reset.
pub type Done = Box<dyn FnOnce(Result<(), Arc<io::Error>>) + Send>;

/// A callback that runs after each flush. It has the same restrictions as [`Done`].
pub type Listener = Arc<dyn Fn() + Send + Sync>;

/// A function that returns a number for each new segment file: the file's generation, which seeds
/// its CRCs. The numbers are random in production and reproducible in tests.
pub type Generations = Arc<dyn Fn() -> u64 + Send + Sync>;

/// The broker-wide resources that a log uses.
#[derive(Clone, derive_more::Debug)]
#[debug("Env {{ data: {data:?}, .. }}")]
pub struct Env {
    /// The file system.
    pub disk: Arc<dyn Disk>,
    /// The data directory, which must exist.
    pub data: PathBuf,
    /// The file with the votes of all Raft groups on this broker. It also records how far each log
    /// is known to be synced.
    pub votes: Arc<VotesLog>,
    /// The executor for flush jobs.
    pub flusher: Arc<dyn Flusher>,
    /// The source of the random number (generation) that seeds the CRCs in each new segment file.
    pub generations: Generations,
}

/// The configuration of a log.
#[derive(Clone, Debug)]
pub struct Config {
    /// A segment is rolled before it exceeds this size. Default 64 MiB. Smaller segments mean more
    /// files and checkpoints. With larger ones, retention deletes data in bigger steps, and
    /// recovery reads more.
    pub segment_bytes: u64,
    /// The distance in bytes between the entries that a segment's sparse index points to, like
    /// Kafka's `index.interval.bytes`. Default 4 KiB. A smaller value makes index files larger. A
    /// larger one makes each lookup on disk read more.
    pub index_every_bytes: u64,
    /// The maximum size of an entry's body. Default 16 MiB.
    pub entry_bytes_max: u32,
    /// The broker's memory budget for cached entries.
    pub cache: Arc<CacheBudget>,
}

impl Config {
    /// The default configuration, with the given cache budget.
    #[must_use]
    pub const fn new(cache: Arc<CacheBudget>) -> Self {
        Self {
            segment_bytes: 64 * 1024 * 1024,
            index_every_bytes: 4096,
            entry_bytes_max: 16 * 1024 * 1024,
            cache,
        }
    }
}

/// An opened log, and the problems that recovery found in it.
#[derive(Debug)]
pub struct Opened {
    /// The recovered log.
    pub log: Arc<Log>,
    /// How many bytes recovery discarded from the end of the log, because a crash had interrupted
    /// the last write (a torn tail). If the segment reuses the file of a deleted segment, the count
    /// includes the rest of that file's old data. See also [`Log::has_torn_marker`].
    pub torn_bytes: u64,
    /// Whether those bytes are all that the marker stands for. They are not if the marker was there
    /// before, from an earlier recovery or from the journal.
    pub is_only_tear: bool,
    /// The indexes of corrupt checkpoints, which were restored from their backups or removed.
    pub damaged_starts: Vec<LogIndex>,
}

/// The result of [`Log::read`].
#[derive(Clone, Debug)]
pub struct Read {
    /// Consecutive whole batches, with their base offset and leader epoch set.
    pub batches: Vec<Bytes>,
    /// The offset at which the next read should start.
    pub next: Offset,
}

impl Read {
    /// The total size of the batches.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.batches.iter().map(Bytes::len).sum()
    }
}

/// A description of a segment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SegmentInfo {
    /// The index of the segment's first entry.
    pub first_index: LogIndex,
    /// The index after the segment's last entry.
    pub end_index: LogIndex,
    /// The offset of the segment's first record.
    pub base_offset: Offset,
    /// The offset after the segment's last record.
    pub end_offset: Offset,
    /// The size of the segment, excluding preallocated space.
    pub bytes: u64,
    /// The log's latest append time as of the end of this segment.
    pub append_time: Timestamp,
    /// Whether the segment's checkpoint is on disk. True for the segment at index 0, which needs
    /// none.
    pub started: bool,
}
