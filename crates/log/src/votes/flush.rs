//! Flushing the votes: writes all changed records with one fsync, and calls their callbacks.

use std::io;
use std::sync::{Arc, Weak};

use tidelog_types::RaftGroupId;

use super::file::VotesFile;
use super::{State, VoteRecord, VotesLog, as_io};
use crate::flusher::FlushJob;
use crate::full_disk::Failure;
use crate::log::Done;

impl VotesLog {
    /// Retries writing this Raft group's record if it is waiting for disk space.
    pub(crate) fn retry_pending(&self, group: RaftGroupId) -> Result<(), Failure> {
        match self.check_written(group) {
            Err(Failure::Full(_)) => self.flush_now(group),
            check_written => check_written,
        }
    }

    /// Flushes the votes file, and checks that the record of `group` was written. The flush runs on
    /// the caller's thread. Waiting for the flusher's thread pool could deadlock, because its
    /// threads may be waiting for a lock that the caller holds.
    pub(super) fn flush_now(&self, group: RaftGroupId) -> Result<(), Failure> {
        self.flush();
        self.check_written(group)
    }

    fn check_written(&self, group: RaftGroupId) -> Result<(), Failure> {
        // Take the file's lock, to wait for any running flush. While a flush runs, its records are
        // missing from the set of unwritten records (`dirty`), even if it is about to fail on a
        // full disk.
        let _written = self.file();
        let state = self.state();
        match &state.poison {
            Some(poison) => Err(Failure::Final(as_io(poison))),
            None if state.waits_for_space && state.dirty.contains(&group) => {
                Err(Failure::Full(io::ErrorKind::StorageFull.into()))
            }
            None => Ok(()),
        }
    }

    /// Requeues the vote records and callbacks of a flush that hit a full disk, for a later retry.
    fn put_back(&self, batch: Batch) {
        let mut state = self.state();
        state.waits_for_space = true;
        state.dirty.extend(batch.dirty.into_iter().map(|(group, _)| group));
        state.urgent |= batch.urgent;
        state.seal |= batch.seal;
        state.corrupt |= batch.corrupt;
        let newer = std::mem::replace(&mut state.done, batch.done);
        state.done.extend(newer);
        drop(state);
        self.space_waiters.register(self.me.clone());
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
        // Mark the flush as running only after taking the file's lock, because the mark allows the
        // next flush to be queued. If the file hangs, only one more flusher thread then waits for
        // the lock.
        let _running = self.submitted.begin(&self.in_flight);
        let mut state = self.state();
        if let Some(poison) = state.poison.clone() {
            let done = std::mem::take(&mut state.done);
            drop(state);
            done.into_iter().for_each(|done| done(Err(Arc::clone(&poison))));
            return;
        }
        let batch = state.take(&file);
        drop(state);
        match batch.write(&mut file) {
            Ok(bytes) => {
                if bytes > 0 {
                    self.stats.count(bytes);
                }
                if std::mem::take(&mut self.state().waits_for_space) {
                    let me: Weak<dyn FlushJob> = self.me.clone();
                    self.space_waiters.leave(&me);
                }
                batch.done.into_iter().for_each(|done| done(Ok(())));
            }
            Err(Failure::Full(_)) => self.put_back(batch),
            Err(Failure::Final(err)) => self.poison(batch.done, err),
        }
    }
}

/// The vote records that one flush writes, and the callbacks that it calls afterwards.
struct Batch {
    dirty: Vec<(RaftGroupId, VoteRecord)>,
    /// The records of all Raft groups, if this flush should rewrite the whole file instead of
    /// appending to it.
    all: Option<Vec<(RaftGroupId, VoteRecord)>>,
    done: Vec<Done>,
    urgent: bool,
    seal: bool,
    corrupt: bool,
}

impl Batch {
    fn write(&self, file: &mut VotesFile) -> Result<u64, Failure> {
        if let Some(all) = &self.all {
            match file.compact(all) {
                // There is no space for a compacted copy of the file, but there may be enough to
                // append only the changes.
                Err(Failure::Full(_)) if !self.corrupt => {}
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
        let corrupt = std::mem::take(&mut self.corrupt);
        let rewrites = corrupt || file.wants_compaction(dirty.len(), self.groups.len());
        let all = rewrites.then(|| self.groups.iter().map(|(g, r)| (*g, *r)).collect());
        Batch {
            dirty,
            all,
            done: std::mem::take(&mut self.done),
            urgent: std::mem::take(&mut self.urgent),
            seal: std::mem::take(&mut self.seal),
            corrupt,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::path::{Path, PathBuf};
    use std::thread;

    use tidelog_types::{NodeId, PartitionId, TopicId};

    use super::*;
    use crate::disk::Disk;
    use crate::flusher::InlineFlusher;
    use crate::sim::SimDisk;

    #[test]
    fn retry_pending_waits_for_a_concurrent_flush() {
        let (disk, group) = (SimDisk::new(), RaftGroupId::new(TopicId(1), PartitionId(0)));
        disk.create_dir(Path::new("/data")).unwrap();
        let (flusher, path) =
            (Arc::new(InlineFlusher::default()), PathBuf::from("/data/votes.log"));
        let votes =
            VotesLog::open(Arc::new(disk.clone()), path, flusher, NodeId::new(1, 1)).unwrap();
        disk.limit(0);
        votes.create(group, Box::new(|_| {}));
        assert!(votes.waits_for_space());
        thread::scope(|scope| {
            let file = votes.file();
            let batch = votes.state().take(&file);
            let asked = scope.spawn(|| votes.retry_pending(group));
            // Give an implementation that wrongly does not wait enough time to finish.
            for _ in 0..100_000 {
                thread::yield_now();
            }
            votes.put_back(batch);
            drop(file);
            assert!(matches!(asked.join().unwrap(), Err(Failure::Full(_))));
        });
    }
}
