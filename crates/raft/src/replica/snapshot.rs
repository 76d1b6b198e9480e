//! Serves and receives the records that belong to the snapshot of a compacted partition.
//!
//! The leader sends only the checkpoint. The follower fetches the records before openraft sees the
//! snapshot, so it never counts towards a quorum without them.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use tidelog_log::{self as log, CopiedLog, Log, RecordCopy};
use tidelog_types::batch::SharedBatch;
use tidelog_types::{LogIndex, NodeId, Offset, canary};
use tokio::sync::{Mutex, OwnedMutexGuard, watch};
use tokio::time::Instant;
use tonic::Status;

use super::Replica;
use crate::RepairError;
use crate::config::{SnapshotData, Vote};
use crate::environment::executor;
use crate::link::read_records::copy_snapshot;
use crate::sources::with_sources;
use crate::store::applier::as_snapshot;
use crate::store::disk_space::DiskSpace;
use crate::store::log_store::LogStore;
use crate::store::machines::Progress;

/// How long a partial copy waits for a leader to continue it.
const PARTIAL_COPY_TIMEOUT: Duration = Duration::from_secs(300);

pub(super) struct Snapshots {
    store: LogStore,
    progress: watch::Receiver<Progress>,
    partial: Arc<Mutex<Partial>>,
}

#[derive(Default)]
struct Partial {
    copy: Option<Box<RecordCopy>>,
    expires: Option<Instant>,
}

impl Snapshots {
    pub(super) fn new(store: LogStore, progress: watch::Receiver<Progress>) -> Self {
        Self { store, progress, partial: Arc::default() }
    }

    pub(super) async fn read_records(
        self: Arc<Self>,
        offsets: Range<Offset>,
        bytes_max: usize,
    ) -> Result<Vec<SharedBatch>, Status> {
        let end = offsets.end.min(self.progress.borrow().high_watermark);
        let read = move |log: &Log| log.read_shared(offsets.start, end, bytes_max);
        self.store.read(Duration::ZERO, read).await?.map_err(|err| match err {
            log::Error::OutOfRange { offset, log_start, .. } if offset < log_start => {
                Status::out_of_range(err.to_string())
            }
            _ => Status::unavailable(err.to_string()),
        })
    }
}

impl Replica {
    /// Installs the snapshot of the leader with `vote`, and returns this replica's vote.
    pub(super) async fn install_snapshot(
        self,
        vote: Vote,
        mut data: SnapshotData,
    ) -> Result<Vote, String> {
        if canary!(SnapshotWithoutRecords) {
            data.segments.clear();
        }
        if !data.segments.is_empty() {
            // openraft purges the log up to the snapshot, which must not delete the records.
            self.log.request_release(LogIndex::ZERO);
            let copied = self.copy_records(vote.leader_id.voted_for, &data).await;
            data.copy = copied.map_err(|err| with_sources(&err))?.map(Arc::new);
        }
        let snapshot = as_snapshot(data).map_err(|err| err.to_string())?;
        let snapshot = snapshot.ok_or("the snapshot covers no entries")?;
        let reply = self.raft.install_full_snapshot(vote, snapshot).await;
        reply.map(|reply| reply.vote).map_err(|err| err.to_string())
    }

    /// Returns `None` if the log already reaches the snapshot.
    async fn copy_records(
        &self,
        leader: NodeId,
        data: &SnapshotData,
    ) -> Result<Option<CopiedLog>, RepairError> {
        let partial = Arc::clone(&self.snapshots.partial).lock_owned().await;
        let last = data.checkpoint.frontier.last.unwrap_or_default();
        let held = self.blocking(move |log| log.position_of(last.index)).await?;
        if held == Some(last) || last.index < self.log.first_index() {
            return Ok(None);
        }
        // The task outlasts this call, which the leader cancels and repeats after a timeout.
        let fetching = tokio::spawn(self.clone().fetch_records(leader, data.clone(), partial));
        let mut partial = fetching.await.map_err(std::io::Error::other)??;
        let copy = partial.copy.take().expect("the task has stored the copy");
        let checkpoint = data.checkpoint.clone();
        self.blocking(move |_| copy.finish(checkpoint)).await.map(Some)
    }

    async fn fetch_records(
        mut self,
        leader: NodeId,
        data: SnapshotData,
        mut partial: OwnedMutexGuard<Partial>,
    ) -> Result<OwnedMutexGuard<Partial>, RepairError> {
        let peer = self.failover.peers.get(leader);
        let mut closing = self.closing.subscribe();
        let mut earlier = partial.copy.take().map(|copy| *copy);
        let lacks_space = |space: &DiskSpace| matches!(space, DiskSpace::VeryLow | DiskSpace::Full);
        let copied = tokio::select! {
            biased;
            _ = closing.wait_for(|closing| *closing) => Err(RepairError::NoHelp("the replica is closing".to_owned())),
            _ = self.space.wait_for(lacks_space) => Err(log::Error::Full.into()),
            copied = copy_snapshot(&peer, &*self.snapshots.store.executor, &self.log, &data, &mut earlier) => copied,
        };
        partial.expires = Some(Instant::now() + PARTIAL_COPY_TIMEOUT);
        partial.copy = earlier.map(Box::new);
        partial.copy = Some(Box::new(copied?));
        Ok(partial)
    }

    /// Deletes a copy that no leader has continued.
    pub(super) async fn expire_partial_copy(&self) -> Result<(), RepairError> {
        let Ok(mut partial) = self.snapshots.partial.try_lock() else { return Ok(()) };
        if partial.expires.take_if(|at| *at <= Instant::now()).is_none() {
            return Ok(());
        }
        let copy = partial.copy.take();
        Ok(executor::run(&*self.snapshots.store.executor, move || drop(copy)).await?)
    }

    pub(super) async fn blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Log) -> Result<T, log::Error> + Send + 'static,
    ) -> Result<T, RepairError> {
        let log = Arc::clone(&self.log);
        Ok(executor::run(&*self.snapshots.store.executor, move || work(&log)).await??)
    }
}
