//! openraft's state machine over one of ours: applies committed entries, hands the log a start
//! point for each new segment, and serves and installs start points as snapshots.
//!
//! State lives in memory. What a restart needs is in the start points, which hold the machine as it
//! was at the segment's beginning; the entries after it are applied again.

use std::fmt;
use std::io;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use bytes::{BufMut, Bytes, BytesMut};
use futures_util::{Stream, StreamExt};
use openraft::entry::RaftEntry;
use openraft::storage::{EntryResponder, RaftStateMachine};
use openraft::{EntryPayload, RaftSnapshotBuilder};
use tidelog_log::{Error, Frontier, Log, StartPoint};
use tidelog_state::partition;
use tidelog_types::{LogIndex, LogPosition, Offset, canary, failpoint};
use tokio::sync::oneshot;
use tracing::debug;

use crate::config::{
    Entry, LogId, Outcome, Snapshot, SnapshotMeta, StoredMembership, TypeConfig, log_id, position,
};
use crate::executor::Executor;
use crate::membership;
use crate::space;
use crate::store::log_store::LogStore;

/// How long a damaged start point is waited for. That of the metadata, and of a replica without others, nobody mends.
const START_PATIENCE: Duration = Duration::from_secs(5);

/// A deterministic machine of ours, as the applier drives it.
pub(crate) trait Machine: Send + Sync + 'static {
    /// Applies one committed entry.
    fn apply(&mut self, entry: &Entry) -> io::Result<Outcome>;
    /// The whole state in bytes.
    fn encode(&self) -> Vec<u8>;
    /// Replaces the state.
    fn restore(&mut self, bytes: &[u8]) -> io::Result<()>;
    /// Makes the state visible after a run of entries.
    fn publish(&mut self);
    /// Offset below which nothing need be kept; `None` keeps only what follows the newest start.
    fn retained_from(&self) -> Option<Offset>;
    /// The partition state, if this is the machine of a partition.
    fn partition(&self) -> Option<&partition::Machine> {
        None
    }
}

/// A Raft group's state machine and its position in the log.
///
/// The machine is boxed because openraft is generic over this type: a type parameter would compile
/// all of openraft once for each kind of machine.
pub(crate) struct Applier {
    log: Arc<Log>,
    executor: Arc<dyn Executor>,
    /// Reads start points.
    store: LogStore,
    pub(crate) machine: Box<dyn Machine>,
    pub(crate) applied: Option<LogPosition>,
    /// The log's frontier right after `applied`.
    frontier: Frontier,
    membership: StoredMembership,
    /// The last snapshot that was built or installed: the engine counts on it. Shared with builders.
    snapshot: Arc<Mutex<Option<Current>>>,
}

/// Where the engine's snapshot is.
#[derive(Clone, Debug)]
enum Current {
    /// The start point of the segment that begins here.
    Segment(LogIndex),
    /// A start point of the leader, at which no segment begins here: this log held its position already.
    Installed(StartPoint),
}

impl Current {
    fn set(current: &Mutex<Option<Self>>, new: Self) {
        *current.lock().unwrap_or_else(PoisonError::into_inner) = Some(new);
    }
}

impl fmt::Debug for Applier {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Applier").field("applied", &self.applied).finish_non_exhaustive()
    }
}

impl Applier {
    /// The machine as the newest start point of the log has it; the engine applies what follows.
    pub(crate) fn open(store: LogStore, machine: Box<dyn Machine>) -> io::Result<Self> {
        let (log, executor) = store.parts();
        let start = log.newest_start().map_err(io::Error::other)?;
        let mut applier = Self {
            log,
            executor,
            store,
            machine,
            applied: None,
            frontier: Frontier::default(),
            membership: StoredMembership::default(),
            snapshot: Arc::default(),
        };
        if let Some(start) = start {
            applier.restore(&start)?;
        }
        Ok(applier)
    }

    fn restore(&mut self, start: &StartPoint) -> io::Result<()> {
        let mut rest = &start.machine[..];
        self.membership = membership::decode_stored(&mut rest).map_err(io::Error::other)?;
        self.machine.restore(rest)?;
        self.machine.publish();
        self.applied = start.frontier.last;
        self.frontier = start.frontier;
        Ok(())
    }

    /// The membership in force and the machine, as they stand in a start point.
    pub(crate) fn encode(&self) -> Bytes {
        let membership = membership::encode_stored(&self.membership);
        let machine = self.machine.encode();
        let mut bytes = BytesMut::with_capacity(membership.len() + machine.len());
        bytes.put_slice(&membership);
        bytes.put_slice(&machine);
        bytes.freeze()
    }

    fn apply_entry(&mut self, entry: &Entry) -> io::Result<Outcome> {
        let at = entry.position();
        if self.log.starts_at(at.index) {
            let machine = self.encode();
            let frontier = self.frontier;
            let start = StartPoint { index: at.index, frontier, machine };
            self.log.put_start(start).map_err(io::Error::other)?;
        }
        if let EntryPayload::Membership(members) = &entry.payload {
            self.membership = StoredMembership::new(Some(entry.log_id()), members.clone());
        }
        let outcome = self.machine.apply(entry)?;
        if let Some(header) = &entry.header {
            self.frontier = header.frontier();
        }
        self.applied = Some(at);
        Ok(outcome)
    }

    /// The segment whose start point a snapshot would hold now: the oldest one still needed.
    fn snapshot_index(&self) -> Option<LogIndex> {
        let retained = self.machine.retained_from().filter(|_| !canary!(PurgeTakesRetained));
        let keep_from = retained.unwrap_or(Offset(u64::MAX));
        // The very beginning of a log counts as started: it needs no start point, and has none. It
        // must stay in the choice all the same, or a later segment would pass for the oldest
        // needed one and take records with it that nobody trimmed.
        let segments = self.log.segments();
        let mut needed = segments.iter().rev().filter(|segment| segment.base_offset <= keep_from);
        let oldest = needed.find(|segment| segment.started)?;
        (oldest.first_index > LogIndex::ZERO).then_some(oldest.first_index)
    }

    /// Whether segments at the log's beginning could go.
    pub(crate) fn purge_due(&self) -> bool {
        let first = self.log.first_index();
        self.snapshot_index().is_some_and(|index| index > first)
    }
}

/// A start point as openraft's snapshot; `None` at the very beginning of a log.
pub(crate) fn as_snapshot(start: StartPoint) -> io::Result<Option<Snapshot>> {
    let Some(last) = start.frontier.last else { return Ok(None) };
    let membership =
        membership::decode_stored(&mut &start.machine[..]).map_err(io::Error::other)?;
    let meta = SnapshotMeta { last_log_id: Some(log_id(last)), last_membership: membership };
    Ok(Some(Snapshot { meta, snapshot: start }))
}

impl RaftStateMachine<TypeConfig> for Applier {
    type SnapshotData = StartPoint;
    type SnapshotBuilder = Builder;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, StoredMembership)> {
        Ok((self.applied.map(log_id), self.membership.clone()))
    }

    async fn apply<S>(&mut self, mut entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<TypeConfig>>> + Unpin + Send,
    {
        let mut answers = Vec::new();
        failpoint!("replica", "apply", Before);
        while let Some(item) = entries.next().await {
            let (entry, responder) = item?;
            // A panic would leave an engine that leads and never applies again; an error stops it.
            let apply = std::panic::AssertUnwindSafe(|| self.apply_entry(&entry));
            let outcome = std::panic::catch_unwind(apply).map_err(|_| {
                io::Error::other(format!("entry {} broke an invariant", entry.position()))
            })??;
            if let Some(responder) = responder {
                answers.push((responder, outcome));
            }
        }
        // The state is visible before anybody is told of it: who has an ack can read the record.
        self.machine.publish();
        failpoint!("replica", "apply", After);
        for (responder, outcome) in answers {
            responder.send(outcome);
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> Builder {
        let start = match self.snapshot_index() {
            Some(index) => retained_start(&self.store, Some(index)).await,
            None => Ok(None),
        };
        Builder { start: Some(start), snapshot: Arc::clone(&self.snapshot) }
    }

    /// None without a start point that can be read at once: the janitor asks again, and by then the scrubber has had a
    /// damaged one forgotten.
    async fn try_create_snapshot_builder(&mut self, force: bool) -> Option<Builder> {
        if force {
            return Some(self.get_snapshot_builder().await);
        }
        let index = self.snapshot_index()?;
        match self.store.read(Duration::ZERO, move |log| log.start_at(index)).await {
            Ok(Ok(start)) => {
                let start = Some(Ok(Some(start)));
                Some(Builder { start, snapshot: Arc::clone(&self.snapshot) })
            }
            failed => {
                debug!(group = %self.log.group(), ?failed, "no start point to begin the log with");
                None
            }
        }
    }

    /// Takes a start point of the leader. A log that holds its position keeps its entries: they may
    /// be part of a quorum. Any other log is replaced by an empty one that begins there.
    async fn install_snapshot(&mut self, meta: &SnapshotMeta, start: StartPoint) -> io::Result<()> {
        let Some(last) = meta.last_log_id.as_ref().map(position) else {
            return Err(io::Error::other("snapshot without a position"));
        };
        failpoint!("replica", "install", Before);
        let log = Arc::clone(&self.log);
        let installed = start.clone();
        let install = move || match log.position_of(last.index) {
            Ok(Some(held)) if held == last => Ok(true),
            // It may be there, and with it entries that are part of a quorum.
            Err(err) if !matches!(err, Error::Gone { .. }) => Err(err),
            _ => log.reset(installed.clone()).map(|()| false),
        };
        let held = space::run(&*self.executor, self.log.group(), install).await?;
        if held {
            // The engine takes the position as durable once this returns.
            let (done, flushed) = oneshot::channel();
            self.log.after_flush(Box::new(move |result| drop(done.send(result))));
            let flushed = flushed.await.map_err(|_| io::Error::other("flusher stopped"))?;
            flushed.map_err(|err| io::Error::new(err.kind(), err))?;
            Current::set(&self.snapshot, Current::Installed(start.clone()));
        } else {
            Current::set(&self.snapshot, Current::Segment(start.index));
        }
        self.restore(&start)?;
        failpoint!("replica", "install", After);
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<Snapshot>> {
        let current = self.snapshot.lock().unwrap_or_else(PoisonError::into_inner).clone();
        let wanted = match current {
            Some(Current::Installed(start)) => return as_snapshot(start),
            Some(Current::Segment(index)) => Some(index),
            None => None,
        };
        retained_start(&self.store, wanted).await?.map_or(Ok(None), as_snapshot)
    }
}

/// The start point at `wanted` or, when it is gone meanwhile, the oldest one there is. An error stops the engine, so damage
/// is waited out: the scrubber has the start point forgotten, or the replica step out.
async fn retained_start(
    store: &LogStore,
    wanted: Option<LogIndex>,
) -> io::Result<Option<StartPoint>> {
    let found = store.read(START_PATIENCE, move |log| find_start(log, wanted)).await?;
    found.map_err(io::Error::other)
}

fn find_start(log: &Log, wanted: Option<LogIndex>) -> Result<Option<StartPoint>, Error> {
    if let Some(index) = wanted {
        match log.start_at(index) {
            Err(Error::Gone { .. }) => {}
            found => return found.map(Some),
        }
    }
    loop {
        match log.oldest_start() {
            Err(Error::Gone { .. }) => {}
            found => return found,
        }
    }
}

/// Gives the start point that was read when the builder was made: an error here would stop the engine.
pub(crate) struct Builder {
    /// Taken by the first who asks.
    start: Option<io::Result<Option<StartPoint>>>,
    snapshot: Arc<Mutex<Option<Current>>>,
}

impl RaftSnapshotBuilder<TypeConfig> for Builder {
    type SnapshotData = StartPoint;

    async fn build_snapshot(&mut self) -> io::Result<Snapshot> {
        // The janitor asks only when there is one, and a follower needs one only after a purge.
        let missing = || io::Error::other("the log has no start point yet");
        failpoint!("replica", "snapshot", Before);
        let start = self.start.take().ok_or_else(missing)??.ok_or_else(missing)?;
        Current::set(&self.snapshot, Current::Segment(start.index));
        failpoint!("replica", "snapshot", After);
        as_snapshot(start)?.ok_or_else(missing)
    }
}
