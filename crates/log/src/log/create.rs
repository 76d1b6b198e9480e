//! Creating and deleting logs atomically: a crash leaves either a complete log or none.
//!
//! A new log is built in `<group>.new` and then renamed. A log that it replaces is first renamed to
//! `<group>.old`.

use std::io;
use std::path::{Path, PathBuf};
use std::slice;
use std::sync::Arc;

use tidelog_types::{LogIndex, RaftGroupId};

use super::copy::COPY;
use super::env::{Config, Env};
use super::state::State;
use super::{Log, directory, file_name};
use crate::checkpoint::Checkpoint;
use crate::disk;
use crate::entry::NewEntry;
use crate::error::OpenError;
use crate::full_disk::Failure;
use crate::log_tail::LogTail;
use crate::segment::{Head, Segment};

/// A new log that is synced in a temporary directory, but not yet renamed into place. If it is
/// dropped or the broker crashes, the Raft group still has no log.
#[derive(Debug)]
pub struct NewLog(Arc<Log>);

impl NewLog {
    /// Builds a log that starts at index 0, optionally with its `first` entry. Blocks.
    ///
    /// # Errors
    /// [`OpenError::Exists`] if the Raft group already has a log here, or an I/O error.
    pub fn build(
        env: Env,
        group: RaftGroupId,
        config: Config,
        first: Option<NewEntry>,
    ) -> Result<Self, OpenError> {
        prepare_create(&env, group)?;
        let log_tail = LogTail::default();
        let head = Head::new(group, (env.generations)(), log_tail);
        let built = build_with(&env, head, None, |segment| {
            let segment = Arc::new(segment);
            let state = State::new([Arc::clone(&segment)].into(), log_tail);
            let log = Log::new(env.clone(), group, config, state);
            match first {
                Some(first) => log.write_first(first)?,
                None => segment.writer()?.sync_all()?,
            }
            Ok(Self(log))
        });
        built.map_err(OpenError::failed("create", directory(&env.data, group)))
    }

    /// Finishes creating several logs of one broker: adds them to `votes.log` and renames their
    /// temporary directories into place. This takes three fsyncs in total. Returns one result per
    /// log, in order. Blocks.
    ///
    /// After a crash, each log is either complete or absent. After an error, a log may already be
    /// recorded in `votes.log`. The caller must then open that log instead of building it again.
    #[must_use]
    pub fn place_all(logs: Vec<Self>) -> Vec<Result<Arc<Log>, OpenError>> {
        let logs: Vec<_> = logs.into_iter().map(|new| new.0).collect();
        let placed = install(&logs);
        let result = |log: Arc<Log>| match &placed {
            Ok(()) => Ok(log),
            Err(failure) => Err(OpenError::failed("create", &log.dir)(failure.duplicate())),
        };
        logs.into_iter().map(result).collect()
    }
}

/// Fails if the Raft group already has a log. If a crash interrupted the deletion of an earlier
/// log, removes the rest of its files.
fn prepare_create(env: &Env, group: RaftGroupId) -> Result<(), OpenError> {
    let dir = directory(&env.data, group);
    let io = |action| OpenError::io(action, dir.clone());
    let record = env.votes.get(group);
    if record.is_some_and(|record| !record.deleted) {
        return Err(OpenError::Exists { group });
    }
    if env.disk.exists(&dir).map_err(io("check for"))? {
        // If a log directory exists but `votes.log` has no record of its Raft group, the replica's
        // vote was lost. Don't overwrite the data in that directory.
        if record.is_none() {
            return Err(OpenError::Exists { group });
        }
        disk::remove_tree(&*env.disk, &dir).map_err(io("remove"))?;
        env.disk.sync_dir(&env.data).map_err(io("remove"))?;
    }
    Ok(())
}

/// Moves newly built logs from their temporary directories, `<group>.new`, into place. A log counts
/// as created once its record in `votes.log` is durable. The temporary directories are synced
/// before that, so that recovery can finish the renames after a crash.
fn install(logs: &[Arc<Log>]) -> Result<(), Failure> {
    let Some(env) = logs.first().map(|log| &log.env) else { return Ok(()) };
    env.disk.sync_dir(&env.data)?;
    let marks: Vec<_> = logs.iter().map(|log| (log.group, log.synced_end())).collect();
    env.votes.create_now(&marks)?;
    for log in logs {
        env.disk
            .rename(&sibling_dir(env, log.group, "new"), &log.dir)
            .map_err(Failure::of_write)?;
    }
    Ok(env.disk.sync_dir(&env.data)?)
}

impl Log {
    /// Durably creates an empty log and its vote record. Blocks.
    ///
    /// After a crash, the log is either complete or absent. A deleted Raft group can be created
    /// again. To create many logs with fewer fsyncs, use [`NewLog`].
    pub fn create(env: Env, group: RaftGroupId, config: Config) -> Result<Arc<Self>, OpenError> {
        let NewLog(log) = NewLog::build(env, group, config, None)?;
        install(slice::from_ref(&log)).map_err(OpenError::failed("create", &log.dir))?;
        Ok(log)
    }

    /// Deletes a log: marks its vote record as deleted, then removes its files. Blocks.
    ///
    /// The vote is kept, because forgetting it could let this node vote twice in one term. Call
    /// this again to finish a deletion that a crash interrupted.
    pub fn delete(env: &Env, group: RaftGroupId) -> Result<(), OpenError> {
        let dir = directory(&env.data, group);
        let io = |action| OpenError::io(action, dir.clone());
        if env.votes.get(group).is_none() {
            return Err(OpenError::Missing {
                group,
                reason: "votes.log has no record of this Raft group",
            });
        }
        let noted = env.votes.delete_now(group);
        noted.map_err(OpenError::failed("update votes.log for the deletion of", dir.clone()))?;
        env.votes.journal().forget(group);
        let siblings = ["new", "old", COPY].map(|extension| sibling_dir(env, group, extension));
        for dir in [dir.clone()].into_iter().chain(siblings) {
            disk::remove_tree(&*env.disk, &dir).map_err(io("remove"))?;
        }
        env.disk.sync_dir(&env.data).map_err(io("remove"))
    }
}

/// Returns the path `<group>.<extension>` in the data directory, next to the log's own directory.
pub(super) fn sibling_dir(env: &Env, group: RaftGroupId, extension: &str) -> PathBuf {
    env.data.join(format!("{group}.{extension}"))
}

/// Durably builds an empty log in the temporary directory `<group>.new`. The returned segment
/// already refers to the path that its file will have once the directory is renamed into place.
pub(super) fn build(env: &Env, head: Head, checkpoint: &Checkpoint) -> Result<Segment, Failure> {
    let segment = build_with(env, head, Some(checkpoint), |segment| {
        segment.writer()?.sync_all()?;
        Ok(segment)
    })?;
    env.disk.sync_dir(&env.data)?;
    Ok(segment)
}

/// Creates the temporary directory `<group>.new` with one segment, and passes the segment to
/// `fill`, which must sync it. On success the directory's contents are durable, but the caller must
/// still sync the data directory that holds it. If the disk is full, the temporary directory is
/// removed.
fn build_with<T>(
    env: &Env,
    head: Head,
    checkpoint: Option<&Checkpoint>,
    fill: impl FnOnce(Segment) -> io::Result<T>,
) -> Result<T, Failure> {
    let dir = sibling_dir(env, head.group, "new");
    let built = lay_out(env, &dir, head, checkpoint).and_then(|segment| {
        // `fill` calls fsync, which normally must not be retried. Here it may be if the disk was
        // full, because the new segment file is then deleted and the retry starts from scratch.
        let filled = fill(segment).map_err(Failure::of_write)?;
        env.disk.sync_dir(&dir)?;
        Ok(filled)
    });
    if let Err(Failure::Full(_)) = built {
        disk::remove_tree(&*env.disk, &dir)?;
    }
    built
}

fn lay_out(
    env: &Env,
    dir: &Path,
    head: Head,
    checkpoint: Option<&Checkpoint>,
) -> Result<Segment, Failure> {
    disk::remove_tree(&*env.disk, dir)?;
    env.disk.create_dir(dir).map_err(Failure::of_write)?;
    let first_index = head.log_tail.next_index();
    if let Some(checkpoint) = checkpoint {
        let path = dir.join(file_name(first_index, "start"));
        disk::try_replace(&*env.disk, &path, &checkpoint.encode())?;
    }
    let name = file_name(first_index, "log");
    let file = disk::write_new_file(&*env.disk, &dir.join(&name), |file| head.write(file))?;
    let path = directory(&env.data, head.group).join(name);
    let segment = Segment::new(Arc::clone(&env.disk), path, head, Some(file), Head::BYTES as u64);
    if checkpoint.is_some() || first_index == LogIndex::ZERO {
        segment.set_has_checkpoint();
    }
    Ok(segment)
}

/// Replaces the log's directory with `<group>.new`.
///
/// This takes two renames: the current directory to `<group>.old`, then `<group>.new` into its
/// place. If the broker crashes between them, recovery does the second rename.
pub(super) fn switch(env: &Env, group: RaftGroupId) -> io::Result<()> {
    let (dir, old) = (directory(&env.data, group), sibling_dir(env, group, "old"));
    disk::remove_tree(&*env.disk, &old)?;
    env.disk.rename(&dir, &old)?;
    env.disk.sync_dir(&env.data)?;
    env.disk.rename(&sibling_dir(env, group, "new"), &dir)?;
    env.disk.sync_dir(&env.data)?;
    disk::remove_tree(&*env.disk, &old)
}

/// Finishes or rolls back the replacement of a log's directory ([`switch`]), if a crash interrupted
/// it. Returns `false` if there is no log.
pub(super) fn finish_switch(env: &Env, group: RaftGroupId) -> io::Result<bool> {
    let dir = directory(&env.data, group);
    let new = sibling_dir(env, group, "new");
    if !env.disk.exists(&dir)? {
        if !env.disk.exists(&new)? {
            return Ok(false);
        }
        env.disk.rename(&new, &dir)?;
    }
    // Sync the data directory even if we renamed nothing: the previous process may have died after
    // its rename but before syncing it.
    env.disk.sync_dir(&env.data)?;
    disk::remove_tree(&*env.disk, &new)?;
    disk::remove_tree(&*env.disk, &sibling_dir(env, group, COPY))?;
    disk::remove_tree(&*env.disk, &sibling_dir(env, group, "old"))?;
    Ok(true)
}
