//! The votes file, which all Raft groups on a broker share. For each Raft group it stores the vote,
//! the last known commit position, and the index up to which the log is synced (the durable mark).
//!
//! Changes are made in memory, and a flush job appends the changed records with one fsync (group
//! commit). The file is compacted when it has grown large.
//!
//! Recovery must tell a write that a crash interrupted from a synced vote that was corrupted later.
//! So each record says how many earlier records were synced when it was written. The newest votes
//! have no later record to say that, so [`VotesLog::tick`] appends an empty one, called a *seal*.

mod file;
mod flush;
mod record;
mod unsynced;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, Weak};

use tidelog_types::{CollectTree, LogIndex, LogPosition, NodeId, RaftGroupId};

use crate::disk::Disk;
use crate::error::OpenError;
use crate::flusher::{FlushJob, Flusher, InFlightFlushes, Submitted};
use crate::full_disk::{Failure, SpaceWaiters};
use crate::journal::Journal;
use crate::log::Done;
use crate::stats::Stats;
use file::VotesFile;
pub(crate) use file::{FORMAT, read};
pub use record::{Vote, VoteRecord};
use unsynced::Unsynced;

/// The persistent term and vote (Raft paper, figure 2) of every Raft group on a broker.
///
/// Invariants:
/// - A vote never goes backwards, in memory or across a restart.
/// - The file never records a log as synced further than it really is.
/// - A completion callback runs only after the fsync that covers its record.
#[derive(derive_more::Debug)]
#[debug("VotesLog {{ groups: {:?} }}", self.state().groups.len())]
pub struct VotesLog {
    me: Weak<Self>,
    flusher: Arc<dyn Flusher>,
    stats: Arc<Stats>,
    journal: Arc<Journal>,
    space_waiters: SpaceWaiters,
    state: Mutex<State>,
    /// The logs that ack before fsync and will be synced at the next [`VotesLog::tick`].
    unsynced: Arc<Unsynced>,
    /// The logs that ack before fsync and have too many unsynced bytes to wait for the next
    /// [`VotesLog::tick`].
    overdue: Arc<Unsynced>,
    /// The open `votes.log`. Holding this mutex is what allows only one flush at a time.
    file: Mutex<VotesFile>,
    submitted: Submitted,
    in_flight: InFlightFlushes,
}

#[derive(Default)]
struct State {
    groups: BTreeMap<RaftGroupId, VoteRecord>,
    /// The Raft groups whose record has changed since it was last written.
    dirty: BTreeSet<RaftGroupId>,
    done: Vec<Done>,
    /// Whether any unwritten record has a change that must not be lost, such as a vote.
    urgent: bool,
    /// Whether the next flush must write a record after the newest votes, even an empty one.
    /// Recovery takes such a record as proof that those votes were synced.
    seal: bool,
    /// Whether the file is corrupt and must be rewritten.
    corrupt: bool,
    /// Whether changed records are waiting for free disk space.
    waits_for_space: bool,
    poison: Option<Arc<io::Error>>,
}

impl VotesLog {
    /// Opens the votes file at `path`, or creates it if it does not exist. Also replays any
    /// [`Journal`] files in the same directory. Blocks.
    ///
    /// # Errors
    /// [`OpenError::Corrupt`] if a synced record is corrupt. A vote may then be lost, so the broker
    /// must rejoin with an empty disk, as a new Raft node. [`OpenError::Foreign`] if the file
    /// belongs to another node.
    pub fn open(
        disk: Arc<dyn Disk>,
        path: PathBuf,
        flusher: Arc<dyn Flusher>,
        node: NodeId,
    ) -> Result<Arc<Self>, OpenError> {
        let data = path.parent().map(Path::to_owned).unwrap_or_default();
        let (file, groups) = VotesFile::open(Arc::clone(&disk), path, node)?;
        let partitions =
            groups.iter().filter(|(id, record)| !id.topic.is_internal() && !record.deleted);
        let partitions = partitions.map(|(id, _)| *id).collect_tree();
        let stats = Arc::<Stats>::default();
        let journal =
            Journal::open(disk, data, Arc::clone(&flusher), Arc::clone(&stats), &partitions)?;
        Ok(Arc::new_cyclic(|me| Self {
            me: Weak::clone(me),
            flusher,
            stats,
            journal,
            space_waiters: SpaceWaiters::default(),
            state: Mutex::new(State { groups, ..State::default() }),
            unsynced: Arc::default(),
            overdue: Arc::default(),
            file: Mutex::new(file),
            submitted: Submitted::default(),
            in_flight: InFlightFlushes::default(),
        }))
    }

    /// A Raft group's current record, including changes that are not on disk yet.
    #[must_use]
    pub fn get(&self, group: RaftGroupId) -> Option<VoteRecord> {
        self.state().groups.get(&group).copied()
    }

    /// The records of all Raft groups, including deleted ones, sorted by id.
    #[must_use]
    pub fn groups(&self) -> Vec<(RaftGroupId, VoteRecord)> {
        self.state().groups.iter().map(|(group, record)| (*group, *record)).collect()
    }

    /// Creates a Raft group's record. A previously deleted Raft group keeps its vote.
    /// [`Log::create`](crate::Log::create) does this itself.
    pub fn create(&self, group: RaftGroupId, done: Done) {
        self.change(done, |state| {
            state.create(group, LogIndex::ZERO);
            Ok(())
        });
    }

    /// Marks a Raft group as deleted. [`Log::delete`](crate::Log::delete) does this itself.
    pub fn delete(&self, group: RaftGroupId, done: Done) {
        self.change(done, |state| state.update(group, |record| record.deleted = true));
    }

    /// Records that this node's replica of a Raft group was deleted, while the Raft group continues
    /// on other nodes. `owed` is the last index that the replica held. If the replica is recreated
    /// here, it must catch up to that index before it takes part in an election.
    pub fn give_up(&self, group: RaftGroupId, owed: LogIndex, done: Done) {
        self.change(done, |state| {
            // A file that was rolled back may not know the replica, which must still be deletable.
            state.groups.entry(group).or_default();
            state.update(group, |record| {
                (record.deleted, record.owed) = (true, record.owed.max(owed));
            })
        });
    }

    /// Drops the records of deleted Raft groups whose votes are no longer needed. `is_gone` must
    /// return `true` only for a Raft group that will never hold an election again. The records stay
    /// in the file until it is next compacted.
    pub fn forget(&self, is_gone: impl Fn(RaftGroupId) -> bool) {
        let mut state = self.state();
        let State { groups, dirty, .. } = &mut *state;
        // Keep the records that have unwritten changes (`dirty`), because a caller may be waiting
        // for that write.
        groups.retain(|group, record| !record.deleted || dirty.contains(group) || !is_gone(*group));
    }

    /// Saves a vote, and calls `done` after the fsync. `done` gets an error if the Raft group is
    /// unknown, the vote would go backwards (`InvalidInput`), or an earlier write to the file
    /// failed.
    pub fn save_vote(&self, group: RaftGroupId, vote: Vote, done: Done) {
        self.change(done, |state| {
            let saved = state.groups.get(&group).and_then(|record| record.vote);
            if saved.is_some_and(|old| !vote.may_replace(&old)) {
                let message = format!(
                    "vote {vote:?} in Raft group {group} conflicts with saved vote {saved:?}"
                );
                return Err(io::Error::new(io::ErrorKind::InvalidInput, message));
            }
            state.update(group, |record| record.vote = Some(vote))
        });
    }

    /// Durably records that a Raft group's log may ack entries before it syncs them. The log may
    /// start doing so once `done` is called.
    pub(crate) fn enable_deferred_sync(&self, group: RaftGroupId, done: Done) {
        self.change(done, |state| state.update(group, |record| record.runs_ahead = true));
    }

    /// Updates a Raft group's last known commit position in memory. It is written with the next
    /// flush or [`VotesLog::tick`]. Losing it only delays recovery.
    pub fn note_commit(&self, group: RaftGroupId, commit: LogPosition) {
        self.state().note(group, |record| {
            let newer = record.commit.is_none_or(|old| old < commit);
            if newer {
                record.commit = Some(commit);
            }
            newer
        });
    }

    /// Records in memory that a Raft group's log is synced up to `mark`, unless a higher index is
    /// already recorded. The change is written with the next flush or [`VotesLog::tick`].
    ///
    /// All of the log's entries below `mark` must be synced.
    pub fn raise_mark(&self, group: RaftGroupId, mark: LogIndex) {
        self.state().note(group, |record| {
            let higher = record.mark < mark;
            record.mark = record.mark.max(mark);
            higher
        });
    }

    /// Durably records that a Raft group's log is synced only up to `mark`, if a higher index is
    /// recorded now. Blocks, flushing on the caller's thread.
    pub fn lower_mark(&self, group: RaftGroupId, mark: LogIndex) -> io::Result<()> {
        Ok(self.try_lower_mark(group, mark)?)
    }

    /// Like [`VotesLog::lower_mark`], but distinguishes a full disk from other failures.
    pub(crate) fn try_lower_mark(&self, group: RaftGroupId, mark: LogIndex) -> Result<(), Failure> {
        let lowered = {
            let mut state = self.state();
            let lowered = state.note(group, |record| {
                let lower = record.mark > mark;
                record.mark = record.mark.min(mark);
                lower
            });
            state.urgent |= lowered;
            lowered
        };
        // Even if the index in memory was low enough already, the file may still have a higher one:
        // an earlier change may be waiting for disk space. Retry that write if so.
        if lowered { self.flush_now(group) } else { self.retry_pending(group) }
    }

    /// Does the periodic work. Call it about once a second, and before a planned shutdown.
    ///
    /// - Writes each Raft group's commit position and synced index, if they have changed.
    /// - Starts syncing the logs that acknowledge entries before they sync them.
    /// - Drains the [`Journal`] if it is old or no longer in use.
    /// - Makes sure that another record follows the newest votes in the file. Without one, recovery
    ///   would mistake a corrupt vote for an interrupted write.
    pub fn tick(&self) {
        self.state().seal = true;
        self.submit();
        self.unsynced.start(&*self.flusher);
        self.journal.tick();
    }

    /// Checks the votes file for corruption, which would make the next startup fail. If the file is
    /// corrupt, rewrites it from memory and returns a description of the corruption. Blocks,
    /// flushing on the caller's thread.
    ///
    /// # Errors
    /// A read failed for a reason other than corruption, or the new file could not be written. If
    /// the disk is full, the rewrite is retried automatically.
    pub fn scrub(&self) -> io::Result<Option<String>> {
        let damage = {
            let file = self.file();
            let damage = file.damage()?;
            self.state().corrupt |= damage.is_some();
            damage
        };
        if damage.is_some() {
            self.flush();
            let state = self.state();
            if let Some(poison) = &state.poison {
                return Err(as_io(poison));
            }
            if state.corrupt {
                return Err(io::ErrorKind::StorageFull.into());
            }
        }
        Ok(damage)
    }

    /// Whether vote records are waiting for free disk space.
    #[must_use]
    pub fn waits_for_space(&self) -> bool {
        self.state().waits_for_space
    }

    /// The logs on this broker that are waiting for free disk space.
    #[must_use]
    pub const fn space_waiters(&self) -> &SpaceWaiters {
        &self.space_waiters
    }

    /// The broker's journal for small writes.
    #[must_use]
    pub const fn journal(&self) -> &Arc<Journal> {
        &self.journal
    }

    /// The broker's unfinished flushes.
    #[must_use]
    pub const fn in_flight(&self) -> &InFlightFlushes {
        &self.in_flight
    }

    /// The broker's disk write counters.
    #[must_use]
    pub const fn stats(&self) -> &Arc<Stats> {
        &self.stats
    }

    /// The error that made all further writes to the votes file fail, if there was one.
    #[must_use]
    pub fn poisoned(&self) -> Option<Arc<io::Error>> {
        self.state().poison.clone()
    }

    /// Creates the records of several Raft groups, and flushes them on the caller's thread.
    /// `groups` gives the index up to which each one's log is synced. See also
    /// [`VotesLog::create`].
    pub(crate) fn create_now(&self, groups: &[(RaftGroupId, LogIndex)]) -> Result<(), Failure> {
        let mut state = self.state();
        groups.iter().for_each(|(group, mark)| state.create(*group, *mark));
        drop(state);
        // A flush writes all changed records or none, so it is enough to check that the first Raft
        // group's record was written.
        groups.first().map_or(Ok(()), |(group, _)| self.flush_now(*group))
    }

    /// Like [`VotesLog::delete`], but flushes on the caller's thread.
    pub(crate) fn delete_now(&self, group: RaftGroupId) -> Result<(), Failure> {
        self.state().update(group, |record| record.deleted = true)?;
        self.flush_now(group)
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("nothing panics under the lock of the votes")
    }

    fn file(&self) -> MutexGuard<'_, VotesFile> {
        self.file.lock().expect("nothing panics while the votes are written")
    }

    fn change(&self, done: Done, change: impl FnOnce(&mut State) -> io::Result<()>) {
        let mut state = self.state();
        let changed = match &state.poison {
            Some(poison) => Err(Arc::clone(poison)),
            None => change(&mut state).map_err(Arc::new),
        };
        if let Err(err) = changed {
            drop(state);
            return done(Err(err));
        }
        state.done.push(done);
        drop(state);
        self.submit();
    }

    fn submit(&self) {
        self.submitted.submit(&self.me, &*self.flusher, &self.in_flight);
    }
}

impl State {
    fn create(&mut self, group: RaftGroupId, mark: LogIndex) {
        let record = self.groups.entry(group).or_default();
        let VoteRecord { vote, owed, .. } = *record;
        *record = VoteRecord { vote, owed, mark, ..VoteRecord::default() };
        self.dirty.insert(group);
        self.urgent = true;
    }

    fn update(
        &mut self,
        group: RaftGroupId,
        change: impl FnOnce(&mut VoteRecord),
    ) -> io::Result<()> {
        let Some(record) = self.groups.get_mut(&group) else {
            let message = format!("votes.log has no record of Raft group {group}");
            return Err(io::Error::new(io::ErrorKind::NotFound, message));
        };
        change(record);
        self.dirty.insert(group);
        self.urgent = true;
        Ok(())
    }

    /// Changes a Raft group's record in memory without starting a flush, for changes that a crash
    /// may safely lose. Returns whether the record changed.
    fn note(&mut self, group: RaftGroupId, change: impl FnOnce(&mut VoteRecord) -> bool) -> bool {
        // Ignore a Raft group without a record: it was never created, or has been forgotten.
        let changed = self.groups.get_mut(&group).is_some_and(change);
        if changed {
            self.dirty.insert(group);
        }
        changed
    }
}

fn as_io(err: &Arc<io::Error>) -> io::Error {
    io::Error::new(err.kind(), Arc::clone(err))
}
