//! Salvaging a log that is too corrupt to open: keeps the entries before the corruption, so that
//! only the rest must be fetched from the leader.
//!
//! Unlike a segment repair ([`Log::repair_segment`]), this happens while the replica is
//! quarantined. The entries before the corruption are kept, the remaining files are set aside, and
//! the leader's entries are appended from there on.
//!
//! The replica may have acknowledged the entries that it lost, so it must not vote until it has
//! everything that the leader has. A marker file in the log's directory records this, and
//! [`Log::open`] fails while it exists.

use std::collections::BTreeSet;
use std::io;
use std::path::Path;
use std::sync::Arc;

use tidelog_types::{CollectTree, LogIndex, RaftGroupId};

use super::checkpoint_backups::BACKUP;
use super::compacted::Compacted;
use super::create::finish_switch;
use super::env::{Config, Env};
use super::recover::{Purpose, release_from_journal};
use super::repair::{CORRUPT_COPY, save_copy};
use super::state::State;
use super::{Log, directory, file_name, lock};
use crate::checkpoint::Checkpoint;
use crate::disk::{self, Disk, Open};
use crate::error::{Error, OpenError};
use crate::full_disk::Failure;
use crate::log_tail::LogTail;
use crate::segment::{Head, Segment};

/// The name of a marker file in the log's directory. While the file exists, the log cannot be
/// opened: it may have lost entries, and must first catch up with the leader.
pub(super) const UNFINISHED: &str = "unfinished";

/// The text in the `unfinished` marker file of a log that may have lost its last, unsynced entries
/// but is not corrupt. For a corrupt log, the file is empty.
const BEHIND: &[u8] = b"behind";

/// The file name extension given to the intact segments that follow a corrupt one. They are kept
/// until the log has caught up with the leader again.
const ASIDE: &str = "aside";

/// The part of a corrupt log that is still usable.
#[derive(Debug)]
pub enum Salvaged {
    /// The log up to the first corrupt entry.
    Prefix(Arc<Log>),
    /// No entry is usable. Start an empty log with [`Log::begin_again`].
    Nothing,
}

impl Log {
    /// Marks a log as corrupt, so that it cannot be opened. The mark stays until [`Log::salvage`]
    /// has removed the corrupt entries and the log has caught up with the leader. Blocks.
    ///
    /// # Errors
    /// The marker cannot be written.
    pub fn mark_damaged(env: &Env, group: RaftGroupId) -> Result<(), OpenError> {
        let dir = directory(&env.data, group);
        let mark = || {
            // The vote is in `votes.log`, so a replica without its directory lacks only entries.
            if has_vote_record(env, group) && !finish_switch(env, group)? {
                env.disk.create_dir(&dir)?;
                env.disk.sync_dir(&env.data)?;
            }
            mark_unfinished(env, &dir)
        };
        mark().map_err(OpenError::io("mark the log as corrupt in", &dir))
    }

    /// Marks a log as behind, because it may have lost acknowledged but unsynced entries in a power
    /// loss. It cannot be opened until it has caught up with its Raft group. Blocks.
    ///
    /// # Errors
    /// The marker cannot be written.
    pub fn mark_behind(env: &Env, group: RaftGroupId) -> Result<(), OpenError> {
        let dir = directory(&env.data, group);
        let marked = write_behind_marker(&*env.disk, &dir);
        marked.map_err(OpenError::io("mark the log as possibly incomplete in", dir))
    }

    /// Whether [`Log::mark_behind`] has marked the log as possibly lacking its last entries.
    /// Returns `false` for a log that is marked as corrupt or not marked at all. Blocks.
    ///
    /// # Errors
    /// The marker cannot be read.
    pub fn is_behind(env: &Env, group: RaftGroupId) -> Result<bool, OpenError> {
        let dir = directory(&env.data, group);
        is_marked_behind(env, &dir)
            .map_err(OpenError::io("check whether the log is marked as incomplete in", dir))
    }

    /// Recovers a corrupt log up to its first corrupt entry. Blocks.
    ///
    /// The replica must not take part in its Raft group until [`Log::finish_salvage`]. After a
    /// crash, call this again to resume.
    ///
    /// # Errors
    /// The same as for [`Log::open`], except for corruption.
    pub fn salvage(env: &Env, group: RaftGroupId, config: &Config) -> Result<Salvaged, OpenError> {
        release_from_journal(env, group)?;
        let dir = directory(&env.data, group);
        let mark_damaged = || Self::mark_damaged(env, group);
        if !Self::is_behind(env, group)? {
            mark_damaged()?;
        }
        let mut mark = env.votes.get(group).map_or(LogIndex::ZERO, |record| record.mark);
        loop {
            let opened = Self::recover(env.clone(), group, config.clone(), mark, Purpose::Salvage);
            let (path, position) = match opened {
                Ok(opened) => return Ok(Salvaged::Prefix(opened.log)),
                Err(OpenError::Corrupt { path, position, .. }) => (path, position),
                Err(OpenError::Missing { .. }) if has_vote_record(env, group) => {
                    // A log that was only behind has lost everything since, and cannot catch up.
                    mark_damaged()?;
                    return Ok(Salvaged::Nothing);
                }
                Err(err) => return Err(err),
            };
            mark_damaged()?;
            let truncated = truncate_at(env, &dir, &path, position);
            if !truncated.map_err(OpenError::io("set aside", path))? {
                // Nothing was left to truncate: the remaining entries are intact. Recovery failed
                // only because `votes.log` records more entries as synced than the log has now.
                // Retry without that check, because the leader will supply the missing entries.
                mark = LogIndex::ZERO;
            }
        }
    }

    /// Takes all segments out of a log that is being repaired, by renaming their files. This leaves
    /// the log without entries. Blocks.
    ///
    /// # Errors
    /// A file cannot be renamed or removed.
    pub fn set_aside(env: &Env, group: RaftGroupId) -> Result<(), OpenError> {
        Self::set_aside_except(env, group, None)
    }

    /// Like [`Log::set_aside`], but the file of the segment that starts at `kept` outlasts the repair,
    /// so that an operator can still read it. Blocks.
    ///
    /// # Errors
    /// A file cannot be renamed or removed.
    pub fn set_aside_except(
        env: &Env,
        group: RaftGroupId,
        kept: Option<LogIndex>,
    ) -> Result<(), OpenError> {
        let dir = directory(&env.data, group);
        let io = |err| OpenError::io("set aside", dir.clone())(err);
        mark_unfinished(env, &dir).map_err(io)?;
        move_aside(env, &dir, LogIndex::ZERO, kept).map(drop).map_err(io)
    }

    /// Deletes the files that a repair has set aside, to make room for the copy. Blocks.
    ///
    /// # Errors
    /// A file cannot be removed.
    pub fn remove_set_aside(&self) -> Result<(), Error> {
        let removed = self.remove_all(&[ASIDE, CORRUPT_COPY]);
        removed.map_err(Error::io("remove old segments from", &self.dir))
    }

    fn remove_all(&self, extensions: &[&str]) -> io::Result<()> {
        let mut names = self.env.disk.list(&self.dir)?;
        names.retain(|name| extensions.iter().any(|extension| name.ends_with(extension)));
        names.iter().try_for_each(|name| self.env.disk.remove_file(&self.dir.join(name)))
    }

    /// Discards all entries of a log that is being repaired, and returns an empty log. The new log
    /// starts at `checkpoint`, or at index 0 if there is none. Blocks.
    ///
    /// # Errors
    /// The disk is full or has failed.
    pub fn begin_again(
        env: &Env,
        group: RaftGroupId,
        config: &Config,
        checkpoint: Option<&Checkpoint>,
    ) -> Result<Arc<Self>, OpenError> {
        let dir = directory(&env.data, group);
        let log_tail = checkpoint.map_or_else(LogTail::default, |checkpoint| checkpoint.frontier);
        let first = log_tail.next_index();
        Self::set_aside(env, group)?;
        let begin = || -> Result<Segment, Failure> {
            if let Some(checkpoint) = checkpoint {
                disk::try_replace(
                    &*env.disk,
                    &dir.join(file_name(first, "start")),
                    &checkpoint.encode(),
                )?;
            }
            let head = Head::new(group, (env.generations)(), log_tail);
            Segment::create(&env.disk, dir.join(file_name(first, "log")), head)
        };
        let segment = begin().map_err(OpenError::failed("recreate the log in", dir.clone()))?;
        segment.set_has_checkpoint();
        let state = State::new([Arc::new(segment)].into(), log_tail);
        Ok(Self::new(env.clone(), group, config.clone(), state))
    }

    /// Ends a repair once the log has caught up with the leader: removes the marker file that kept
    /// the log from being opened. Blocks.
    ///
    /// # Errors
    /// The disk is full or has failed.
    pub fn finish_salvage(&self) -> Result<(), Error> {
        let _maintenance = lock(&self.maintenance_lock);
        let _flush = lock(&self.flush_lock);
        self.flush_all()?;
        let end = self.synced_end();
        let finish = || {
            // The repaired log may be shorter than before, so lower the index that `votes.log`
            // records as synced. That is safe: the leader has every committed entry.
            self.env.votes.lower_mark(self.group, end)?;
            self.env.votes.raise_mark(self.group, end);
            let disk = &*self.env.disk;
            self.remove_all(&[ASIDE])?;
            disk.remove_file(&self.dir.join(UNFINISHED))?;
            disk.sync_dir(&self.dir)
        };
        finish().map_err(Error::io("finish repairing", &self.dir))
    }
}

/// Does the work of [`Log::mark_behind`] for the log in `dir`.
pub(crate) fn write_behind_marker(disk: &dyn Disk, dir: &Path) -> io::Result<()> {
    let path = dir.join(UNFINISHED);
    // Do nothing if the directory is missing: `Log::open` reports that. Don't overwrite an existing
    // marker file, which may say that the log is corrupt.
    let is_needed = disk.exists(dir)? && !disk.exists(&path)?;
    if is_needed { disk::replace(disk, &path, BEHIND) } else { Ok(()) }
}

fn mark_unfinished(env: &Env, dir: &Path) -> io::Result<()> {
    let path = dir.join(UNFINISHED);
    // Forget how far the log was compacted: the entries fetched from the leader may still have
    // records that we had compacted away.
    Compacted::forget(&*env.disk, dir)?;
    if is_marked_behind(env, dir)? {
        return disk::replace(&*env.disk, &path, b"");
    }
    if !env.disk.exists(&path)? {
        env.disk.open(&path, Open::Create)?.sync_all()?;
    }
    env.disk.sync_dir(dir)
}

fn is_marked_behind(env: &Env, dir: &Path) -> io::Result<bool> {
    match disk::read_up_to(&*env.disk, &dir.join(UNFINISHED), BEHIND.len() as u64) {
        Ok(said) => Ok(said == BEHIND),
        Err(err) if err.kind() == io::ErrorKind::NotFound => Ok(false),
        Err(err) => Err(err),
    }
}

fn has_vote_record(env: &Env, group: RaftGroupId) -> bool {
    env.votes.get(group).is_some_and(|record| !record.deleted)
}

/// Truncates the log before the corruption at `position` in `path`, keeping a copy of that file.
/// Returns `false` if the log already ended there.
fn truncate_at(env: &Env, dir: &Path, path: &Path, position: u64) -> io::Result<bool> {
    let disk = &*env.disk;
    let damaged =
        index_of(path).ok_or_else(|| io::Error::other("the file does not belong to a segment"))?;
    let whole_entries = position > 0;
    let mut truncated = if whole_entries {
        move_aside(env, dir, damaged.next(), None)?
    } else {
        move_aside(env, dir, damaged, Some(damaged))?
    };
    if whole_entries {
        let file = disk.open(path, Open::Write)?;
        if file.len()? > position {
            save_copy(disk, path, &path.with_extension(CORRUPT_COPY))?;
            file.set_len(position)?;
            file.sync_all()?;
            disk.sync_dir(dir)?;
            truncated = true;
        }
    }
    Ok(truncated)
}

/// Removes the segments that start at or after `from` from the log, by renaming their files.
/// Returns whether there were any. `corrupt` is the first index of the corrupt segment, whose file
/// is kept for diagnosis. The other files are deleted when the repair finishes.
fn move_aside(
    env: &Env,
    dir: &Path,
    from: LogIndex,
    corrupt: Option<LogIndex>,
) -> io::Result<bool> {
    let disk = &*env.disk;
    let names = disk.list(dir)?;
    let of_segments =
        names.iter().filter(|name| name.ends_with(".log") || name.ends_with(".start"));
    let indexes = of_segments.filter_map(|name| index_of(Path::new(name)));
    let indexes: BTreeSet<LogIndex> = indexes.filter(|index| *index >= from).collect_tree();
    // Go newest first, so that a crash cannot leave a gap between segments.
    for index in indexes.iter().rev() {
        for extension in ["start", BACKUP, "idx"] {
            disk::remove_if_exists(disk, &dir.join(file_name(*index, extension)))?;
        }
        let log = dir.join(file_name(*index, "log"));
        if disk.exists(&log)? {
            let kept = if Some(*index) == corrupt { CORRUPT_COPY } else { ASIDE };
            disk.rename(&log, &log.with_extension(kept))?;
        }
        disk.sync_dir(dir)?;
    }
    Ok(!indexes.is_empty())
}

fn index_of(path: &Path) -> Option<LogIndex> {
    path.file_stem()?.to_str()?.parse().ok().map(LogIndex)
}
