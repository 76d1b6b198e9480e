//! Reads a partition's replica by offset, by timestamp or by term.

use std::sync::Arc;

use tidelog_log as log;
use tidelog_types::batch::SharedBatch;
use tidelog_types::{Offset, Term, Timestamp};
use tokio::time::Instant;

use super::Partition;
use crate::environment::executor;
use crate::replica::completeness::Completeness;
use crate::store::machines::Progress;
use crate::store::suspect::Suspect;
use crate::throttle::background::{FileRead, ReadPause};

/// The maximum size of a read from the cache. It is copied on the caller's async worker thread,
/// which other tasks share.
const CACHED_READ_BYTES_MAX: usize = 1 << 20;

/// Why a read failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReadError {
    /// The offset is outside the partition's range.
    #[error("offset {offset} is out of range {log_start}..{high_watermark}")]
    OutOfRange {
        /// The requested offset.
        offset: Offset,
        /// The first offset that may be read.
        log_start: Offset,
        /// The end of the committed records (exclusive).
        high_watermark: Offset,
    },
    /// The data on disk is corrupt and was not returned.
    #[error("{0}")]
    Corrupt(String),
    /// The log changed during the read. An immediate retry may succeed.
    #[error("{0}")]
    Retry(String),
    /// The disk failed.
    #[error("{0}")]
    Storage(String),
    /// An object in the object store is missing or corrupt. A retry does not help.
    #[error("{0}")]
    Lost(String),
}

impl Partition {
    /// Reads whole batches, starting with the one that contains `from`, and verifies their
    /// checksums. Returns at least one batch if any is readable, even if it exceeds `bytes_max`.
    ///
    /// Any replica serves the records that it knows to be committed. Only a leader that is ready to
    /// serve clients also knows that no newer records are committed. A read from disk may return
    /// less than `bytes_max`. The caller is responsible for throttling: see
    /// [`Partition::read_due`].
    ///
    /// # Errors
    /// See [`ReadError`].
    pub async fn read(&self, from: Offset, bytes_max: usize) -> Result<log::Read, ReadError> {
        Ok(log::Read::copied(self.read_for(None, from, bytes_max).await?, from))
    }

    /// Like [`Partition::read`], but does not copy cached batches. It also sets `pause` to the delay that
    /// a streaming consumer must observe before its next disk read, while the node serves small,
    /// latency-sensitive writes. [`Partition::read_due`] says when that read may start.
    ///
    /// # Errors
    /// See [`ReadError`].
    pub async fn read_shared(
        &self,
        pause: &mut ReadPause,
        from: Offset,
        bytes_max: usize,
    ) -> Result<Vec<SharedBatch>, ReadError> {
        self.read_for(Some(pause), from, bytes_max).await
    }

    pub(super) async fn read_for(
        &self,
        pause: Option<&mut ReadPause>,
        from: Offset,
        bytes_max: usize,
    ) -> Result<Vec<SharedBatch>, ReadError> {
        let readable = self.readable_end(from)?;
        if from >= readable {
            return Ok(Vec::new());
        } else if self.is_remote(from) {
            return Ok(self.read_remote(from, bytes_max).await?.batches);
        }
        // Serve recent records directly from the cache, so that they don't queue behind disk reads.
        let bytes_here = bytes_max.min(CACHED_READ_BYTES_MAX);
        if let Some(batches) = self.replica.log.share_cached(from, readable, bytes_here) {
            return Ok(batches);
        }
        let (log, began) = (Arc::clone(&self.replica.log), Instant::now());
        let bytes_max = self.reads.as_ref().map_or(bytes_max, |it| it.bytes_max().min(bytes_max));
        let reader = pause.as_deref().copied().unwrap_or_default();
        let bytes_max = bytes_max.min(self.background.read_bytes_max(reader));
        let is_throttled = self.background.throttles_reads() || self.reads.is_some();
        // The kernel's read-ahead would use the disk beyond what a throttle has allowed.
        let read_ahead = if is_throttled { log::ReadAhead::Off } else { log::ReadAhead::On };
        let timed = move || {
            let at_work = Instant::now();
            (log.read_traced(from, readable, bytes_max, read_ahead), at_work.elapsed())
        };
        let (read, took) = executor::read(&*self.executor, timed).await.map_err(storage)?;
        if read.is_err() && self.is_remote(from) {
            // The segment was evicted during the read.
            return Ok(self.read_remote(from, bytes_max).await?.batches);
        }
        let (batches, source) = read.map_err(|err| self.read_error(from, &err))?;
        if let Some(reads) = &self.reads {
            reads.count(batches.iter().map(SharedBatch::size).sum(), began);
        }
        if let Some(pause) = pause {
            let next = batches.last().map_or(from, SharedBatch::next_offset);
            self.background.charge(pause, FileRead { began, took, source, from, next, readable });
        }
        Ok(batches)
    }

    /// Returns when a consumer may read at `from`, or `None` if it may read now. Cached records are
    /// never throttled.
    ///
    /// This enforces two limits on disk reads:
    /// [`NodeConfig::read_rate_max`](crate::NodeConfig::read_rate_max) on their bytes, and
    /// [`BackgroundLimits::read_percent`](crate::BackgroundLimits::read_percent) on their time.
    /// `pause` holds the delay that the second limit requires. That delay may end early if the
    /// partition grows.
    #[must_use]
    pub fn read_due(&self, pause: ReadPause, from: Offset) -> Option<Instant> {
        let readable = self.watermarks().readable;
        let due = self.reads.as_ref().and_then(|reads| reads.due()).max(pause.until(readable));
        due.filter(|_| {
            from < readable && !self.replica.log.is_in_memory(from) && !self.is_remote(from)
        })
    }

    /// Returns the end offset of the records written in `term` or earlier, like Kafka's
    /// `OffsetForLeaderEpoch` (KIP-101). Returns `None` if the log has never had records.
    ///
    /// # Errors
    /// The replica has stopped.
    pub async fn term_end(&self, term: Term) -> Result<Option<Offset>, ReadError> {
        let end = self.replica.raft.with_state_machine(move |applier| {
            let state = applier.machine.partition().expect("a partition has a partition machine");
            let end = state.epoch_end(term).map(|(_, end)| end);
            Box::pin(std::future::ready(end.or_else(|| state.first_epoch_start())))
        });
        end.await.map_err(|err| ReadError::Retry(err.to_string()))
    }

    /// Returns the offset and timestamp of the first record at or after `at`, if there is one.
    ///
    /// # Errors
    /// See [`ReadError`].
    pub async fn offset_at(&self, at: Timestamp) -> Result<Option<(Offset, Timestamp)>, ReadError> {
        self.check_complete()?;
        let watermarks = self.watermarks();
        let log = Arc::clone(&self.replica.log);
        let start = self.local_start();
        let find = move || log.offset_at(at, start..watermarks.readable);
        let found = executor::read(&*self.executor, find).await.map_err(storage)?;
        // Search the archive second, so that it covers the segments that were evicted meanwhile.
        if self.tier.archive().is_some()
            && let Some(earlier) = Box::pin(self.remote_offset_at(at, self.local_start())).await?
        {
            return Ok(Some(earlier));
        }
        // `read_error` takes the requested offset, to report it as out of range if it is below the
        // log start offset. A search by timestamp requests no offset, so pass the highest possible
        // one.
        found.map_err(|err| self.read_error(Offset(u64::MAX), &err))
    }

    /// Returns when the leader appended the record at `offset`, or `None` if that record is not
    /// readable yet. For a record in the object store, it is the time of the first one in its block.
    ///
    /// # Errors
    /// See [`ReadError`].
    pub async fn append_time_at(&self, offset: Offset) -> Result<Option<Timestamp>, ReadError> {
        let readable = self.readable_end(offset)?;
        if self.is_remote(offset) {
            return Box::pin(self.remote_append_time(offset)).await.map(Some);
        }
        let log = Arc::clone(&self.replica.log);
        let find = move || log.append_time_at(offset, readable);
        let found = executor::read(&*self.executor, find).await.map_err(storage)?;
        found.map_err(|err| self.read_error(offset, &err))
    }

    /// Returns the end of the readable records, or an error if `offset` is out of range.
    fn readable_end(&self, offset: Offset) -> Result<Offset, ReadError> {
        let watermarks = self.watermarks();
        let Progress { log_start, high_watermark, .. } = watermarks.progress;
        if offset < log_start || offset > high_watermark {
            return Err(ReadError::OutOfRange { offset, log_start, high_watermark });
        }
        if self.remote.is_some() && self.awaits_restore() {
            return Err(ReadError::Retry(
                "this replica has not applied the topic's restore yet".to_owned(),
            ));
        }
        Ok(watermarks.readable)
    }

    /// Fails while the replica lacks its oldest records. A retry succeeds once they are restored.
    fn check_complete(&self) -> Result<(), ReadError> {
        match self.replica.completeness() {
            Completeness::Missing(missing) => Err(ReadError::Retry(format!(
                "{missing} on this broker; see `tidelog cluster health`"
            ))),
            Completeness::Complete | Completeness::Unverified => Ok(()),
        }
    }

    fn read_error(&self, offset: Offset, err: &log::Error) -> ReadError {
        match err.kind() {
            log::ErrorKind::Corrupt => {
                Suspect::report(&self.suspects, self.replica.group, err);
                ReadError::Corrupt(err.to_string())
            }
            // Retention may have deleted the segment between the range check and the read.
            log::ErrorKind::Invalid | log::ErrorKind::Retry => {
                let Progress { log_start, high_watermark, .. } = *self.progress.borrow();
                if offset < log_start {
                    ReadError::OutOfRange { offset, log_start, high_watermark }
                } else {
                    self.check_complete().err().unwrap_or_else(|| ReadError::Retry(err.to_string()))
                }
            }
            log::ErrorKind::Fatal => {
                Suspect::report(&self.suspects, self.replica.group, err);
                self.replica.log.close_unreadable(err);
                ReadError::Storage(err.to_string())
            }
        }
    }
}

pub(super) fn storage(err: std::io::Error) -> ReadError {
    ReadError::Storage(err.to_string())
}
