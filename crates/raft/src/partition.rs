//! A partition's replica on this node, as the broker uses it.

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

/// Requests that may wait for a partition's sequencer; beyond, it is overloaded.
pub(crate) const QUEUE_REQUESTS_MAX: usize = 1024;

/// What a partition is told by its topic's configuration.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PartitionConfig {
    /// Size at which a segment is closed. Smaller: more files. Larger: retention is coarser.
    pub segment_bytes: u64,
    /// Age after which a closed segment may go; `None` keeps all.
    pub retention: Option<Duration>,
    /// Size beyond which the oldest closed segments may go; `None` keeps all.
    pub retention_bytes: Option<u64>,
    /// Age at which a segment is closed, though it is not full.
    pub segment_age: Duration,
    /// How the log is compacted, if it is.
    pub compaction: Option<CompactionPolicy>,
    /// What an ack means.
    pub durability: Durability,
    /// Whether the replicas are where they should be, and none is left elsewhere: one that is not asked
    /// any more, and may come back, keeps tombstones where they are.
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

/// Knows what partitions are told by now, not only what this node has heard of it.
pub trait Configs: Send + Sync + fmt::Debug + 'static {
    /// Waits until every change shows here that was made before the call; `false` when nobody can tell.
    fn catch_up(&self) -> BoxFuture<'_, bool>;

    /// The configuration of a partition as it shows here; `None` when there is no such partition.
    fn config(&self, group: GroupId) -> Option<PartitionConfig>;
}

/// How long news of configurations are waited for: less than a partition may take of a round of cleaning.
const NEWS_PATIENCE: Duration = Duration::from_millis(500);

/// How old news may be when a partition is about to lose something. Shorter: a round over many partitions asks often.
const NEWS_AGE_MAX: Duration = Duration::from_secs(1);

/// The configurations that hold in a round over all partitions. News are asked for when the first one is about to lose
/// something, and again when they have become old: a round may take hours.
#[derive(Debug, Default)]
pub(crate) struct Newest {
    configs: Option<Arc<dyn Configs>>,
    /// Whether there was an answer, and when it was asked for.
    heard: tokio::sync::Mutex<Option<(bool, Instant)>>,
}

impl Newest {
    /// Without `configs`, what partitions were told last counts.
    pub(crate) fn new(configs: Option<Arc<dyn Configs>>) -> Self {
        Self { configs, heard: tokio::sync::Mutex::default() }
    }

    /// What holds for `partition`; `None` when nobody can tell.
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

/// What can be read of a partition here and now.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct View {
    /// What the replica has applied.
    pub progress: Progress,
    /// The first offset that may not be read yet: the high watermark, or less while this replica's
    /// own disk is behind its quorum's.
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

/// A partition's replica. Clones share it.
#[derive(Clone, Debug)]
pub struct Partition {
    pub(crate) replica: Replica,
    pub(crate) appends: mpsc::Sender<Append>,
    /// For all but batches: it must not wait behind those of a partition that gives way.
    pub(crate) errands: mpsc::Sender<Errand>,
    /// For waking up; what is true now is in `progress` and in the log.
    pub(crate) view: watch::Receiver<View>,
    pub(crate) progress: watch::Receiver<Progress>,
    pub(crate) executor: Arc<dyn Executor>,
    pub(crate) config: Arc<Mutex<PartitionConfig>>,
    /// The time by which the log was cleaned last, on its leader; `None` while its clock is not to be
    /// believed.
    pub(crate) cleaned_at: Arc<Mutex<Option<Timestamp>>>,
    pub(crate) campaigner: Arc<dyn Campaigner>,
    pub(crate) suspects: mpsc::Sender<Suspect>,
    pub(crate) space: watch::Receiver<DiskSpace>,
    /// What the node's logs hold in memory.
    pub(crate) cache: Arc<CacheBudget>,
    /// `None` where reads have no rate.
    pub(crate) reads: Option<Arc<ReadShare>>,
    pub(crate) bulk: Arc<Bulk>,
}

/// A batch on its way. Its place is fixed; dropping this only forgets the outcome.
#[derive(Debug)]
pub struct PendingAppend(oneshot::Receiver<Result<Appended, ProposeError>>);

impl Future for PendingAppend {
    type Output = Result<Appended, ProposeError>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        Pin::new(&mut self.0).poll(cx).map(|answer| answer.unwrap_or(Err(ProposeError::Unknown)))
    }
}

impl Partition {
    /// The Raft group.
    #[must_use]
    pub fn group(&self) -> GroupId {
        self.replica.group
    }

    /// Who leads, as it changes.
    #[must_use]
    pub fn leadership(&self) -> watch::Receiver<Leadership> {
        self.replica.leadership.clone()
    }

    /// What can be read, as it moves.
    #[must_use]
    pub fn view(&self) -> watch::Receiver<View> {
        self.view.clone()
    }

    /// What the replica has applied, as it moves.
    #[must_use]
    pub fn progress(&self) -> watch::Receiver<Progress> {
        self.progress.clone()
    }

    /// What can be read at this moment.
    #[must_use]
    pub fn now(&self) -> View {
        View::of(*self.progress.borrow(), &self.replica.log)
    }

    /// Queues one whole batch that was checked, and `info` is its head. The order of the calls is
    /// the order in the log. The future resolves once the batch is durable at a quorum and applied.
    /// `room`, whatever the caller has lent to the batch, is dropped then, whether anybody waits or not.
    ///
    /// # Errors
    /// At once: [`ProposeError::Overloaded`] when the queue is full or too much waits for the disk,
    /// [`ProposeError::StorageFull`] when that nearly is, [`ProposeError::DiskHangs`] when it does not answer.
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

    /// [`Partition::enqueue`] and its outcome in one. Not cancel safe: the batch stays queued.
    ///
    /// # Errors
    /// See [`ProposeError`].
    pub async fn produce(&self, batch: Bytes, info: Info) -> Result<Appended, ProposeError> {
        self.enqueue(batch, info, ())?.await
    }

    /// Waits until everything committed before the call is applied here. Leader only.
    ///
    /// # Errors
    /// [`ProposeError::NotLeader`] when a quorum does not confirm this node.
    pub async fn linearize(&self) -> Result<(), ProposeError> {
        if canary!(DeposedLeaderServes) {
            return Ok(());
        }
        self.replica.linearize().await.map_err(refused)
    }

    /// Raises the log start to `to`. Leader only.
    ///
    /// # Errors
    /// See [`ProposeError`].
    pub async fn trim(&self, to: Offset) -> Result<(), ProposeError> {
        self.command(Command::Trim { to }).await
    }

    /// Has all replicas do something. Leader only.
    ///
    /// # Errors
    /// See [`ProposeError`].
    pub(crate) async fn command(&self, command: Command) -> Result<(), ProposeError> {
        let (reply, outcome) = oneshot::channel();
        let errand = Errand::Command { command, reply };
        self.errands.send(errand).await.map_err(|_| ProposeError::NotLeader { hint: None })?;
        outcome.await.unwrap_or(Err(ProposeError::Unknown))
    }

    /// Hands leadership to `to`, or to another voter when that one does not take it.
    ///
    /// # Errors
    /// [`ProposeError::NotLeader`] on another node; a sentence when nobody took it.
    pub async fn transfer_leader(&self, to: NodeId) -> Result<(), TransferError> {
        transferred(self.replica.transfer(to, &*self.campaigner).await)
    }

    /// Takes one step towards `target`, which must have been asked for after this node was elected in
    /// `term`. Leader only. Cancelling may leave the change half done; the next step finishes it.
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

    /// Where Raft stands.
    #[must_use]
    pub fn raft_status(&self) -> RaftStatus {
        self.replica.status()
    }

    /// Bytes of the log on this node's disk.
    #[must_use]
    pub fn log_bytes(&self) -> u64 {
        self.replica.log.bytes()
    }

    /// Follows a change of the topic's configuration.
    pub fn set_config(&self, config: PartitionConfig) {
        self.replica.log.set_segment_bytes(config.segment_bytes);
        self.replica.log.set_durability(config.durability);
        *self.config.lock().unwrap_or_else(PoisonError::into_inner) = config;
    }

    /// What the topic's configuration says.
    pub(crate) fn config(&self) -> PartitionConfig {
        *self.config.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The time of the last [`Partition::retain`], on the leader only: one look at the clock serves both,
    /// for each that is too far ahead is believed a little more.
    pub(crate) fn cleaned_at(&self) -> Option<Timestamp> {
        if self.replica.leadership.borrow().role != Role::Leader {
            return None;
        }
        *self.cleaned_at.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// A time that has passed by any clock that is right, or is about to; zero when nothing tells.
    fn earlier(&self) -> Timestamp {
        let (segments, config) = (self.replica.log.segments(), self.config());
        let oldest = segments.first().map_or(0, |segment| segment.append_time.0);
        Timestamp(match (config.retention, config.compaction) {
            // When the oldest segment is due.
            (Some(retention), None) if oldest != 0 => {
                oldest.saturating_add(i64::try_from(retention.as_millis()).unwrap_or(i64::MAX))
            }
            // Old ones stay for good, so the newest that is closed.
            (None, Some(_)) => {
                let newest = segments.iter().rev().nth(1).or(segments.last());
                newest.map_or(0, |segment| segment.append_time.0)
            }
            // Also where tombstones go by the same look at the clock: slowly rather than too early.
            _ => oldest,
        })
    }

    /// The time by which to clean; on the leader only, while its clock is to be believed.
    async fn time_to_clean(&self) -> Option<Timestamp> {
        if self.replica.leadership.borrow().role != Role::Leader {
            return None;
        }
        let (reply, admitted) = oneshot::channel();
        let earlier = self.earlier();
        self.errands.send(Errand::Retain { earlier, reply }).await.ok()?;
        admitted.await.ok().flatten()
    }

    /// Closes the segment that takes entries once retention keeps nothing of it by the clock here, which shows `here`.
    /// On the leader: trims what retention no longer keeps. For good, so it is not done by what this node has heard
    /// of the topic, which may have changed since, but by what `newest` tells.
    pub(crate) async fn retain(&self, newest: &Newest, here: Timestamp) {
        let (config, log) = (self.config(), &self.replica.log);
        // The next entry begins another segment then. Where nothing is written any more it must come from here.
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
        // Too many bytes are so by any clock.
        let by = now.unwrap_or(Timestamp(i64::MIN));
        let due = |config: PartitionConfig| {
            let to = log.retention(by, config.retention, config.retention_bytes);
            to.filter(|to| *to > self.progress.borrow().log_start)
        };
        let to = match due(config) {
            Some(_) => newest.of(self).await.and_then(due),
            None => None,
        };
        // An entry that trims nothing begins a segment, too.
        if let Some(to) = to.or((lacks_entry && now.is_some()).then_some(Offset::ZERO))
            && let Err(err) = self.trim(to).await
        {
            // The next round asks again, here or on the next leader.
            tracing::debug!(group = %self.replica.group, %err, "retention was not applied");
        }
    }
}

/// Why leadership stayed where it was, or may have.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum TransferError {
    /// Another node leads.
    #[error("not the leader")]
    NotLeader {
        /// Who does, when known.
        hint: Option<NodeId>,
    },
    /// The reason in one line.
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
