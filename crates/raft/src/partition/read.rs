//! Reading a partition's replica: by offset, by time and by term.

use std::sync::Arc;

use tidelog_log as log;
use tidelog_types::{Offset, Term, Timestamp};
use tokio::time::Instant;

use super::Partition;
use crate::bulk::{FileRead, ReadPause};
use crate::executor;
use crate::node::Suspect;
use crate::store::machines::Progress;

/// Bytes that are read out of memory by the one who asks, on threads that serve others, too: they are copied.
const READ_HERE_BYTES_MAX: usize = 1 << 20;

/// Why a read gave nothing.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ReadError {
    /// The offset lies outside what the partition holds.
    #[error("offset {offset} is out of range {log_start}..{high_watermark}")]
    OutOfRange {
        /// What was asked for.
        offset: Offset,
        /// The first offset that may be read.
        log_start: Offset,
        /// The first offset that may not.
        high_watermark: Offset,
    },
    /// Bytes on disk are not what was written; they are not served.
    #[error("{0}")]
    Corrupt(String),
    /// The log moved while it was read; the same may succeed at once.
    #[error("{0}")]
    Retry(String),
    /// The disk failed.
    #[error("{0}")]
    Storage(String),
}

impl Partition {
    /// Whole batches from `from` on, up to what is readable; at least one if there is any, though
    /// it be larger than `bytes_max`. The first may begin below `from`. Every checksum was verified.
    ///
    /// Serves whatever is committed here: only a ready leader knows that nothing newer is. From files
    /// it may give less, and it is for the caller to wait: see [`Partition::read_due`].
    ///
    /// # Errors
    /// See [`ReadError`].
    pub async fn read(&self, from: Offset, bytes_max: usize) -> Result<log::Read, ReadError> {
        self.read_for(None, from, bytes_max).await
    }

    /// As [`Partition::read`], for a reader that goes on and gives way to light writes: it takes `pause` to
    /// [`Partition::read_due`].
    ///
    /// # Errors
    /// See [`ReadError`].
    pub async fn read_giving_way(
        &self,
        pause: &mut ReadPause,
        from: Offset,
        bytes_max: usize,
    ) -> Result<log::Read, ReadError> {
        self.read_for(Some(pause), from, bytes_max).await
    }

    async fn read_for(
        &self,
        pause: Option<&mut ReadPause>,
        from: Offset,
        bytes_max: usize,
    ) -> Result<log::Read, ReadError> {
        let view = self.now();
        let Progress { log_start, high_watermark, .. } = view.progress;
        if from < log_start || from > high_watermark {
            return Err(ReadError::OutOfRange { offset: from, log_start, high_watermark });
        }
        if from >= view.readable {
            return Ok(log::Read { batches: Vec::new(), next: from });
        }
        // Whoever reads what has just come must not queue behind those who wait for a disk.
        let bytes_here = bytes_max.min(READ_HERE_BYTES_MAX);
        match self.replica.log.read_in_memory(from, view.readable, bytes_here) {
            Some(read) => Ok(read),
            None => self.read_files(pause, from, view.readable, bytes_max).await,
        }
    }

    async fn read_files(
        &self,
        pause: Option<&mut ReadPause>,
        from: Offset,
        readable: Offset,
        bytes_max: usize,
    ) -> Result<log::Read, ReadError> {
        let (log, began) = (Arc::clone(&self.replica.log), Instant::now());
        let bytes_max = self.reads.as_ref().map_or(bytes_max, |it| it.bytes_max().min(bytes_max));
        let bytes_max = bytes_max.min(self.bulk.read_bytes_max());
        let timed = move || {
            let at_work = Instant::now();
            (log.read(from, readable, bytes_max), at_work.elapsed())
        };
        let (read, took) = executor::read(&*self.executor, timed).await.map_err(storage)?;
        let read = read.map_err(|err| self.read_error(from, &err))?;
        if let Some(reads) = &self.reads {
            reads.count(read.bytes(), began);
        }
        if let Some(pause) = pause {
            self.bulk.charge(pause, FileRead { began, took, from, next: read.next, readable });
        }
        Ok(read)
    }

    /// Until when a consumer must wait before it reads at `from`; `None` when it need not, as for all that is in memory.
    ///
    /// That keeps to [`NodeConfig::read_rate_max`](crate::NodeConfig::read_rate_max), and by the `pause` of its last read to
    /// [`BulkLimits::read_percent`](crate::BulkLimits::read_percent). A pause may be over sooner, when more can be read.
    #[must_use]
    pub fn read_due(&self, pause: ReadPause, from: Offset) -> Option<Instant> {
        let readable = self.now().readable;
        let due = self.reads.as_ref().and_then(|reads| reads.due()).max(pause.until(readable));
        due.filter(|_| from < readable && !self.replica.log.is_in_memory(from))
    }

    /// Where the records end that were written under `term` or before it, at the latest; `None` in a log that never had any.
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

    /// The first record at or after `at`, if there is one: its offset and timestamp.
    ///
    /// # Errors
    /// See [`ReadError`].
    pub async fn offset_at(&self, at: Timestamp) -> Result<Option<(Offset, Timestamp)>, ReadError> {
        let view = self.now();
        let log = Arc::clone(&self.replica.log);
        let find = move || log.offset_at(at, view.progress.log_start..view.readable);
        let found = executor::read(&*self.executor, find).await.map_err(storage)?;
        // No offset was asked for that could be out of range.
        found.map_err(|err| self.read_error(Offset(u64::MAX), &err))
    }

    /// When the leader appended the record at `offset`; `None` at the end of what can be read.
    ///
    /// # Errors
    /// See [`ReadError`].
    pub async fn append_time_at(&self, offset: Offset) -> Result<Option<Timestamp>, ReadError> {
        let view = self.now();
        let Progress { log_start, high_watermark, .. } = view.progress;
        if offset < log_start || offset > high_watermark {
            return Err(ReadError::OutOfRange { offset, log_start, high_watermark });
        }
        let log = Arc::clone(&self.replica.log);
        let find = move || log.append_time_at(offset, view.readable);
        let found = executor::read(&*self.executor, find).await.map_err(storage)?;
        found.map_err(|err| self.read_error(offset, &err))
    }

    fn read_error(&self, offset: Offset, err: &log::Error) -> ReadError {
        match err.kind() {
            log::ErrorKind::Corrupt => {
                Suspect::tell(&self.suspects, self.replica.group, err);
                ReadError::Corrupt(err.to_string())
            }
            // Retention passed by between the look and the read.
            log::ErrorKind::Invalid | log::ErrorKind::Retry => {
                let Progress { log_start, high_watermark, .. } = *self.progress.borrow();
                if offset < log_start {
                    ReadError::OutOfRange { offset, log_start, high_watermark }
                } else {
                    ReadError::Retry(err.to_string())
                }
            }
            log::ErrorKind::Fatal => {
                self.replica.log.close_unreadable(err);
                ReadError::Storage(err.to_string())
            }
        }
    }
}

fn storage(err: std::io::Error) -> ReadError {
    ReadError::Storage(err.to_string())
}
