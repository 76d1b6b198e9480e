//! Implements openraft's state machine trait for our state machines.
//!
//! The state lives in memory. Whenever the log starts a new segment, the applier saves a checkpoint
//! of the state at that point. A restart loads the newest checkpoint and reapplies the entries
//! after it. Checkpoints also serve as Raft snapshots (Raft paper, section 7).

use std::io;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use futures_util::{Stream, StreamExt};
use openraft::entry::RaftEntry;
use openraft::storage::{EntryResponder, RaftStateMachine};
use openraft::{EntryPayload, RaftSnapshotBuilder};
use tidelog_log::{Checkpoint, Error, Log, LogTail};
use tidelog_state::partition;
use tidelog_types::sync::MutexExt;
use tidelog_types::{LogIndex, LogPosition, Offset, canary, failpoint};
use tracing::debug;

use super::log_store::LogStore;
use super::{completion, disk_space, membership_codec};
use crate::config::{
    Entry, LogId, Outcome, Snapshot, SnapshotData, SnapshotMeta, StoredMembership, TypeConfig,
    log_id, position,
};

/// How long to wait, after finding a corrupt checkpoint, for the background repair task to discard
/// the checkpoint or take the replica offline. The wait needs a limit because some replicas are
/// never taken offline: the metadata replica, and a partition's only replica.
const CHECKPOINT_REPAIR_TIMEOUT: Duration = Duration::from_secs(5);

/// A deterministic state machine that the applier drives.
pub(crate) trait Machine: Send + Sync + 'static {
    /// Applies one committed entry.
    fn apply(&mut self, entry: &Entry) -> io::Result<Outcome>;
    /// Serializes the whole state.
    fn encode(&self) -> Vec<u8>;
    /// Replaces the state machine's state with the one serialized in `bytes`, from a checkpoint.
    fn restore(&mut self, bytes: &[u8]) -> io::Result<()>;
    /// Makes the state visible to readers after a batch of entries was applied.
    fn publish(&mut self);
    /// The first offset that the log must keep. `None` means that the state machine needs no old
    /// entries, so everything before the newest checkpoint may be deleted.
    fn retained_from(&self) -> Option<Offset> {
        None
    }
    /// The partition state, if this is the machine of a partition.
    fn partition(&self) -> Option<&partition::Machine> {
        None
    }
}

/// A Raft group's state machine and its position in the log.
///
/// The machine is boxed because openraft is generic over this type: a type parameter would compile
/// all of openraft once for each kind of machine.
#[derive(derive_more::Debug)]
#[debug("Applier {{ applied: {applied:?}, .. }}")]
pub(crate) struct Applier {
    log: Arc<Log>,
    /// Reads checkpoints.
    store: LogStore,
    pub(crate) machine: Box<dyn Machine>,
    pub(crate) applied: Option<LogPosition>,
    /// The log's next offset, running checksum and similar values, as they were just after the last
    /// applied entry. Each checkpoint stores these values.
    frontier: LogTail,
    membership: StoredMembership,
    /// The last snapshot that was built or installed. We keep it because openraft asks for it
    /// later. It is shared with each [`Builder`], which stores its new snapshot here.
    snapshot: Arc<Mutex<Option<Current>>>,
}

/// The location of the current snapshot.
#[derive(Clone, Debug)]
enum Current {
    /// The snapshot is the checkpoint file of the segment that starts at this index.
    Segment(LogIndex),
    /// The snapshot came from the leader and is held in memory. It has no checkpoint file, because
    /// our log already had the snapshot's last entry, so no new segment was started for it.
    Installed(Checkpoint),
}

impl Current {
    const fn index(&self) -> LogIndex {
        match self {
            Self::Segment(index) => *index,
            Self::Installed(checkpoint) => checkpoint.index,
        }
    }
}

impl Applier {
    /// Restores the state machine from the log's newest checkpoint. openraft then applies the later
    /// entries.
    pub(crate) fn open(store: LogStore, machine: Box<dyn Machine>) -> io::Result<Self> {
        let log = Arc::clone(&store.log);
        let start = log.newest_checkpoint().map_err(io::Error::other)?;
        let mut applier = Self {
            log,
            store,
            machine,
            applied: None,
            frontier: LogTail::default(),
            membership: StoredMembership::default(),
            snapshot: Arc::default(),
        };
        if let Some(start) = start {
            applier.restore(&start)?;
        }
        applier.publish_start();
        Ok(applier)
    }

    fn restore(&mut self, start: &Checkpoint) -> io::Result<()> {
        let mut rest = &start.machine[..];
        self.membership = membership_codec::decode_stored(&mut rest).map_err(io::Error::other)?;
        self.machine.restore(rest)?;
        self.publish_start();
        self.machine.publish();
        self.applied = start.frontier.last;
        self.frontier = start.frontier;
        Ok(())
    }

    /// Call this before the machine publishes its state, which lets other tasks delete segments.
    fn publish_start(&self) {
        if let Some(partition) = self.machine.partition() {
            self.store.start.publish(partition);
        }
    }

    /// The first offset that the log must keep, or `None` if it needs no old entries.
    pub(crate) fn retained_from(&self) -> Option<Offset> {
        Some(self.machine.retained_from()?.max(self.store.start.deletable_end()))
    }

    /// Serializes the membership and the state machine for a checkpoint.
    pub(crate) fn encode(&self) -> Bytes {
        let membership = membership_codec::encode_stored(&self.membership);
        [&membership[..], &self.machine.encode()[..]].concat().into()
    }

    /// The checkpoint for a segment that would start after the last applied entry.
    pub(crate) fn checkpoint(&self) -> Checkpoint {
        Checkpoint {
            index: self.frontier.next_index(),
            frontier: self.frontier,
            machine: self.encode(),
        }
    }

    fn apply_entry(&mut self, entry: &Entry) -> io::Result<Outcome> {
        let at = entry.position();
        if self.log.needs_checkpoint_at(at.index) {
            let start = Checkpoint { index: at.index, ..self.checkpoint() };
            self.log.put_checkpoint(start).map_err(io::Error::other)?;
        }
        if let EntryPayload::Membership(members) = &entry.payload {
            self.membership = StoredMembership::new(Some(entry.log_id()), members.clone());
        }
        let outcome = self.machine.apply(entry)?;
        if let Some(header) = &entry.header {
            debug_assert_eq!(header.position, at, "the header belongs to another entry");
            debug_assert!(
                header.next_offset() >= self.frontier.next_offset,
                "the next offset of the log decreased at entry {at}"
            );
            self.frontier = header.log_tail();
        }
        self.applied = Some(at);
        Ok(outcome)
    }

    /// Returns the first index of the oldest segment that the Raft log must keep. Its checkpoint
    /// becomes the next Raft snapshot, so earlier segments can be deleted or released.
    fn snapshot_index(&self) -> Option<LogIndex> {
        let retained = self.retained_from().filter(|_| !canary!(PurgeTakesRetained));
        // After a restart, the machine does not know that this replica has evicted segments.
        let keep_from = retained.unwrap_or(Offset(u64::MAX)).max(self.log.log_start());
        // Find the newest segment that starts at or before `keep_from` and has `started` set. That
        // flag means that the segment has a checkpoint, or begins at index 0 and so needs none. If
        // the segment at index 0 were skipped, we could pick a later segment and delete records
        // that are still within retention.
        let segments = self.log.segments();
        let released = self.log.requested_release();
        let mut needed = segments
            .iter()
            .rev()
            .filter(|segment| segment.base_offset <= keep_from || segment.first_index <= released);
        let oldest = needed.find(|segment| segment.started)?;
        (oldest.first_index > LogIndex::ZERO).then_some(oldest.first_index)
    }

    /// Whether there are segments to purge at the start of the log.
    pub(crate) fn purge_due(&self) -> bool {
        let first = self.log.first_index();
        self.snapshot_index().is_some_and(|index| index > first)
    }
}

/// Converts a checkpoint to openraft's snapshot. Returns `None` for the checkpoint of an empty log.
pub(crate) fn as_snapshot(data: impl Into<SnapshotData>) -> io::Result<Option<Snapshot>> {
    let snapshot = data.into();
    let start = &snapshot.checkpoint;
    let Some(last) = start.frontier.last else { return Ok(None) };
    let membership =
        membership_codec::decode_stored(&mut &start.machine[..]).map_err(io::Error::other)?;
    let meta = SnapshotMeta { last_log_id: Some(log_id(last)), last_membership: membership };
    Ok(Some(Snapshot { meta, snapshot }))
}

impl RaftStateMachine<TypeConfig> for Applier {
    type SnapshotData = SnapshotData;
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
            // If applying the entry panics, return an error, which stops openraft. Otherwise this
            // replica could remain the leader but never apply another entry.
            let apply = std::panic::AssertUnwindSafe(|| self.apply_entry(&entry));
            let outcome = std::panic::catch_unwind(apply).map_err(|_| {
                io::Error::other(format!(
                    "applying entry {} violated an invariant",
                    entry.position()
                ))
            })??;
            if let Some(responder) = responder {
                answers.push((responder, outcome));
            }
        }
        self.publish_start();
        // Publish before responding, so that a producer that has its ack can read the record.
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

    /// Reads the checkpoint that becomes the next snapshot. Returns `None` if it cannot be read
    /// right now. The next periodic log cleaning tries again. If the checkpoint is corrupt, the
    /// background repair task will have discarded it by then.
    async fn try_create_snapshot_builder(&mut self, force: bool) -> Option<Builder> {
        if force {
            return Some(self.get_snapshot_builder().await);
        }
        let index = self.snapshot_index()?;
        match self.store.read(Duration::ZERO, move |log| log.checkpoint_at(index)).await {
            Ok(Ok(start)) => {
                let start = Some(Ok(Some(start)));
                Some(Builder { start, snapshot: Arc::clone(&self.snapshot) })
            }
            failed => {
                debug!(group = %self.log.group(), ?failed, "cannot read the snapshot file: postponing the deletion of old segments");
                None
            }
        }
    }

    /// Installs a checkpoint from the leader. If the local log has the checkpoint's last entry, the
    /// log is kept, because its entries may count towards a quorum. Otherwise the log is replaced
    /// by one that has only the snapshot's records, if any.
    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMeta,
        data: SnapshotData,
    ) -> io::Result<()> {
        let Some(last) = meta.last_log_id.as_ref().map(position) else {
            return Err(io::Error::other("the snapshot does not say which log entries it covers"));
        };
        failpoint!("replica", "install", Before);
        let log = Arc::clone(&self.log);
        let start = data.checkpoint.clone();
        let install = move || match log.position_of(last.index) {
            Ok(Some(held)) if held == last => Ok(true),
            // Don't reset the log after a read error: it may have the entry, and later ones that
            // count towards a quorum.
            Err(err) if !matches!(err, Error::Gone { .. }) => Err(err),
            _ => match &data.copy {
                Some(copy) => copy.install().map(|()| false),
                None if data.segments.is_empty() => {
                    log.reset(data.checkpoint.clone()).map(|()| false)
                }
                None => Err(Error::Refused {
                    reason: "the records of the snapshot were not copied".to_owned(),
                }),
            },
        };
        let held =
            disk_space::retry_while_full(&*self.store.executor, self.log.group(), install).await?;
        if held {
            // We kept our log, so wait until it is synced: once this function returns, openraft
            // assumes that everything up to the snapshot's position is durable.
            let (done, flushed) = completion::channel();
            self.log.after_flush(done);
            flushed.await?;
            *self.snapshot.locked() = Some(Current::Installed(start.clone()));
        } else {
            *self.snapshot.locked() = Some(Current::Segment(start.index));
        }
        self.restore(&start)?;
        failpoint!("replica", "install", After);
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<Snapshot>> {
        let current = self.snapshot.locked().clone();
        let checkpoint = match current {
            Some(Current::Installed(start)) => Some(start),
            Some(Current::Segment(index)) => retained_start(&self.store, Some(index)).await?,
            None => retained_start(&self.store, None).await?,
        };
        let Some(checkpoint) = checkpoint else { return Ok(None) };
        as_snapshot(SnapshotData::with_records_of(&self.log, checkpoint))
    }
}

/// Reads the checkpoint at `wanted`, or the oldest checkpoint if the wanted one was deleted.
/// Returning an error would stop openraft. So if the checkpoint is corrupt, this waits for the
/// background repair task to discard it or take the replica offline.
async fn retained_start(
    store: &LogStore,
    wanted: Option<LogIndex>,
) -> io::Result<Option<Checkpoint>> {
    let found = store.read(CHECKPOINT_REPAIR_TIMEOUT, move |log| find_start(log, wanted)).await?;
    found.map_err(io::Error::other)
}

fn find_start(log: &Log, wanted: Option<LogIndex>) -> Result<Option<Checkpoint>, Error> {
    if let Some(index) = wanted {
        match log.checkpoint_at(index) {
            Err(Error::Gone { .. }) => {}
            found => return found.map(Some),
        }
    }
    loop {
        match log.oldest_checkpoint() {
            Err(Error::Gone { .. }) => {}
            found => return found,
        }
    }
}

/// openraft's snapshot builder. It does no I/O, and only returns a checkpoint that was read in
/// advance, because a read error inside the builder would stop openraft.
pub(crate) struct Builder {
    /// The result of reading the checkpoint. The first call to `build_snapshot` takes it, leaving
    /// `None`.
    start: Option<io::Result<Option<Checkpoint>>>,
    snapshot: Arc<Mutex<Option<Current>>>,
}

impl RaftSnapshotBuilder<TypeConfig> for Builder {
    type SnapshotData = SnapshotData;

    async fn build_snapshot(&mut self) -> io::Result<Snapshot> {
        // The checkpoint should never be missing. Log cleaning asks for a snapshot only if a
        // checkpoint exists, and a follower needs a snapshot only after the entries before a
        // checkpoint were deleted.
        let missing =
            || io::Error::other("cannot build a snapshot: the log has no snapshot file yet");
        failpoint!("replica", "snapshot", Before);
        let start = self.start.take().ok_or_else(missing)??.ok_or_else(missing)?;
        {
            // openraft builds in another task, so it may have installed a later snapshot meanwhile.
            let mut current = self.snapshot.locked();
            if current.as_ref().is_none_or(|current| current.index() <= start.index) {
                *current = Some(Current::Segment(start.index));
            }
        }
        failpoint!("replica", "snapshot", After);
        as_snapshot(start)?.ok_or_else(missing)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_late_build_keeps_the_snapshot_that_was_installed_meanwhile() {
        let last = Some(LogPosition { index: LogIndex(4), ..LogPosition::default() });
        let start = Checkpoint {
            index: LogIndex(5),
            frontier: LogTail { last, ..LogTail::default() },
            machine: membership_codec::encode_stored(&StoredMembership::default()),
        };
        let snapshot = Arc::new(Mutex::new(Some(Current::Segment(LogIndex(9)))));
        let mut builder = Builder { start: Some(Ok(Some(start))), snapshot: Arc::clone(&snapshot) };
        builder.build_snapshot().await.unwrap();
        assert_eq!(snapshot.locked().as_ref().map(Current::index), Some(LogIndex(9)));
    }
}
