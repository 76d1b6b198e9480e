//! The broker's handle to a local partition replica.
//!
//! Writes go through a bounded queue to the partition's sequencer task, the only proposer of its
//! entries. Reads go directly to the log and stop at the high watermark. Retention is decided by
//! the leader and replicated as a trim command, so all replicas agree on the log start offset.

mod read;

use std::fmt;
use std::future::Future;
use std::pin::Pin;
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use tidelog_log::{self as log, CacheBudget};
use tidelog_state::partition::{Command, CompactionPolicy};
use tidelog_types::batch::Info;
use tidelog_types::{Durability, canary};
use tidelog_types::{GroupId, NodeId, Offset, Term, Timestamp};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::{Instant, timeout};

pub use self::read::ReadError;
use crate::bulk::Bulk;
use crate::executor::Executor;
use crate::leadership::{Leadership, Role};
use crate::members::{MemberError, MemberStep, Target};
use crate::node::Suspect;
use crate::replica::{Campaigner, RaftStatus, Refused, Replica};
use crate::sequencing::{Append, Appended, Errand, ProposeError, Reply};
use crate::space::DiskSpace;
use crate::store::machines::Progress;
use crate::throttle::ReadShare;

/// The maximum number of requests queued for a partition's sequencer. Further batches are rejected
/// as overloaded.
pub(crate) const QUEUE_REQUESTS_MAX: usize = 1024;

/// The settings that a partition takes from its topic's configuration.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PartitionConfig {
    /// The size at which a segment rolls. Smaller segments mean more files, and larger ones make
    /// retention less precise.
    pub segment_bytes: u64,
    /// The age after which a closed segment may be deleted. `None` is unlimited.
    pub retention: Option<Duration>,
    /// The log size above which the oldest closed segments may be deleted. `None` is unlimited.
    pub retention_bytes: Option<u64>,
    /// The age at which a segment rolls even if it is not full.
    pub segment_age: Duration,
    /// The compaction policy, or `None` if the log is not compacted.
    pub compaction: Option<CompactionPolicy>,
    /// Whether an ack waits for fsync.
    pub durability: Durability,
    /// Whether no reassignment is in progress and no removed replica still has data. Tombstones are
    /// kept until then, because a removed replica that returns may not have seen them.
    pub is_settled: bool,
}

impl Default for PartitionConfig {
    fn default() -> Self {
        Self {
            segment_bytes: 64 * 1024 * 1024,
            retention: Some(Duration::from_secs(7 * 24 * 60 * 60)),
            retention_bytes: None,
            segment_age: Duration::from_secs(7 * 24 * 60 * 60),
            compaction: None,
            durability: Durability::Fsync,
            is_settled: true,
        }
    }
}

/// A source of up-to-date partition configurations, for decisions that must not use stale metadata.
pub trait Configs: Send + Sync + fmt::Debug + 'static {
    /// Waits until this node has every metadata change made before the call. Returns `false` if
    /// that cannot be confirmed.
    fn catch_up(&self) -> BoxFuture<'_, bool>;

    /// Returns a partition's configuration from the local metadata, or `None` if the partition
    /// doesn't exist.
    fn config(&self, group: GroupId) -> Option<PartitionConfig>;
}

/// How long to wait for a metadata refresh. It must be shorter than a partition's share of a
/// cleaning round.
const NEWS_PATIENCE: Duration = Duration::from_millis(500);

/// The maximum age of a metadata refresh when a partition deletes data. A shorter age makes a round
/// over many partitions refresh more often.
const NEWS_AGE_MAX: Duration = Duration::from_secs(1);

/// The latest configurations, during one round of cleaning or compaction. The metadata is refreshed
/// when the first partition is about to delete data, and again whenever it gets stale, since a
/// round may take hours.
#[derive(Debug, Default)]
pub(crate) struct Newest {
    configs: Option<Arc<dyn Configs>>,
    /// Whether the last refresh succeeded, and when it began.
    heard: tokio::sync::Mutex<Option<(bool, Instant)>>,
}

impl Newest {
    /// Without `configs`, each partition uses the configuration that it was last given.
    pub(crate) fn new(configs: Option<Arc<dyn Configs>>) -> Self {
        Self { configs, heard: tokio::sync::Mutex::default() }
    }

    /// Returns the latest configuration of `partition`, or `None` if it cannot be confirmed.
    pub(crate) async fn of(&self, partition: &Partition) -> Option<PartitionConfig> {
        let Some(configs) = &self.configs else { return Some(partition.config()) };
        let mut heard = self.heard.lock().await;
        let is_new = |(_, asked): &(bool, Instant)| asked.elapsed() < NEWS_AGE_MAX;
        let (there_are, _) = match heard.filter(is_new) {
            Some(heard) => heard,
            None => {
                let asked = Instant::now();
                let answer = timeout(NEWS_PATIENCE, configs.catch_up()).await;
                *heard.insert((answer.unwrap_or(false), asked))
            }
        };
        there_are.then(|| configs.config(partition.group())).flatten()
    }
}

/// The range of offsets that can currently be read from a local replica.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct View {
    /// The replica's applied state, including its log start offset and high watermark.
    pub progress: Progress,
    /// The end of the readable records (exclusive). It is the high watermark, or lower while this
    /// replica's disk lags behind the quorum.
    pub readable: Offset,
}

impl View {
    pub(crate) fn of(progress: Progress, log: &log::Log) -> Self {
        let written = log.written_end();
        let readable =
            if canary!(ReadAboveCommit) { written } else { progress.high_watermark.min(written) };
        Self { progress, readable }
    }
}

/// A handle to a partition's replica. Clones refer to the same replica.
#[derive(Clone, Debug)]
pub struct Partition {
    pub(crate) replica: Replica,
    pub(crate) appends: mpsc::Sender<Append>,
    /// Control requests have their own queue, so that they don't wait behind throttled batches.
    pub(crate) errands: mpsc::Sender<Errand>,
    /// Used only for notifications, since it may lag. `progress` and the log have the current
    /// values.
    pub(crate) view: watch::Receiver<View>,
    pub(crate) progress: watch::Receiver<Progress>,
    pub(crate) executor: Arc<dyn Executor>,
    pub(crate) config: Arc<Mutex<PartitionConfig>>,
    /// The time that the leader's last retention check used. `None` while its clock is not trusted.
    pub(crate) cleaned_at: Arc<Mutex<Option<Timestamp>>>,
    pub(crate) campaigner: Arc<dyn Campaigner>,
    pub(crate) suspects: mpsc::Sender<Suspect>,
    pub(crate) space: watch::Receiver<DiskSpace>,
    /// The cache budget that all of the node's logs share.
    pub(crate) cache: Arc<CacheBudget>,
    /// `None` if the read rate is unlimited.
    pub(crate) reads: Option<Arc<ReadShare>>,
    pub(crate) bulk: Arc<Bulk>,
}

/// The result of a queued batch. Dropping it does not cancel the append.
#[derive(Debug)]
pub struct PendingAppend(oneshot::Receiver<Result<Appended, ProposeError>>);

impl Future for PendingAppend {
    type Output = Result<Appended, ProposeError>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        Pin::new(&mut self.0).poll(cx).map(|answer| answer.unwrap_or(Err(ProposeError::Unknown)))
    }
}

impl Partition {
    /// The id of the partition's Raft group.
    #[must_use]
    pub fn group(&self) -> GroupId {
        self.replica.group
    }

    /// Watches this replica's role and its current leader.
    #[must_use]
    pub fn leadership(&self) -> watch::Receiver<Leadership> {
        self.replica.leadership.clone()
    }

    /// Watches the readable range.
    #[must_use]
    pub fn view(&self) -> watch::Receiver<View> {
        self.view.clone()
    }

    /// Watches the replica's applied state.
    #[must_use]
    pub fn progress(&self) -> watch::Receiver<Progress> {
        self.progress.clone()
    }

    /// Returns the current readable range.
    #[must_use]
    pub fn now(&self) -> View {
        View::of(*self.progress.borrow(), &self.replica.log)
    }

    /// Queues a validated batch with its header `info`. Batches are appended in call order. The
    /// future resolves when the batch is committed and applied. `room` is the caller's memory
    /// reservation for the batch. It is dropped at that point, even if the future was dropped
    /// earlier.
    ///
    /// # Errors
    /// Fails immediately with [`ProposeError::Overloaded`] if the queue is full or too much data is
    /// waiting for the disk, [`ProposeError::StorageFull`] if the disk is nearly full, and
    /// [`ProposeError::DiskHangs`] if the disk is not responding.
    pub fn enqueue(
        &self,
        batch: Bytes,
        info: Info,
        room: impl fmt::Debug + Send + 'static,
    ) -> Result<PendingAppend, ProposeError> {
        match *self.space.borrow() {
            DiskSpace::Hangs => return Err(ProposeError::DiskHangs),
            space if space > DiskSpace::Enough => return Err(ProposeError::StorageFull),
            _ if self.replica.log.waits_for_room() => return Err(ProposeError::StorageFull),
            _ if self.cache.is_overrun() => return Err(ProposeError::Overloaded),
            _ => {}
        }
        let (reply, outcome) = oneshot::channel();
        let reply = Reply::new(reply, room);
        self.appends.try_send(Append { batch, info, reply }).map_err(|err| match err {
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
        self.enqueue(batch, info, ())?.await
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
        self.replica.linearize().await.map_err(refused)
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
        let (reply, outcome) = oneshot::channel();
        let errand = Errand::Command { command, reply };
        self.errands.send(errand).await.map_err(|_| ProposeError::NotLeader { hint: None })?;
        outcome.await.unwrap_or(Err(ProposeError::Unknown))
    }

    /// Transfers leadership to `to`, or to another voter if `to` does not take over in time.
    ///
    /// # Errors
    /// See [`TransferError`].
    pub async fn transfer_leader(&self, to: NodeId) -> Result<(), TransferError> {
        transferred(self.replica.transfer(to, &*self.campaigner).await)
    }

    /// Makes one membership change towards `target`, which the caller must have read after this
    /// node was elected in `term`. Leader only. If cancelled, the next call finishes the change.
    ///
    /// # Errors
    /// See [`MemberError`].
    pub async fn step_towards(
        &self,
        term: Term,
        target: &Target,
    ) -> Result<MemberStep, MemberError> {
        self.replica.step_towards(term, target, &*self.campaigner).await
    }

    /// Returns the replica's Raft state, for diagnostics.
    #[must_use]
    pub fn raft_status(&self) -> RaftStatus {
        self.replica.status()
    }

    /// The size of the local log in bytes.
    #[must_use]
    pub fn log_bytes(&self) -> u64 {
        self.replica.log.bytes()
    }

    /// Applies a change of the topic's configuration.
    pub fn set_config(&self, config: PartitionConfig) {
        self.replica.log.set_segment_bytes(config.segment_bytes);
        self.replica.log.set_durability(config.durability);
        *self.config.lock().unwrap_or_else(PoisonError::into_inner) = config;
    }

    /// The configuration that the partition was last given.
    pub(crate) fn config(&self) -> PartitionConfig {
        *self.config.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the time that the last [`Partition::retain`] used, or `None` on a follower.
    /// Compaction reuses it, because every reading of a clock that has jumped ahead makes the jump
    /// guard trust it a little more.
    pub(crate) fn cleaned_at(&self) -> Option<Timestamp> {
        if self.replica.leadership.borrow().role != Role::Leader {
            return None;
        }
        *self.cleaned_at.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns a time that a correct clock has reached or is about to reach, as the jump guard's
    /// first reference. Zero if the log gives no hint.
    fn earlier(&self) -> Timestamp {
        let (segments, config) = (self.replica.log.segments(), self.config());
        let oldest = segments.first().map_or(0, |segment| segment.append_time.0);
        Timestamp(match (config.retention, config.compaction) {
            // The time when the oldest segment expires.
            (Some(retention), None) if oldest != 0 => {
                oldest.saturating_add(i64::try_from(retention.as_millis()).unwrap_or(i64::MAX))
            }
            // A compacted log keeps old segments forever, so use the newest closed one.
            (None, Some(_)) => {
                let newest = segments.iter().rev().nth(1).or(segments.last());
                newest.map_or(0, |segment| segment.append_time.0)
            }
            // With both policies, tombstones expire by the same reading. Prefer deleting late to
            // deleting early.
            _ => oldest,
        })
    }

    /// Returns the current time for retention, or `None` if this replica is not the leader or its
    /// clock has jumped.
    async fn time_to_clean(&self) -> Option<Timestamp> {
        if self.replica.leadership.borrow().role != Role::Leader {
            return None;
        }
        let (reply, admitted) = oneshot::channel();
        let earlier = self.earlier();
        self.errands.send(Errand::Retain { earlier, reply }).await.ok()?;
        admitted.await.ok().flatten()
    }

    /// Applies retention. Every replica rolls its active segment once all records in it have
    /// expired at the local time `here`. The leader also trims expired segments. A trim is
    /// irreversible, so the leader checks it against the latest configuration from `newest`.
    pub(crate) async fn retain(&self, newest: &Newest, here: Timestamp) {
        let (config, log) = (self.config(), &self.replica.log);
        // A segment rolls only with the next entry. In an idle partition, the leader must append
        // that entry itself.
        let lag_max = config.compaction.and_then(|policy| policy.lag_max);
        let age = config.retention.into_iter().chain(lag_max).min();
        let lacks_entry = age.is_some_and(|age| log.roll_expired(age, here));
        if !log.has_closed() && config.compaction.is_none() && !lacks_entry {
            return;
        }
        let now = self.time_to_clean().await;
        *self.cleaned_at.lock().unwrap_or_else(PoisonError::into_inner) = now;
        if self.replica.leadership.borrow().role != Role::Leader {
            return;
        }
        // If the clock is not trusted, apply only the size limit.
        let by = now.unwrap_or(Timestamp(i64::MIN));
        let due = |config: PartitionConfig| {
            let to = log.retention(by, config.retention, config.retention_bytes);
            to.filter(|to| *to > self.progress.borrow().log_start)
        };
        let to = match due(config) {
            Some(_) => newest.of(self).await.and_then(due),
            None => None,
        };
        // A trim to offset 0 deletes nothing, but its entry rolls the segment.
        if let Some(to) = to.or((lacks_entry && now.is_some()).then_some(Offset::ZERO))
            && let Err(err) = self.trim(to).await
        {
            // The next round retries, on this leader or the next.
            tracing::debug!(group = %self.replica.group, %err, "cannot apply retention");
        }
    }
}

/// Why a leadership transfer failed or could not be confirmed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum TransferError {
    /// This node is not the leader.
    #[error("this broker is not the leader")]
    NotLeader {
        /// The current leader, if known.
        hint: Option<NodeId>,
    },
    /// Another failure, described in one line.
    #[error("{0}")]
    Failed(String),
}

pub(crate) fn transferred(result: Result<(), Refused>) -> Result<(), TransferError> {
    result.map_err(|refused| match refused {
        Refused::NotLeader(hint) => TransferError::NotLeader { hint },
        Refused::Other(reason) => TransferError::Failed(reason),
    })
}

fn refused(refused: Refused) -> ProposeError {
    match refused {
        Refused::NotLeader(hint) => ProposeError::NotLeader { hint },
        Refused::Other(_) => ProposeError::Retry,
    }
}
