//! Draining the journal: storing and syncing its entries in their segments, and emptying its files.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::PathBuf;
use std::sync::{Arc, Weak};

use tidelog_types::RaftGroupId;
use tracing::{error, warn};

use super::file::Writer;
use super::{Journal, PAUSE_TICKS, lock, replay, scan};
use crate::flusher::FlushJob;
use crate::full_disk::Failure;
use crate::log::{Log, SegmentSync};

/// A journal file, and the logs that have writes in it.
#[derive(Clone)]
pub(super) struct JournalFile {
    pub(super) path: PathBuf,
    members: BTreeMap<RaftGroupId, Member>,
    writes: usize,
    /// The length of the file.
    pub(super) bytes: u64,
}

/// A log that has writes in the journal. Its segment must be synced even if the log is dropped.
#[derive(Clone)]
pub(crate) struct Member {
    pub(crate) group: RaftGroupId,
    pub(crate) log: Weak<Log>,
    pub(crate) sync: Arc<SegmentSync>,
}

impl Member {
    /// Stores the log's late entries. Returns `false` if they must be restored from the journal,
    /// because the log has stopped. On a full disk the log keeps running, so that is an error.
    fn store(&self) -> io::Result<bool> {
        let Some(log) = self.log.upgrade() else { return Ok(!self.sync.has_late()) };
        match log.store_late() {
            Err(Failure::Full(err)) => Err(err),
            stored => Ok(stored.is_ok()),
        }
    }
}

impl JournalFile {
    pub(super) const fn new(path: PathBuf) -> Self {
        Self { path, members: BTreeMap::new(), writes: 0, bytes: 0 }
    }

    /// Records one write of a log.
    pub(super) fn add(&mut self, member: Member) {
        self.members.insert(member.group, member);
        self.writes += 1;
    }

    pub(super) fn writes_per_log(&self) -> usize {
        self.writes / self.members.len().max(1)
    }
}

struct DrainJob(Arc<Journal>);

impl FlushJob for DrainJob {
    fn flush(&self) {
        let drained = self.0.drain();
        let mut state = self.0.state();
        state.is_drain_queued = false;
        if let Err(err) = drained {
            state.paused_ticks = PAUSE_TICKS;
            error!(%err, "cannot empty the journal: syncing each partition separately until it is empty");
        }
    }
}

impl Journal {
    /// Stores and syncs the journal's entries in their segments, and empties or deletes the journal's
    /// files. Writes that are journaled in the meantime go to another file. Blocks.
    ///
    /// # Errors
    /// The disk failed. The files are kept, and the call may be repeated.
    pub fn drain(&self) -> io::Result<()> {
        let _one = lock(&self.drain_lock);
        let (files, finished) = {
            let mut writer = lock(&self.writer);
            let mut state = self.state();
            state.age_ticks = 0;
            let (finished, open) = (state.finished.take(), writer.take());
            (state.list_files_to_drain(), finished.or(open))
        };
        if files.is_empty() {
            return Ok(());
        }
        let members = files.iter().flat_map(|file| file.members.values());
        let mut failed = BTreeSet::new();
        // Write all segments before syncing any, so that the file system commits its metadata once.
        for member in members.clone() {
            failed.extend((!member.store()?).then_some(member.group));
        }
        failed.extend(members.filter(|member| !self.sync(member)).map(|member| member.group));
        let mut paths: Vec<_> = files.iter().map(|file| file.path.clone()).collect();
        if !failed.is_empty() {
            self.restore(&paths, &failed)?;
        }
        let spare = finished.and_then(|writer| self.reuse(writer));
        paths.retain(|path| spare.as_ref().is_none_or(|spare| spare.path() != path));
        if !paths.is_empty() {
            replay::remove(&*self.disk, &self.data, &paths)?;
        }
        let mut state = self.state();
        state.files.drain(..files.len());
        state.spare = spare.or(state.spare.take());
        Ok(())
    }

    /// Empties a drained file for the next writes. Returns `None` if it must be deleted instead.
    fn reuse(&self, writer: Writer) -> Option<Writer> {
        let state = self.state();
        let is_wanted = writer.is_reusable() && state.spare.is_none() && state.keeps_spare();
        let generation = is_wanted.then(|| state.next_generation()).flatten()?;
        drop(state);
        let warn = |err: &io::Error| warn!(%err, "cannot reuse a journal file: deleting it");
        writer.reuse(generation).inspect_err(warn).ok()
    }

    /// Drains the journal if it has writes of this Raft group. Call this before changing bytes that
    /// a log has written, or a replay would bring the old bytes back. Blocks.
    pub(crate) fn release(&self, group: RaftGroupId) -> io::Result<()> {
        if self.has_writes_of(group) { self.drain() } else { Ok(()) }
    }

    /// Forgets a deleted log, whose segment would otherwise keep its file descriptor and its disk space
    /// until the next drain. Blocks.
    pub(crate) fn forget(&self, group: RaftGroupId) {
        if self.has_writes_of(group) {
            // A running drain must not restore this Raft group once it has a new log.
            let _one = lock(&self.drain_lock);
            self.state().files.iter_mut().for_each(|file| drop(file.members.remove(&group)));
        }
    }

    fn has_writes_of(&self, group: RaftGroupId) -> bool {
        self.state().files.iter().any(|file| file.members.contains_key(&group))
    }

    /// Submits a job that drains the journal, unless one is queued or running.
    pub(super) fn drain_later(self: &Arc<Self>) {
        if !std::mem::replace(&mut self.state().is_drain_queued, true) {
            self.flusher.submit(Arc::new(DrainJob(Arc::clone(self))));
        }
    }

    /// Verifies the file that is being written. If it is corrupt, drains the journal, which takes
    /// the entries from memory, and returns a description of the corruption. Blocks.
    ///
    /// # Errors
    /// The disk failed.
    pub fn scrub(&self) -> io::Result<Option<String>> {
        let damage = {
            // Keep the file from being deleted while we read it.
            let _one = lock(&self.drain_lock);
            let (path, bytes) = {
                let writer = lock(&self.writer);
                let path = self.state().files.last().map(|file| file.path.clone());
                let Some(found) = path.zip(writer.as_ref().map(Writer::bytes)) else {
                    return Ok(None);
                };
                found
            };
            let damage = scan::scan(&*self.disk, &path, bytes, |_, _| {});
            let describe = |position| format!("{} is corrupt at byte {position}", path.display());
            damage.map_err(io::Error::other)?.position.map(describe)
        };
        if damage.is_some() {
            // Without its writer, the file is deleted. Its disk blocks may be faulty.
            *lock(&self.writer) = None;
            self.drain()?;
        }
        Ok(damage)
    }

    /// Syncs a log's journaled writes. On failure, stops the log and returns `false`.
    fn sync(&self, member: &Member) -> bool {
        let synced = match member.log.upgrade() {
            Some(log) => log.sync_journaled(),
            None => member.sync.sync_journaled(&self.stats),
        };
        synced.is_ok()
    }

    /// Restores the logs that stopped with late entries, or whose fsync failed. The kernel may have
    /// dropped the unwritten data, so it must be written again before another fsync means anything.
    fn restore(&self, paths: &[PathBuf], groups: &BTreeSet<RaftGroupId>) -> io::Result<()> {
        let mut existing = Vec::new();
        for path in paths {
            // A file is missing if its creation failed, or if an earlier attempt deleted it.
            if self.disk.exists(path)? {
                existing.push(path.clone());
            }
        }
        replay::replay(&*self.disk, &self.data, &existing, groups).map_err(io::Error::other)
    }
}
