//! Gives a log a new first checkpoint, when it has lost both copies and has no other replica.

use std::sync::Arc;

use bytes::Bytes;
use tidelog_types::{LogIndex, RaftGroupId};

use super::checkpoint_backups::BACKUP;
use super::env::{Config, Env};
use super::recover::Purpose;
use super::{Log, lock, remove_files};
use crate::checkpoint::Checkpoint;
use crate::disk;
use crate::error::{Error, OpenError};
use crate::log_tail::LogTail;

impl Log {
    /// Like [`Log::open`], but ignores all checkpoints. The result is only good for reading batches, and
    /// for [`Log::replace_checkpoints`]. Blocks.
    ///
    /// # Errors
    /// As for [`Log::open`], if anything but a checkpoint is damaged.
    pub fn open_for_rebuild(
        env: Env,
        group: RaftGroupId,
        config: Config,
    ) -> Result<Arc<Self>, OpenError> {
        Ok(Self::open_for(env, group, config, Purpose::Rebuild)?.log)
    }

    /// The state of the log before its first Raft entry.
    #[must_use]
    pub fn first_tail(&self) -> LogTail {
        self.state().first_unreleased().head.log_tail
    }

    /// Makes `machine` the state at [`Log::first_tail`]. Deletes the later checkpoints, because every
    /// replica must reach its state by replaying the log from this one. Blocks.
    ///
    /// # Errors
    /// An I/O error.
    pub fn replace_checkpoints(&self, machine: Bytes) -> Result<(), Error> {
        let _maintenance = lock(&self.maintenance_lock);
        let (disk, frontier) = (&*self.env.disk, self.first_tail());
        let checkpoint = Checkpoint { index: frontier.next_index(), frontier, machine };
        if checkpoint.index == LogIndex::ZERO {
            return Err(Error::Refused { reason: "the log needs no checkpoint".to_owned() });
        }
        let (first, segments) = {
            let state = self.state();
            (state.first_unreleased().path_with("start"), state.segments.clone())
        };
        let replace = || {
            for segment in segments.iter().filter(|later| later.first_index() > checkpoint.index) {
                remove_files(disk, &segment.path, &["start", BACKUP])?;
            }
            disk.sync_dir(&self.dir)?;
            disk::replace(disk, &first, &checkpoint.encode())
        };
        replace().map_err(Error::io("write", &first))
    }
}
