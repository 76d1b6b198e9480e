//! Reads a partition's archive by offset and by time.
//!
//! A read goes from the manifest through at most one page and one footer to a block. All of them are
//! cached, and their downloads continue without the reader. So a caller that must not wait can poll a
//! read once, drop it, and try again later.

mod damage;
mod locate;
mod prefetch;
mod retention;

use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use tidelog_state::archive::{Archive, Manifest, ObjectId};
use tidelog_types::sync::MutexExt;
use tidelog_types::{Offset, RaftGroupId, Timestamp};
use tokio::time::Instant;
use tracing::{error, warn};

use self::damage::Findings;
use self::locate::Location;
use crate::{Block, Bucket, Error};

/// How long a failed read is reported, and how often the same failure is logged.
const PROBLEM_TIME: Duration = Duration::from_secs(60);

/// One replica's reader of its archive.
#[derive(Debug)]
pub struct RemoteLog {
    bucket: Arc<Bucket>,
    group: RaftGroupId,
    /// The last manifest that was used. Its rows stay valid while later ones are added.
    manifest: Mutex<Option<(ObjectId, Arc<Manifest>)>>,
    problem: Mutex<Option<(Error, Instant)>>,
    findings: Mutex<Findings>,
}

/// What a reader will do next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Access {
    /// It needs only this read.
    Once,
    /// It continues up to this offset, so later blocks are prefetched.
    Until(Offset),
}

impl RemoteLog {
    /// Creates the reader of a partition.
    #[must_use]
    pub fn new(bucket: Arc<Bucket>, group: RaftGroupId) -> Arc<Self> {
        Arc::new(Self {
            bucket,
            group,
            manifest: Mutex::default(),
            problem: Mutex::default(),
            findings: Mutex::default(),
        })
    }

    /// Waits until a read at `from` needs no download, or fails at once.
    pub async fn ready(&self, archive: &Archive, from: Offset) {
        drop(self.fetch(archive, from).await);
    }

    /// Reads the batch that has `from`, and those after it in its block that fit in `bytes_max`.
    pub async fn read(
        self: &Arc<Self>,
        archive: &Archive,
        from: Offset,
        bytes_max: usize,
        access: Access,
    ) -> Result<Block, Error> {
        let read = self.fetch(archive, from).await.and_then(|(at, payload)| {
            let block = Block::decode(payload, from, bytes_max);
            let block = block.ok_or_else(|| Error::corrupt(&at.key.0, "a block is malformed"))?;
            Ok((at, block))
        });
        let (at, block) = self
            .observe(archive, read)
            .inspect_err(|err| self.note_damage(from..from.next(), err))?;
        if let Access::Until(end) = access
            && let Some(run) = self.bucket.blocks.take_run(&at.key)
        {
            tokio::spawn(Arc::clone(self).prefetch(*archive, at.extent.end..end, run));
        }
        if !matches!(access, Access::Until(end) if block.end() < Some(at.extent.end.min(end))) {
            self.bucket.blocks.unpin(&at.key);
        }
        Ok(match archive.adopted {
            Some((_, term)) if at.is_adopted => block.adopted_in(term),
            _ => block,
        })
    }

    /// The start of the first block from `from` on that has a timestamp of at least `time`, if that is
    /// below `end`.
    pub async fn block_with_time(
        &self,
        archive: &Archive,
        from: Offset,
        end: Offset,
        time: Timestamp,
    ) -> Result<Option<Offset>, Error> {
        if from >= end || (end <= archive.extent.end && archive.extent.max_timestamp < time) {
            return Ok(None);
        }
        let found = self.observe(archive, self.find(archive, from..end, time).await)?;
        Ok(found.map(|at| at.extent.start.max(from)))
    }

    /// When the first batch of the block that has `offset` was appended. This downloads no records.
    pub async fn append_time(&self, archive: &Archive, offset: Offset) -> Result<Timestamp, Error> {
        Ok(self.observe(archive, self.locate(archive, offset).await)?.extent.first_append)
    }

    /// Why a recent read has failed.
    #[must_use]
    pub fn problem(&self) -> Option<Error> {
        self.problem
            .locked()
            .clone()
            .filter(|(_, time)| time.elapsed() < PROBLEM_TIME)
            .map(|(err, _)| err)
    }

    async fn fetch(&self, archive: &Archive, from: Offset) -> Result<(Location, Bytes), Error> {
        let at = self.locate(archive, from).await?;
        let payload =
            self.bucket.blocks.get(&at.key, at.extent.bytes, || at.download(&self.bucket)).await?;
        Ok((at, payload))
    }

    /// Logs and remembers a failure.
    fn observe<T>(&self, archive: &Archive, result: Result<T, Error>) -> Result<T, Error> {
        let Err(err) = &result else {
            self.problem.locked().take_if(|(err, _)| !err.is_damage());
            return result;
        };
        if err.is_damage() && self.forget_old_manifest(archive) {
            return Err(Error::Unavailable(format!(
                "{err}, but a newer manifest may have replaced it"
            )));
        }
        self.bucket.counters().damaged_reads.fetch_add(err.is_damage().into(), Ordering::Relaxed);
        if self.problem().is_none_or(|known| err.is_damage() && !known.is_damage()) {
            *self.problem.locked() = Some((err.clone(), Instant::now()));
            if err.is_damage() {
                error!(group = %self.group, %err, "cannot read archived records: run `tidelog remote check --read`");
            } else {
                warn!(group = %self.group, %err, "cannot read from the object store");
            }
        }
        result
    }
}
