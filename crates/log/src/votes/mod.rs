//! The node's votes, commits and durable marks, in one file with group commit.

mod file;
mod record;
mod unsynced;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::io;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, Weak};

use tidelog_types::{GroupId, LogIndex, LogPosition, NodeId};

use crate::disk::Disk;
use crate::error::OpenError;
use crate::flusher::{FlushJob, Flusher, Submitted, Underway};
use crate::log::Done;
use crate::room::{Failure, Room};
use crate::stats::Stats;
use file::VotesFile;
pub(crate) use file::{FORMAT, read};
pub use record::{GroupRecord, Vote};
use unsynced::Unsynced;

/// The votes of a node: what Raft must never forget, of all its groups.
///
/// Invariants:
/// - A vote never goes back, in memory or over a restart.
/// - A mark on disk is never above what is on stable storage in its group's log.
/// - A completion is called after the fsync that covers its record.
pub struct VotesLog {
    me: Weak<Self>,
    flusher: Arc<dyn Flusher>,
    stats: Arc<Stats>,
    room: Room,
    state: Mutex<State>,
    /// Logs that are synced with the next tick.
    unsynced: Arc<Unsynced>,
    /// Logs that have written too much to wait for it.
    overdue: Arc<Unsynced>,
    /// The flush lock.
    file: Mutex<VotesFile>,
    submitted: Submitted,
    underway: Underway,
}

#[derive(Default)]
struct State {
    groups: BTreeMap<GroupId, GroupRecord>,
    /// Groups whose record on disk is not the newest.
    dirty: BTreeSet<GroupId>,
    done: Vec<Done>,
    /// A change that must not be forgotten is among the dirty ones.
    urgent: bool,
    /// Something to vouch for the last flush is wanted.
    seal: bool,
    /// The file on disk is damaged, and is to be written anew.
    rotten: bool,
    /// What is dirty found no room on the disk.
    waits: bool,
    poison: Option<Arc<io::Error>>,
}

impl fmt::Debug for VotesLog {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("VotesLog").field("groups", &self.state().groups.len()).finish()
    }
}

impl VotesLog {
    /// Opens the votes at `path`, or creates them when the file is not there. Blocks.
    ///
    /// Errors: [`OpenError::Corrupt`] when a record is damaged that was on stable storage, which is
    /// a forgotten vote: the node must come back as another incarnation. [`OpenError::Foreign`] when
    /// the file is another node's.
    pub fn open(
        disk: Arc<dyn Disk>,
        path: PathBuf,
        flusher: Arc<dyn Flusher>,
        node: NodeId,
    ) -> Result<Arc<Self>, OpenError> {
        let (file, groups) = VotesFile::open(disk, path, node)?;
        Ok(Arc::new_cyclic(|me| Self {
            me: Weak::clone(me),
            flusher,
            stats: Arc::default(),
            room: Room::default(),
            state: Mutex::new(State { groups, ..State::default() }),
            unsynced: Arc::default(),
            overdue: Arc::default(),
            file: Mutex::new(file),
            submitted: Submitted::default(),
            underway: Underway::default(),
        }))
    }

    /// What is remembered of a group; also what is not on disk yet.
    #[must_use]
    pub fn get(&self, group: GroupId) -> Option<GroupRecord> {
        self.state().groups.get(&group).copied()
    }

    /// All groups, deleted ones included, in their order.
    #[must_use]
    pub fn groups(&self) -> Vec<(GroupId, GroupRecord)> {
        self.state().groups.iter().map(|(group, record)| (*group, *record)).collect()
    }

    /// Begins to remember a group; one that was deleted keeps its vote. [`Log::create`](crate::Log::create)
    /// does this itself.
    pub fn create(&self, group: GroupId, done: Done) {
        self.change(done, |state| {
            state.create(group, LogIndex::ZERO);
            Ok(())
        });
    }

    /// Marks a group as deleted. [`Log::delete`](crate::Log::delete) does this itself.
    pub fn delete(&self, group: GroupId, done: Done) {
        self.change(done, |state| state.update(group, |record| record.deleted = true));
    }

    /// Marks a group as deleted whose other members go on without this node: a log made anew must have
    /// all entries up to `owed` before this node takes part in an election.
    pub fn give_up(&self, group: GroupId, owed: LogIndex, done: Done) {
        self.change(done, |state| {
            state.update(group, |record| {
                (record.deleted, record.owed) = (true, record.owed.max(owed));
            })
        });
    }

    /// Forgets groups that were deleted and that nobody will ever vote in again, as `is_gone` tells. The file does with
    /// its next compaction.
    pub fn forget(&self, is_gone: impl Fn(GroupId) -> bool) {
        let mut state = self.state();
        let State { groups, dirty, .. } = &mut *state;
        // Who waits for a record to be written gets it written.
        groups.retain(|group, record| !record.deleted || dirty.contains(group) || !is_gone(*group));
    }

    /// Saves a vote. `done` is called after the fsync, or with an error: unknown group, a vote that
    /// goes back (`InvalidInput`), or a poisoned file.
    pub fn save_vote(&self, group: GroupId, vote: Vote, done: Done) {
        self.change(done, |state| {
            let record = state.groups.get(&group).copied().unwrap_or_default();
            if record.vote.is_some_and(|old| !vote.may_replace(&old)) {
                return Err(io::Error::new(
                    io::ErrorKind::InvalidInput,
                    format!("vote {vote:?} of group {group} would take back {:?}", record.vote),
                ));
            }
            state.update(group, |record| record.vote = Some(vote))
        });
    }

    /// Notes that acks of a group may run ahead of this disk from now on; they may once `done` is called.
    pub(crate) fn let_run_ahead(&self, group: GroupId, done: Done) {
        self.change(done, |state| state.update(group, |record| record.runs_ahead = true));
    }

    /// Has the `job` that syncs a group's log run with the next [`VotesLog::tick`].
    pub(crate) fn sync_later(&self, group: GroupId, job: &Arc<dyn FlushJob>) {
        self.unsynced.push(group, job);
    }

    /// Has it run now, unless others do that were given here: then with the next call.
    pub(crate) fn sync_soon(&self, group: GroupId, job: &Arc<dyn FlushJob>) {
        self.overdue.push(group, job);
        self.overdue.start(&*self.flusher);
    }

    /// Notes a commit, in memory; written with the next flush or [`VotesLog::tick`]. Losing it only
    /// delays a recovery.
    pub fn note_commit(&self, group: GroupId, commit: LogPosition) {
        self.state().note(group, |record| {
            let newer = record.commit.is_none_or(|old| old < commit);
            if newer {
                record.commit = Some(commit);
            }
            newer
        });
    }

    /// Raises a durable mark, in memory; written with the next flush or [`VotesLog::tick`].
    ///
    /// Everything of the group's log below `mark` must be on stable storage.
    pub fn raise_mark(&self, group: GroupId, mark: LogIndex) {
        self.state().note(group, |record| {
            let higher = record.mark < mark;
            record.mark = record.mark.max(mark);
            higher
        });
    }

    /// Lowers a durable mark, durably. Blocks; flushes on the caller's thread.
    pub fn lower_mark(&self, group: GroupId, mark: LogIndex) -> io::Result<()> {
        Ok(self.try_lower_mark(group, mark)?)
    }

    /// The same, telling a full disk from other failures.
    pub(crate) fn try_lower_mark(&self, group: GroupId, mark: LogIndex) -> Result<(), Failure> {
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
        // The mark on disk is never above the one in memory, but where an earlier change found no room:
        // so without a change there is nothing to write.
        if lowered { self.settle(group) } else { self.settle_pending(group) }
    }

    /// Writes what was only noted, and vouches for the last votes: from then on damage to them is
    /// told from a torn write. Has logs synced whose acks run ahead. Call it about once a second, and before
    /// a planned stop.
    pub fn tick(&self) {
        self.state().seal = true;
        self.submit();
        self.unsynced.start(&*self.flusher);
    }

    /// Reads the file again, and writes it anew from memory when something in it is damaged: a start
    /// would find a forgotten vote, and refuse it. Returns what was damaged. Blocks; flushes on the
    /// caller's thread.
    ///
    /// Errors: the file could not be read, for a reason that says nothing of its bytes; or the new one could not be
    /// written. When the disk is full that is tried again by itself.
    pub fn scrub(&self) -> io::Result<Option<String>> {
        let damage = {
            let file = self.file();
            let damage = file.damage()?;
            self.state().rotten |= damage.is_some();
            damage
        };
        if damage.is_some() {
            self.flush();
            let state = self.state();
            if let Some(poison) = &state.poison {
                return Err(as_io(poison));
            }
            if state.rotten {
                return Err(io::ErrorKind::StorageFull.into());
            }
        }
        Ok(damage)
    }

    /// Whether the votes wait for room.
    #[must_use]
    pub fn waits_for_room(&self) -> bool {
        self.state().waits
    }

    /// Who waits for room on the node's disk.
    #[must_use]
    pub const fn room(&self) -> &Room {
        &self.room
    }

    /// The flushes of the node's disk that are not done.
    #[must_use]
    pub const fn underway(&self) -> &Underway {
        &self.underway
    }

    /// The node's counters.
    #[must_use]
    pub const fn stats(&self) -> &Arc<Stats> {
        &self.stats
    }

    /// The failure that poisoned the votes, if one did.
    #[must_use]
    pub fn poisoned(&self) -> Option<Arc<io::Error>> {
        self.state().poison.clone()
    }

    /// [`VotesLog::create`] for groups with their marks, at once, on the caller's thread.
    pub(crate) fn create_now(&self, groups: &[(GroupId, LogIndex)]) -> Result<(), Failure> {
        let mut state = self.state();
        groups.iter().for_each(|(group, mark)| state.create(*group, *mark));
        drop(state);
        // A flush takes all that is dirty, and puts all of it back: one stands for the others.
        groups.first().map_or(Ok(()), |(group, _)| self.settle(*group))
    }

    /// [`VotesLog::delete`] at once, on the caller's thread.
    pub(crate) fn delete_now(&self, group: GroupId) -> Result<(), Failure> {
        self.state().update(group, |record| record.deleted = true)?;
        self.settle(group)
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("nothing panics under the lock of the votes")
    }

    fn file(&self) -> MutexGuard<'_, VotesFile> {
        self.file.lock().expect("nothing panics while the votes are written")
    }

    fn change(&self, done: Done, change: impl FnOnce(&mut State) -> io::Result<()>) {
        let refused = {
            let mut state = self.state();
            let changed = match &state.poison {
                Some(poison) => Err(Arc::clone(poison)),
                None => change(&mut state).map_err(Arc::new),
            };
            match changed {
                Ok(()) => {
                    state.done.push(done);
                    None
                }
                Err(err) => Some((done, err)),
            }
        };
        match refused {
            Some((done, err)) => done(Err(err)),
            None => self.submit(),
        }
    }

    fn submit(&self) {
        self.submitted.submit(&self.me, &*self.flusher, &self.underway);
    }

    /// Writes what found no room before, if there is something of this group.
    pub(crate) fn settle_pending(&self, group: GroupId) -> Result<(), Failure> {
        match self.settled(group) {
            Err(Failure::Full(_)) => self.settle(group),
            settled => settled,
        }
    }

    /// Flushes on this thread: never waits for the pool, which may wait for us.
    fn settle(&self, group: GroupId) -> Result<(), Failure> {
        self.flush();
        self.settled(group)
    }

    fn settled(&self, group: GroupId) -> Result<(), Failure> {
        // Whoever writes at this moment has taken the record out of what is dirty, and may have to put it back.
        let _written = self.file();
        let state = self.state();
        match &state.poison {
            Some(poison) => Err(Failure::Final(as_io(poison))),
            None if state.waits && state.dirty.contains(&group) => {
                Err(Failure::Full(io::ErrorKind::StorageFull.into()))
            }
            None => Ok(()),
        }
    }

    /// Keeps what found no room for another try.
    fn put_back(&self, batch: Batch) {
        let mut state = self.state();
        state.waits = true;
        state.dirty.extend(batch.dirty.into_iter().map(|(group, _)| group));
        state.urgent |= batch.urgent;
        state.seal |= batch.seal;
        state.rotten |= batch.rotten;
        let newer = std::mem::replace(&mut state.done, batch.done);
        state.done.extend(newer);
        drop(state);
        self.room.await_by(self.me.clone());
    }

    fn poison(&self, done: Vec<Done>, err: io::Error) {
        let poison = Arc::new(err);
        let more = {
            let mut state = self.state();
            state.poison = Some(Arc::clone(&poison));
            std::mem::take(&mut state.done)
        };
        done.into_iter().chain(more).for_each(|done| done(Err(Arc::clone(&poison))));
    }
}

impl FlushJob for VotesLog {
    fn flush(&self) {
        let mut file = self.file();
        // As in a log: who waits for a file that hangs is one.
        let _running = self.submitted.begin(&self.underway);
        let batch = {
            let mut state = self.state();
            match state.poison.clone() {
                Some(poison) => Err((poison, std::mem::take(&mut state.done))),
                None => Ok(state.take(&file)),
            }
        };
        let batch = match batch {
            Ok(batch) => batch,
            Err((poison, done)) => {
                done.into_iter().for_each(|done| done(Err(Arc::clone(&poison))));
                return;
            }
        };
        match batch.write(&mut file) {
            Ok(bytes) => {
                if bytes > 0 {
                    self.stats.count(bytes);
                }
                if std::mem::take(&mut self.state().waits) {
                    let me: Weak<dyn FlushJob> = self.me.clone();
                    self.room.leave(&me);
                }
                batch.done.into_iter().for_each(|done| done(Ok(())));
            }
            Err(Failure::Full(_)) => self.put_back(batch),
            Err(Failure::Final(err)) => self.poison(batch.done, err),
        }
    }
}

/// What one flush writes.
struct Batch {
    dirty: Vec<(GroupId, GroupRecord)>,
    /// All records, when they are to be written anew.
    all: Option<Vec<(GroupId, GroupRecord)>>,
    done: Vec<Done>,
    urgent: bool,
    seal: bool,
    rotten: bool,
}

impl Batch {
    fn write(&self, file: &mut VotesFile) -> Result<u64, Failure> {
        if let Some(all) = &self.all {
            match file.compact(all) {
                // There may be room for what is new.
                Err(Failure::Full(_)) if !self.rotten => {}
                compacted => return compacted,
            }
        }
        file.append(&self.dirty, self.urgent, self.seal)
    }
}

impl State {
    fn take(&mut self, file: &VotesFile) -> Batch {
        let dirty = std::mem::take(&mut self.dirty);
        let dirty: Vec<_> =
            dirty.into_iter().filter_map(|g| Some((g, *self.groups.get(&g)?))).collect();
        let rotten = std::mem::take(&mut self.rotten);
        let anew = rotten || file.wants_compaction(dirty.len(), self.groups.len());
        let all = anew.then(|| self.groups.iter().map(|(g, r)| (*g, *r)).collect());
        Batch {
            dirty,
            all,
            done: std::mem::take(&mut self.done),
            urgent: std::mem::take(&mut self.urgent),
            seal: std::mem::take(&mut self.seal),
            rotten,
        }
    }

    fn create(&mut self, group: GroupId, mark: LogIndex) {
        let record = self.groups.entry(group).or_default();
        let GroupRecord { vote, owed, .. } = *record;
        *record = GroupRecord { vote, owed, mark, ..GroupRecord::default() };
        self.dirty.insert(group);
        self.urgent = true;
    }

    fn update(&mut self, group: GroupId, change: impl FnOnce(&mut GroupRecord)) -> io::Result<()> {
        let record = self.groups.get_mut(&group).ok_or_else(|| {
            io::Error::new(io::ErrorKind::NotFound, format!("no vote record of group {group}"))
        })?;
        change(record);
        self.dirty.insert(group);
        self.urgent = true;
        Ok(())
    }

    /// Changes a record that exists; returns whether `change` says that it did.
    fn note(&mut self, group: GroupId, change: impl FnOnce(&mut GroupRecord) -> bool) -> bool {
        // A group that was never created, or whose log is being deleted: nothing to remember.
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

#[cfg(test)]
mod tests {
    use std::path::Path;
    use std::thread;

    use tidelog_types::{PartitionId, TopicId};

    use super::*;
    use crate::flusher::InlineFlusher;
    use crate::sim::SimDisk;

    #[test]
    fn what_somebody_else_is_writing_is_not_settled_before_it_is_written() {
        let (disk, group) = (SimDisk::new(), GroupId::new(TopicId(1), PartitionId(0)));
        disk.create_dir(Path::new("/data")).unwrap();
        let (flusher, path) =
            (Arc::new(InlineFlusher::default()), PathBuf::from("/data/votes.log"));
        let votes =
            VotesLog::open(Arc::new(disk.clone()), path, flusher, NodeId::new(1, 1)).unwrap();
        disk.limit(0);
        votes.create(group, Box::new(|_| {}));
        assert!(votes.waits_for_room());
        thread::scope(|scope| {
            let file = votes.file();
            let batch = votes.state().take(&file);
            let asked = scope.spawn(|| votes.settle_pending(group));
            // Whoever does not wait is done by then.
            for _ in 0..100_000 {
                thread::yield_now();
            }
            votes.put_back(batch);
            drop(file);
            assert!(matches!(asked.join().unwrap(), Err(Failure::Full(_))));
        });
    }
}
