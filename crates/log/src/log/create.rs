//! Creating and deleting logs, so that a crash leaves a whole log or none.
//!
//! A new log is built in `<group>.new` and renamed; the one it replaces becomes `<group>.old`.

use std::io;
use std::path::{Path, PathBuf};
use std::slice;
use std::sync::Arc;

use tidelog_types::{GroupId, LogIndex};

use super::env::{Config, Env};
use super::state::State;
use super::{Log, directory, file_name};
use crate::disk;
use crate::entry::NewEntry;
use crate::error::OpenError;
use crate::frontier::Frontier;
use crate::room::Failure;
use crate::segment::{Head, Segment};
use crate::start::StartPoint;

/// A log that is whole on stable storage, and is nobody's yet: after a crash, or when it is dropped, its group has none.
#[derive(Debug)]
pub struct NewLog(Arc<Log>);

impl NewLog {
    /// Builds a log that begins at index 0, with its `first` entry if there is one. Blocks.
    ///
    /// Errors: [`OpenError::Exists`] unless the group is unknown here or was deleted; the disk.
    pub fn build(
        env: Env,
        group: GroupId,
        config: Config,
        first: Option<NewEntry>,
    ) -> Result<Self, OpenError> {
        make_way(&env, group)?;
        let frontier = Frontier::default();
        let head = Head { group, generation: (env.generations)(), frontier };
        let built = build_with(&env, head, None, |segment| {
            let segment = Arc::new(segment);
            let state = State::new([Arc::clone(&segment)].into(), frontier);
            let log = Log::new(env.clone(), group, config, state);
            match first {
                Some(first) => log.write_first(first)?,
                None => segment.writer()?.sync_all()?,
            }
            Ok(Self(log))
        });
        built.map_err(OpenError::failed("create", directory(&env.data, group)))
    }

    /// Gives new logs of one node their vote records and their places, durably, with three syncs for all of them. One
    /// result for each, in their order. Blocks.
    ///
    /// After a crash at any point each is either whole or not there at all. One that fails here may have its vote record
    /// by then, and is opened, not built again.
    #[must_use]
    pub fn place_all(logs: Vec<Self>) -> Vec<Result<Arc<Log>, OpenError>> {
        let logs: Vec<_> = logs.into_iter().map(|new| new.0).collect();
        let placed = place(&logs);
        let result = |log: Arc<Log>| match &placed {
            Ok(()) => Ok(log),
            Err(failure) => Err(OpenError::failed("create", &log.dir)(failure.duplicate())),
        };
        logs.into_iter().map(result).collect()
    }
}

/// Fails unless a log of the group can be created; finishes a deletion that was cut short.
fn make_way(env: &Env, group: GroupId) -> Result<(), OpenError> {
    let dir = directory(&env.data, group);
    let io = |action| OpenError::io(action, dir.clone());
    let record = env.votes.get(group);
    if record.is_some_and(|record| !record.deleted) {
        return Err(OpenError::Exists { group });
    }
    if env.disk.exists(&dir).map_err(io("look for"))? {
        // Without a record it is a lost replica.
        if record.is_none() {
            return Err(OpenError::Exists { group });
        }
        disk::remove_tree(&*env.disk, &dir).map_err(io("remove"))?;
        env.disk.sync_dir(&env.data).map_err(io("remove"))?;
    }
    Ok(())
}

/// The vote record is what makes a log exist: `<group>.new` is durable before it, and recovery renames that if need be.
fn place(logs: &[Arc<Log>]) -> Result<(), Failure> {
    let Some(env) = logs.first().map(|log| &log.env) else { return Ok(()) };
    env.disk.sync_dir(&env.data)?;
    let marks: Vec<_> = logs.iter().map(|log| (log.group, log.synced_end())).collect();
    env.votes.create_now(&marks)?;
    for log in logs {
        env.disk.rename(&beside(env, log.group, "new"), &log.dir).map_err(Failure::of_write)?;
    }
    Ok(env.disk.sync_dir(&env.data)?)
}

impl Log {
    /// Creates the log of a group and its vote record, durably. Blocks.
    ///
    /// It is empty and begins at index 0. After a crash at any point it is either whole or not there at all. A group that
    /// was deleted can be created again. Many logs cost less as [`NewLog`]s.
    pub fn create(env: Env, group: GroupId, config: Config) -> Result<Arc<Self>, OpenError> {
        let NewLog(log) = NewLog::build(env, group, config, None)?;
        place(slice::from_ref(&log)).map_err(OpenError::failed("create", &log.dir))?;
        Ok(log)
    }

    /// Deletes the log of a group, first from the votes, then from the disk. Blocks.
    ///
    /// The group's vote outlives it, marked as deleted: Raft must not forget one. To finish a
    /// deletion that a crash cut short, call it again.
    pub fn delete(env: &Env, group: GroupId) -> Result<(), OpenError> {
        let dir = directory(&env.data, group);
        let io = |action| OpenError::io(action, dir.clone());
        if env.votes.get(group).is_none() {
            return Err(OpenError::Missing { group, reason: "it has no vote record" });
        }
        let noted = env.votes.delete_now(group);
        noted.map_err(OpenError::failed("delete vote record of", dir.clone()))?;
        for dir in [dir.clone(), beside(env, group, "new"), beside(env, group, "old")] {
            disk::remove_tree(&*env.disk, &dir).map_err(io("remove"))?;
        }
        env.disk.sync_dir(&env.data).map_err(io("remove"))
    }
}

/// `<group>.<extension>` in the data directory.
fn beside(env: &Env, group: GroupId, extension: &str) -> PathBuf {
    env.data.join(format!("{group}.{extension}"))
}

/// Builds an empty log in `<group>.new`, durably. The segment's path is the one it will have.
pub(super) fn build(env: &Env, head: Head, start: &StartPoint) -> Result<Segment, Failure> {
    let segment = build_with(env, head, Some(start), |segment| {
        segment.writer()?.sync_all()?;
        Ok(segment)
    })?;
    env.disk.sync_dir(&env.data)?;
    Ok(segment)
}

/// Makes `<group>.new` with one segment, which `fill` syncs. Then all in the directory is durable, but not its own name.
/// On a full disk nothing of it stays.
fn build_with<T>(
    env: &Env,
    head: Head,
    start: Option<&StartPoint>,
    fill: impl FnOnce(Segment) -> io::Result<T>,
) -> Result<T, Failure> {
    let dir = beside(env, head.group, "new");
    let built = lay_out(env, &dir, head, start).and_then(|segment| {
        // Nothing of the file is kept, so also a sync that found no room can be tried again.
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
    start: Option<&StartPoint>,
) -> Result<Segment, Failure> {
    disk::remove_tree(&*env.disk, dir)?;
    env.disk.create_dir(dir).map_err(Failure::of_write)?;
    let first_index = head.frontier.next_index();
    if let Some(start) = start {
        let path = dir.join(file_name(first_index, "start"));
        disk::try_replace(&*env.disk, &path, &start.encode())?;
    }
    let name = file_name(first_index, "log");
    let file = disk::write_anew(&*env.disk, &dir.join(&name), |file| head.write(file))?;
    let path = directory(&env.data, head.group).join(name);
    let segment = Segment::new(Arc::clone(&env.disk), path, head, Some(file), Head::BYTES as u64);
    if start.is_some() || first_index == LogIndex::ZERO {
        segment.set_started();
    }
    Ok(segment)
}

/// Puts `<group>.new` in the place of the log.
///
/// Between the two renames the log is not there; recovery then goes on with the second.
pub(super) fn switch(env: &Env, group: GroupId) -> io::Result<()> {
    let (dir, old) = (directory(&env.data, group), beside(env, group, "old"));
    disk::remove_tree(&*env.disk, &old)?;
    env.disk.rename(&dir, &old)?;
    env.disk.sync_dir(&env.data)?;
    env.disk.rename(&beside(env, group, "new"), &dir)?;
    env.disk.sync_dir(&env.data)?;
    disk::remove_tree(&*env.disk, &old)
}

/// After a crash: finishes or undoes what was being switched. `false` when there is no log.
pub(super) fn finish_switch(env: &Env, group: GroupId) -> io::Result<bool> {
    let dir = directory(&env.data, group);
    let new = beside(env, group, "new");
    if !env.disk.exists(&dir)? {
        if !env.disk.exists(&new)? {
            return Ok(false);
        }
        env.disk.rename(&new, &dir)?;
    }
    // Also when nothing was renamed now: a process that was killed may have renamed without syncing.
    env.disk.sync_dir(&env.data)?;
    disk::remove_tree(&*env.disk, &new)?;
    disk::remove_tree(&*env.disk, &beside(env, group, "old"))?;
    Ok(true)
}
