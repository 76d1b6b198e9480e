//! Crash recovery: opens a log, and distinguishes a torn tail from corruption.
//!
//! Recovery verifies all entries from the newest checkpoint on. An invalid entry is either *torn*
//! or *corrupt*. A torn entry was being written during the crash and was never acknowledged, so it
//! is truncated. A corrupt entry was durable and may be committed, so the replica must be
//! quarantined instead. An invalid entry at index `i` is corrupt if any of these holds:
//! - It is in a closed segment, which was fully synced before the next segment was created.
//! - `i` is below the index up to which `votes.log` records the log as synced.
//! - A valid entry with a higher index follows in the same segment, and its header says that `i`
//!   was already synced when that entry was written.
//!
//! Otherwise it is torn. Valid entries after it prove nothing by themselves: one fsync covers many
//! entries, and a power loss can keep the last sectors of a write while losing the first.
//!
//! One case remains ambiguous. If the very last flush is corrupted before `votes.log` records it as
//! synced, it looks exactly like a torn write. So when recovery truncates a torn entry, it leaves a
//! marker file (see [`super::torn`]). The replica then compares its log with the other replicas
//! before it votes.

mod checkpoints;
mod merged;

use std::collections::{BTreeSet, VecDeque};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use tidelog_types::{LogIndex, RaftGroupId, canary};

use super::checkpoint_backups::BACKUP;
use super::compacted::Compacted;
use super::create::finish_switch;
use super::env::{Config, Env, Opened};
use super::rewrite::REWRITTEN;
use super::salvage::UNFINISHED;
use super::state::State;
use super::{Log, directory, file_name, torn};
use crate::disk::{self, Open};
use crate::entry::Kind;
use crate::envelope::Flaw;
use crate::error::OpenError;
use crate::log_tail::LogTail;
use crate::segment::{self, Head, HeadError, Index, RECYCLED, ScanError, Scanner, Segment};

/// How much of a segment is read at a time.
const CHUNK_BYTES: usize = 1024 * 1024;

impl Log {
    /// Opens and recovers a log after a restart, truncating a torn tail. Blocks.
    ///
    /// All recovered entries are synced when this returns, even if the previous process was killed
    /// between a write and its fsync.
    pub fn open(env: Env, group: RaftGroupId, config: Config) -> Result<Opened, OpenError> {
        Self::open_for(env, group, config, Purpose::Open)
    }

    pub(super) fn open_for(
        env: Env,
        group: RaftGroupId,
        config: Config,
        purpose: Purpose,
    ) -> Result<Opened, OpenError> {
        release_from_journal(&env, group)?;
        let unfinished = directory(&env.data, group).join(UNFINISHED);
        let is_unfinished = env.disk.exists(&unfinished);
        if is_unfinished.map_err(OpenError::io("check for", unfinished))? {
            return Err(OpenError::Unfinished { group });
        }
        let mark = env.votes.get(group).map_or(LogIndex::ZERO, |record| record.mark);
        Self::recover(env, group, config, mark, purpose)
    }

    /// Recovers the log. `mark` is the index below which all entries are known to have been synced.
    pub(super) fn recover(
        env: Env,
        group: RaftGroupId,
        config: Config,
        mark: LogIndex,
        purpose: Purpose,
    ) -> Result<Opened, OpenError> {
        let dir = directory(&env.data, group);
        if env.votes.get(group).is_none_or(|record| record.deleted) {
            return Err(OpenError::Missing {
                group,
                reason: "votes.log has no record of this Raft group",
            });
        }
        // If the disk filled up while this log was created, its record in `votes.log` may still be
        // unwritten. Write it before moving the log's directory into place.
        let noted = env.votes.retry_pending(group);
        noted.map_err(OpenError::failed("update votes.log for the creation of", dir.clone()))?;
        if !finish_switch(&env, group).map_err(OpenError::io("open", dir.clone()))? {
            return Err(OpenError::Missing { group, reason: "its directory does not exist" });
        }
        // After an error, assume the marker, which only restricts the replica's votes.
        let was_torn = Self::has_torn_marker(&env, group).unwrap_or(true);
        let mut recovery = Recovery {
            env: &env,
            group,
            config: &config,
            dir,
            mark,
            purpose,
            torn_bytes: 0,
            damaged_starts: Vec::new(),
        };
        let state = recovery.run()?;
        let Recovery { torn_bytes, damaged_starts, .. } = recovery;
        env.votes.raise_mark(group, state.synced_end);
        let log = Self::new(env, group, config, state);
        Ok(Opened { log, torn_bytes, is_only_tear: !was_torn, damaged_starts })
    }
}

/// Syncs any journaled writes that the log made before it was closed in this process. Call this
/// before looking for marker files, because a failed sync can create one.
pub(super) fn release_from_journal(env: &Env, group: RaftGroupId) -> Result<(), OpenError> {
    let released = env.votes.journal().release(group);
    released.map_err(OpenError::io("sync the journaled writes of", directory(&env.data, group)))
}

/// Why a log is recovered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Purpose {
    /// The replica rejoins its Raft group with the recovered entries.
    Open,
    /// The replica is being repaired, and will fetch all missing entries from the leader before it
    /// rejoins its Raft group. So if recovery discards an incomplete last write, it need not record
    /// that in a marker file.
    Salvage,
    /// Like `Open`, but the caller replaces all checkpoints.
    Rebuild,
}

struct Recovery<'a> {
    env: &'a Env,
    group: RaftGroupId,
    config: &'a Config,
    dir: PathBuf,
    mark: LogIndex,
    purpose: Purpose,
    torn_bytes: u64,
    damaged_starts: Vec<LogIndex>,
}

/// The files in a log's directory, identified by the first index of their segment.
#[derive(Default)]
struct Names {
    logs: BTreeSet<LogIndex>,
    checkpoints: BTreeSet<LogIndex>,
    indexes: BTreeSet<LogIndex>,
    backups: BTreeSet<LogIndex>,
}

impl Recovery<'_> {
    fn run(&mut self) -> Result<State, OpenError> {
        let mut names = self.names()?;
        let segments = self.segments(&mut names)?;
        self.sweep(&names, segments[0].first_index())?;
        let base = self.load_checkpoints(&names, &segments)?;
        let released = self.released(&segments)?;
        let synced = self.scan(&segments, base)?;
        if synced.next_index() < self.mark && !canary!(CorruptTakenForTorn) {
            let last = &segments[segments.len() - 1];
            let reason =
                format!("the log ends here, but entries below {} were already synced", self.mark);
            return Err(self.corrupt(last, last.end(), Some(synced.next_index()), reason));
        }
        self.env.disk.sync_dir(&self.dir).map_err(self.io("sync directory", &self.dir))?;
        let mut state = State::new(segments, synced);
        state.released = released;
        let compacted = Compacted::load(&*self.env.disk, &self.dir);
        state.compacted = compacted.map_err(self.io("read", &self.dir))?;
        Ok(state)
    }

    fn names(&self) -> Result<Names, OpenError> {
        let mut names = Names::default();
        let disk = &*self.env.disk;
        for name in disk.list(&self.dir).map_err(self.io("list", &self.dir))? {
            let path = self.dir.join(&name);
            let Some((stem, extension)) = name.rsplit_once('.') else { continue };
            if [REWRITTEN, RECYCLED].contains(&extension) {
                disk.remove_file(&path).map_err(self.io("remove", &path))?;
                continue;
            }
            let Ok(index) = stem.parse().map(LogIndex) else { continue };
            match extension {
                "log" => names.logs.insert(index),
                "start" => names.checkpoints.insert(index),
                "idx" => names.indexes.insert(index),
                BACKUP => names.backups.insert(index),
                "tmp" => {
                    disk.remove_file(&path).map_err(self.io("remove", &path))?;
                    continue;
                }
                _ => continue,
            };
        }
        Ok(names)
    }

    /// Opens the segments, oldest first. Removes the last one if a crash interrupted its creation.
    fn segments(&self, names: &mut Names) -> Result<VecDeque<Arc<Segment>>, OpenError> {
        let mut segments = VecDeque::with_capacity(names.logs.len());
        for index in names.logs.clone() {
            if !names.logs.contains(&index) {
                continue;
            }
            let is_last = names.logs.last() == Some(&index);
            match self.segment(index, is_last)? {
                Some(segment) => {
                    self.finish_merge(&segment, names)?;
                    segments.push_back(Arc::new(segment));
                }
                // The last segment's header is incomplete. A header is synced before any entry is
                // written, so this file had no entries and can be removed.
                None if is_last && names.logs.len() > 1 && index >= self.mark => {
                    let path = self.dir.join(file_name(index, "log"));
                    self.env.disk.remove_file(&path).map_err(self.io("remove", &path))?;
                    names.logs.remove(&index);
                }
                None => return Err(self.bad_head(index, "segment header is incomplete".to_owned())),
            }
        }
        if segments.is_empty() {
            return Err(OpenError::Missing { group: self.group, reason: "it has no segment" });
        }
        // If the last segment was removed above, its predecessor is active again and must be
        // writable.
        let last = &segments[segments.len() - 1];
        last.writer().map_err(self.io("open", &last.path))?;
        Ok(segments)
    }

    /// Opens one segment. Returns `None` if its header was never completely written.
    fn segment(&self, index: LogIndex, is_last: bool) -> Result<Option<Segment>, OpenError> {
        let disk = &self.env.disk;
        let path = self.dir.join(file_name(index, "log"));
        let file = disk.open(&path, if is_last { Open::Write } else { Open::Read });
        let file = file.map_err(self.io("open", &path))?;
        let bytes = file.len().map_err(self.io("open", &path))?;
        let mut head = [0; Head::BYTES];
        let read = disk::read(&*file, &mut head, 0);
        let read = read.map_err(|err| self.read_error(&path, 0, Some(index), err))?;
        let head = match Head::decode(&head[..read]) {
            Ok(head) => head,
            Err(HeadError::NewerFormat(format)) => {
                return Err(OpenError::NewerFormat { path, format, supported: Head::FORMAT });
            }
            Err(HeadError::Bad(_)) if bytes <= Head::BYTES as u64 => return Ok(None),
            Err(HeadError::Bad(reason)) => return Err(self.bad_head(index, reason.to_owned())),
        };
        if head.group != self.group {
            return Err(
                self.bad_head(index, format!("segment belongs to Raft group {}", head.group))
            );
        }
        if head.log_tail.next_index() != index {
            let first = head.log_tail.next_index();
            return Err(self.bad_head(
                index,
                format!("segment starts at index {first}, which does not match its name"),
            ));
        }
        let writer = is_last.then_some(file);
        Ok(Some(Segment::new(Arc::clone(disk), path, head, writer, bytes)))
    }

    /// Removes index and checkpoint files that have no segment, which a crash during the deletion
    /// of old segments can leave behind. Fails if such a checkpoint lies after `first`, the log's
    /// first index, because its segment must then have been lost.
    fn sweep(&self, names: &Names, first: LogIndex) -> Result<(), OpenError> {
        let remove = |index: LogIndex, extension| {
            let path = self.dir.join(file_name(index, extension));
            self.env.disk.remove_file(&path).map_err(self.io("remove", &path))
        };
        for index in names.indexes.difference(&names.logs) {
            remove(*index, "idx")?;
        }
        for index in names.backups.difference(&names.logs) {
            remove(*index, BACKUP)?;
        }
        for index in names.checkpoints.difference(&names.logs) {
            if *index > first {
                return Err(self
                    .bad_head(*index, "segment is missing, but its snapshot file exists".into()));
            }
            remove(*index, "start")?;
        }
        Ok(())
    }

    /// Verifies the entries of `segments[base..]`, and truncates an incomplete last write. Returns
    /// the state at the end of the log.
    fn scan(
        &mut self,
        segments: &VecDeque<Arc<Segment>>,
        base: usize,
    ) -> Result<LogTail, OpenError> {
        let mut log_tail = segments[base].head.log_tail;
        for (n, segment) in segments.iter().enumerate().skip(base) {
            let next = segments.get(n + 1);
            log_tail = self.scan_segment(segment, next.is_none())?;
            let Some(next) = next else { break };
            if log_tail != next.head.log_tail {
                let reason = format!(
                    "segment does not end where the next one begins, at index {}",
                    next.first_index()
                );
                let index = Some(log_tail.next_index());
                return Err(self.corrupt(segment, segment.end(), index, reason));
            }
            // Ignore a failure to write the segment's index file. The index can be rebuilt, and a
            // log on a full disk must still open.
            let _ = segment.write_index();
            segment.release();
        }
        Ok(log_tail)
    }

    fn scan_segment(&mut self, segment: &Segment, is_last: bool) -> Result<LogTail, OpenError> {
        let disk = &*self.env.disk;
        let file = if is_last { segment.writer() } else { disk::open_to_read(disk, &segment.path) };
        let file = file.map_err(self.io("open", &segment.path))?;
        let generation = segment.head.generation;
        let start = Head::BYTES as u64;
        let end = segment.end();
        let mut scanner = Scanner::new(Arc::clone(&file), generation, start, end, CHUNK_BYTES);
        let mut log_tail = segment.head.log_tail;
        let mut position = start;
        let mut safe_end = 0;
        let mut index = Index::default();
        loop {
            let flaw = match scanner.next() {
                Ok(None) => break,
                Ok(Some(entry)) if entry.follows(&log_tail) => {
                    let header = &entry.envelope.header;
                    let every = self.config.index_every_bytes;
                    index.note(header, entry.max_timestamp(), entry.position, every);
                    log_tail = header.log_tail();
                    position = entry.end;
                    // The mark includes entries that were synced only in the journal. If their
                    // replay failed, the log is salvaged, and they may be only in the page cache.
                    if self.purpose != Purpose::Salvage && log_tail.next_index() <= self.mark {
                        safe_end = position;
                    }
                    continue;
                }
                Ok(Some(_)) => "entry does not follow the previous one".to_owned(),
                // We cannot tell whether an unreadable entry was acknowledged, so never truncate
                // it.
                Err(ScanError::Io(err)) => {
                    let bad = Some(log_tail.next_index());
                    return Err(self.read_error(&segment.path, position, bad, err));
                }
                Err(ScanError::Flaw(_, Flaw::NewerKind(kind))) => {
                    let path = segment.path.clone();
                    let (format, supported) = (u32::from(kind), Kind::ON_DISK_MAX);
                    return Err(OpenError::NewerFormat { path, format, supported });
                }
                Err(ScanError::Flaw(_, flaw)) => flaw.to_string(),
            };
            let bad = log_tail.next_index();
            if !is_last {
                return Err(self.corrupt(segment, position, Some(bad), flaw));
            }
            if bad < self.mark && !canary!(CorruptTakenForTorn) {
                let reason = format!("{flaw}, and entries below {} were already synced", self.mark);
                return Err(self.corrupt(segment, position, Some(bad), reason));
            }
            let read_error = |err| self.read_error(&segment.path, position, Some(bad), err);
            let witness = segment::find_sync_proof(&*file, generation, position, end, bad);
            let witness = witness.map_err(read_error)?;
            if let Some(witness) = witness.filter(|_| !canary!(CorruptTakenForTorn)) {
                let reason =
                    format!("{flaw}, and entry {witness} shows that it was already synced");
                return Err(self.corrupt(segment, position, Some(bad), reason));
            }
            let bytes =
                segment::torn_bytes(&*file, generation, position, end).map_err(read_error)?;
            if bytes > 0 && self.purpose != Purpose::Salvage {
                let marked = torn::write_marker(&*self.env.disk, &self.dir);
                marked.map_err(
                    self.io("record that an incomplete write was discarded in", &self.dir),
                )?;
            }
            self.torn_bytes += bytes;
            segment.truncate(position);
            break;
        }
        segment.set_index(index);
        if is_last {
            // Truncate even if the file already has the right length. The previous process may have
            // truncated it without syncing.
            file.set_len(position).map_err(self.io("truncate", &segment.path))?;
            // The previous process's last writes may exist only in the page cache. If that
            // process's fsync failed, the kernel treats the pages as clean, and our fsync would
            // skip them. Write them again so that it doesn't.
            disk::rewrite(&*file, safe_end..position).map_err(self.io("rewrite", &segment.path))?;
            file.sync_all().map_err(self.io("sync", &segment.path))?;
        }
        Ok(log_tail)
    }

    fn bad_head(&self, index: LogIndex, reason: String) -> OpenError {
        let path = self.dir.join(file_name(index, "log"));
        OpenError::Corrupt { path, position: 0, index: Some(index), reason }
    }

    fn corrupt(
        &self,
        segment: &Segment,
        position: u64,
        index: Option<LogIndex>,
        reason: String,
    ) -> OpenError {
        OpenError::Corrupt { path: segment.path.clone(), position, index, reason }
    }

    /// Converts a read error. EIO counts as corruption, so that the data is repaired from a
    /// replica.
    fn read_error(
        &self,
        path: &Path,
        position: u64,
        index: Option<LogIndex>,
        err: io::Error,
    ) -> OpenError {
        if !disk::is_unreadable(&err) {
            return self.io("read", path)(err);
        }
        let (path, reason) = (path.to_owned(), format!("cannot be read: {err}"));
        OpenError::Corrupt { path, position, index, reason }
    }

    fn io(&self, action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> OpenError + use<> {
        OpenError::io(action, path.to_owned())
    }
}
