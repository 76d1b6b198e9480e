//! The broker's handle to a local partition replica.
//!
//! Writes go through a bounded queue to the partition's sequencer task, the only proposer of its
//! entries. Reads go directly to the log and stop at the high watermark. Retention is decided by
//! the leader and replicated as a trim command, so all replicas agree on the log start offset.

mod archive;
mod followers;
mod queues;
pub(crate) mod read;
mod remote_read;
mod retention;
pub(crate) mod sequencing;
pub(crate) mod settings;
mod transactions;
pub(crate) mod watermarks;
mod write_mode;

use std::fmt;
use std::future::Future;
use std::pin::Pin;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll};

use bytes::Bytes;
use tidelog_log::CacheBudget;
use tidelog_remote::RemoteLog;
use tidelog_state::partition::{Command, FirstSequence, Transactions, WriteState};
use tidelog_types::batch::Info;
use tidelog_types::opaque::Opaque;
use tidelog_types::sync::MutexExt;
use tidelog_types::{Offset, RaftGroupId, Timestamp, canary};
use tokio::sync::{mpsc, oneshot, watch};

use self::sequencing::requests::{
    Append, AppendKind, Appended, ControlRequest, ProposeError, Reply,
};
use self::settings::PartitionConfig;
use self::watermarks::Watermarks;
use crate::environment::executor::Executor;
use crate::link::peers::Peers;
use crate::replica::handle::replica_methods;
use crate::replica::{Rejected, Replica};
use crate::store::disk_space::DiskSpace;
use crate::store::machines::Progress;
use crate::store::suspect::Suspect;
use crate::store::tier::Tier;
use crate::throttle::background::BackgroundThrottle;
use crate::throttle::reads::ReadShare;

/// The maximum number of batches that may wait for a partition's leader to append them. Further
/// batches are rejected as overloaded.
pub(crate) const QUEUE_REQUESTS_MAX: usize = 1024;

/// A handle to a partition's replica. Clones refer to the same replica.
#[derive(Clone, Debug)]
pub struct Partition {
    pub(crate) replica: Opaque<Replica>,
    pub(crate) appends: mpsc::Sender<Append>,
    /// The queue for requests other than appends, such as advancing the log start offset. It is
    /// separate so that they don't wait behind throttled batches.
    pub(crate) controls: mpsc::Sender<ControlRequest>,
    /// Signals when the range of readable offsets changes. The offsets in this channel may be
    /// stale, so get the current ones from `progress` and the log.
    pub(crate) watermarks: watch::Receiver<Watermarks>,
    pub(crate) progress: watch::Receiver<Progress>,
    pub(crate) transactions: watch::Receiver<Arc<Transactions>>,
    pub(crate) has_queues: Arc<AtomicBool>,
    pub(crate) writes: watch::Receiver<Arc<WriteState>>,
    pub(crate) executor: Arc<dyn Executor>,
    pub(crate) config: Arc<Mutex<PartitionConfig>>,
    /// The wall-clock time of the last retention check. `None` if this replica was not the leader,
    /// or its clock had jumped ahead and so could not be used to expire records.
    pub(crate) cleaned_at: Arc<Mutex<Option<Timestamp>>>,
    /// The last compaction goal that this leader has seen all replicas reach. It only saves requests:
    /// a repair can undo compaction, so the leader asks again before tombstones start to expire.
    pub(crate) compacted_everywhere: Arc<Mutex<Offset>>,
    /// Held while a retention command for a partition with queues is in flight, and by
    /// [`Partition::pause_retention`]. It guards no data. It is held across `.await` because it orders
    /// two log commands: retention's and a redrive's.
    pub(crate) retention_turn: Arc<tokio::sync::Mutex<()>>,
    pub(crate) suspects: mpsc::Sender<Suspect>,
    pub(crate) space: watch::Receiver<DiskSpace>,
    /// The cache budget that all of the node's logs share.
    pub(crate) cache: Arc<CacheBudget>,
    /// This partition's share of the node's rate limit for disk reads. `None` if there is no limit.
    pub(crate) reads: Option<Arc<ReadShare>>,
    pub(crate) background: Arc<BackgroundThrottle>,
    pub(crate) tier: Arc<Tier>,
    /// `None` if the node has no object store.
    pub(crate) remote: Option<Arc<RemoteLog>>,
}

/// A future for the result of appending a queued batch. Dropping it does not cancel the append.
#[derive(Debug)]
pub struct PendingAppend(oneshot::Receiver<Result<Appended, ProposeError>>);

impl Future for PendingAppend {
    type Output = Result<Appended, ProposeError>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        Pin::new(&mut self.0).poll(cx).map(|answer| answer.unwrap_or(Err(ProposeError::Unknown)))
    }
}

impl Partition {
    replica_methods!();

    /// The id of the partition's Raft group.
    #[must_use]
    pub fn group(&self) -> RaftGroupId {
        self.replica.group
    }

    /// Watches the range of offsets that consumers can read from this replica.
    #[must_use]
    pub fn watch_watermarks(&self) -> watch::Receiver<Watermarks> {
        self.watermarks.clone()
    }

    /// Watches the replica's applied state.
    #[must_use]
    pub fn progress(&self) -> watch::Receiver<Progress> {
        self.progress.clone()
    }

    /// Returns the range of offsets that consumers can currently read from this replica.
    #[must_use]
    pub fn watermarks(&self) -> Watermarks {
        Watermarks::of(*self.progress.borrow(), &self.replica.log)
    }

    /// Queues a validated batch with its header `info`. Batches are appended in call order. The
    /// returned future resolves when the batch is committed and applied.
    ///
    /// A producer that the partition does not know may begin at `start`.
    ///
    /// `reservation` is the caller's memory reservation for the batch. It is released when the
    /// batch's result is known, even if the caller has dropped the future before then.
    ///
    /// # Errors
    /// Fails immediately with [`ProposeError::Overloaded`] if the queue is full or too much data is
    /// waiting for the disk, [`ProposeError::StorageFull`] if the disk is nearly full, and
    /// [`ProposeError::DiskHangs`] if the disk is not responding.
    pub fn enqueue(
        &self,
        batch: Bytes,
        info: Info,
        start: FirstSequence,
        reservation: impl fmt::Debug + Send + 'static,
    ) -> Result<PendingAppend, ProposeError> {
        self.enqueue_as(AppendKind::Plain(start), batch, info, Box::new(reservation))
    }

    /// Like [`Partition::enqueue`], but the batch is rejected with `CONDITION_FAILED` unless it would
    /// start at `base_offset`.
    ///
    /// # Errors
    /// As for [`Partition::enqueue`].
    pub fn enqueue_at(
        &self,
        base_offset: Offset,
        batch: Bytes,
        info: Info,
        reservation: impl fmt::Debug + Send + 'static,
    ) -> Result<PendingAppend, ProposeError> {
        self.enqueue_as(AppendKind::At(base_offset), batch, info, Box::new(reservation))
    }

    /// Whether this replica can take a write now: it is a ready leader, its disk takes records, and
    /// so do the disks of a quorum of voters that are up.
    #[must_use]
    pub fn is_writable(&self) -> bool {
        self.replica.can_commit(Peers::rejecting_records) && self.check_disk().is_ok()
    }

    fn check_disk(&self) -> Result<(), ProposeError> {
        match *self.space.borrow() {
            DiskSpace::Hangs => Err(ProposeError::DiskHangs),
            DiskSpace::Enough if !self.replica.log.waits_for_space() => {
                let full = self.replica.full_quorum();
                full.map_or(Ok(()), |full| {
                    Err(ProposeError::QuorumFull { nodes: Vec::from_iter(full) })
                })
            }
            _ => Err(ProposeError::StorageFull),
        }
    }

    fn enqueue_as(
        &self,
        kind: AppendKind,
        batch: Bytes,
        info: Info,
        reservation: Box<dyn fmt::Debug + Send>,
    ) -> Result<PendingAppend, ProposeError> {
        self.check_disk()?;
        if self.cache.is_overrun() {
            return Err(ProposeError::Overloaded);
        }
        let (reply, outcome) = oneshot::channel();
        let reply = Reply { outcome: reply, reservation };
        self.appends.try_send(Append { batch, info, kind, reply }).map_err(|err| match err {
            mpsc::error::TrySendError::Full(_) => ProposeError::Overloaded,
            mpsc::error::TrySendError::Closed(_) => ProposeError::NotLeader { hint: None },
        })?;
        Ok(PendingAppend(outcome))
    }

    /// Calls [`Partition::enqueue`] and waits for the result. Not cancel safe: the batch stays
    /// queued.
    ///
    /// # Errors
    /// See [`ProposeError`].
    pub async fn produce(&self, batch: Bytes, info: Info) -> Result<Appended, ProposeError> {
        self.enqueue(batch, info, FirstSequence::Zero, ())?.await
    }

    /// Waits until this node has applied everything that was committed before the call. Leader
    /// only.
    ///
    /// # Errors
    /// [`ProposeError::NotLeader`] if a quorum does not confirm that this node is the leader.
    pub async fn linearize(&self) -> Result<(), ProposeError> {
        if canary!(DeposedLeaderServes) {
            return Ok(());
        }
        self.replica.linearize().await.map_err(rejected)
    }

    /// Whether the followers could have elected another leader, because the process was paused or most of
    /// them are silent. A leader must then call [`Partition::linearize`] before it reports its high
    /// watermark, even if it still counts as ready.
    #[must_use]
    pub fn may_be_deposed(&self) -> bool {
        self.replica.may_be_deposed()
    }

    /// Records that a client waits for this partition, so that its election goes before those of
    /// idle partitions.
    pub fn expedite(&self) {
        self.replica.liveness.contact.want();
    }

    /// Advances the log start offset to `to`. Leader only.
    ///
    /// # Errors
    /// See [`ProposeError`].
    pub async fn trim(&self, to: Offset) -> Result<(), ProposeError> {
        self.command(Command::Trim { to }).await
    }

    /// Replicates a command and waits until this node has applied it. Leader only.
    ///
    /// # Errors
    /// See [`ProposeError`].
    pub(crate) async fn command(&self, command: Command) -> Result<(), ProposeError> {
        self.replicate(command.encode()).await
    }

    async fn replicate(&self, command: Vec<u8>) -> Result<(), ProposeError> {
        let (reply, outcome) = oneshot::channel();
        let control = ControlRequest::Command { command: command.into(), reply };
        self.controls.send(control).await.map_err(|_| ProposeError::NotLeader { hint: None })?;
        outcome.await.unwrap_or(Err(ProposeError::Unknown))
    }

    /// The size of the local log in bytes.
    #[must_use]
    pub fn log_bytes(&self) -> u64 {
        self.replica.log.bytes()
    }

    /// The size of an unfinished copy of the leader's records, which will replace the log.
    #[must_use]
    pub fn copy_bytes(&self) -> u64 {
        self.replica.log.copy_bytes()
    }

    /// Returns [`PartitionConfig::bytes_max`] if the retained records have reached it.
    #[must_use]
    pub fn reached_size_limit(&self) -> Option<u64> {
        let (config, log) = (self.config(), &self.replica.log);
        let bytes_max = config.bytes_max?;
        let mut start = self.progress.borrow().log_start;
        // Retention keeps at least its size, and cuts only at indexed offsets. The records that it
        // keeps because of this rounding must not count, or the partition could stay full for ever.
        if config.retention_bytes.is_some_and(|retained| retained <= bytes_max) {
            start = log.indexed_after(start);
        }
        (log.bytes_from(start) >= bytes_max).then_some(bytes_max)
    }

    /// Applies a change of the topic's configuration.
    pub fn set_config(&self, config: PartitionConfig) {
        self.replica.log.set_segment_bytes(config.segment_bytes);
        self.replica.log.set_durability(config.durability);
        *self.config.locked() = config;
    }

    /// The configuration that the partition was last given.
    pub(crate) fn config(&self) -> PartitionConfig {
        *self.config.locked()
    }
}

fn rejected(rejected: Rejected) -> ProposeError {
    match rejected {
        Rejected::NotLeader(hint) => ProposeError::NotLeader { hint },
        Rejected::Other(_) => ProposeError::Retry,
    }
}
