//! Serves and receives the records that belong to the snapshot of a compacted partition.
//!
//! The leader sends only the checkpoint. The follower fetches the records before openraft sees the
//! snapshot, so it never counts towards a quorum without them.
//!
//! The copy is written beside the old log. If only one of them fits, the follower first deletes its closed
//! segments, provided that a majority has a complete log without it. The end of its log stays, so its
//! votes remain safe.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use tidelog_log::{self as log, CopiedLog, Log, RecordCopy};
use tidelog_types::batch::SharedBatch;
use tidelog_types::{LogIndex, NodeId, Offset, canary, with_sources};
use tokio::sync::{Mutex, OwnedMutexGuard, watch};
use tokio::time::{Instant, sleep};
use tonic::Status;
use tracing::warn;

use super::Replica;
use crate::RepairError;
use crate::config::{SnapshotData, Vote};
use crate::environment::executor;
use crate::link::read_records::copy_snapshot;
use crate::store::applier::as_snapshot;
use crate::store::log_store::LogStore;
use crate::store::machines::Progress;
use crate::store::membership_codec;
use crate::store::space_budget::{SpaceBudget, Work};

/// How long a partial copy waits for a leader to continue it.
const PARTIAL_COPY_TIMEOUT: Duration = Duration::from_secs(300);

/// How often a follower that has deleted its segments tries to start the copy, and the delay between
/// the attempts. The deletion and the next measurement of the disk take a moment.
const ROOM_ATTEMPTS: u32 = 20;
const ROOM_DELAY: Duration = Duration::from_millis(250);

pub(super) struct Snapshots {
    store: LogStore,
    progress: watch::Receiver<Progress>,
    partial: Arc<Mutex<Partial>>,
    budget: Arc<SpaceBudget>,
}

#[derive(Default)]
struct Partial {
    copy: Option<Box<RecordCopy>>,
    expires: Option<Instant>,
}

impl Snapshots {
    pub(super) fn new(
        store: LogStore,
        progress: watch::Receiver<Progress>,
        budget: Arc<SpaceBudget>,
    ) -> Self {
        Self { store, progress, partial: Arc::default(), budget }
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
        self,
        leader: NodeId,
        data: SnapshotData,
        mut partial: OwnedMutexGuard<Partial>,
    ) -> Result<OwnedMutexGuard<Partial>, RepairError> {
        let mut closing = self.closing.subscribe();
        let mut earlier = partial.copy.take().map(|copy| *copy);
        let before = earlier.as_ref().map(RecordCopy::offsets);
        let copied = tokio::select! {
            biased;
            _ = closing.wait_for(|closing| *closing) => Err(RepairError::NoHelp("the replica is closing".to_owned())),
            copied = self.copy_within_budget(leader, &data, &mut earlier) => copied,
        };
        self.start.set_discarding(false);
        if copied.is_ok() || earlier.as_ref().map(RecordCopy::offsets) != before {
            partial.expires = Some(Instant::now() + PARTIAL_COPY_TIMEOUT);
        }
        partial.copy = earlier.map(Box::new);
        partial.copy = Some(Box::new(copied?));
        Ok(partial)
    }

    async fn copy_within_budget(
        &self,
        leader: NodeId,
        data: &SnapshotData,
        earlier: &mut Option<RecordCopy>,
    ) -> Result<RecordCopy, RepairError> {
        let (peer, executor) = (self.failover.peers.get(leader), &*self.snapshots.store.executor);
        let mut attempts = 0;
        loop {
            let mut space = self.snapshots.budget.open(self.group, Work::Copy);
            let refusal =
                match copy_snapshot(&peer, executor, &self.log, data, earlier, &mut space).await {
                    Err(RepairError::NoSpace(refusal)) if attempts < ROOM_ATTEMPTS => refusal,
                    copied => return copied,
                };
            drop(space);
            if attempts == 0 {
                let closed: u64 =
                    self.log.segments().iter().rev().skip(1).map(|old| old.bytes).sum();
                if !refusal.needs_freed(closed) || !self.is_dispensable(data).await {
                    return Err(refusal.into());
                }
                warn!(group = %self.group, bytes = closed, "deleting a replica's segments to make room for its copy");
                self.start.set_discarding(true);
            }
            attempts += 1;
            self.clean().await;
            sleep(ROOM_DELAY).await;
        }
    }

    /// Whether a majority of the voters, without this replica, has all the records of `snapshot`.
    async fn is_dispensable(&self, snapshot: &SnapshotData) -> bool {
        let checkpoint = &snapshot.checkpoint;
        let Ok(stored) = membership_codec::decode_stored(&mut &checkpoint.machine[..]) else {
            return false;
        };
        let others = stored.voter_ids().filter(|voter| *voter != self.me);
        let complete = self.complete_among(Vec::from_iter(others), checkpoint.index).await;
        let sets = stored.membership().get_joint_config();
        sets.iter().all(|voters| voters.intersection(&complete).count() * 2 > voters.len())
    }

    /// Whether a copy that will replace the log has begun.
    pub(crate) fn is_copying(&self) -> bool {
        self.log.is_copying() || self.snapshots.partial.try_lock().is_err()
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
