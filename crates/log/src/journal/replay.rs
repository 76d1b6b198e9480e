//! Replaying the journal: writing its data to the segments, and syncing them.
//!
//! Replay is idempotent, so a crash may interrupt it. A write is skipped if its segment file has
//! since been deleted or replaced. A truncation needs no such check, because it drains the journal
//! first.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, IoSlice};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use tidelog_types::{CollectTree, LogIndex, RaftGroupId};
use tracing::{error, info, warn};

use super::frame::Destination;
use super::{file, scan};
use crate::disk::{self, Disk, File, Open};
use crate::error::OpenError;
use crate::full_disk::is_full;
use crate::log::{directory, file_name, write_behind_marker, write_torn_marker};
use crate::segment::{Head, end_mark, is_end_marked};

/// How often a log's writes are replayed before the log is marked as incomplete.
const ATTEMPTS_MAX: u32 = 3;

/// Replays and deletes the journal files that the previous process left in `data`. `groups` are
/// all Raft groups that may have used them. Call this before opening any log.
pub(super) fn recover(
    disk: &dyn Disk,
    data: &Path,
    groups: &BTreeSet<RaftGroupId>,
) -> Result<(), OpenError> {
    let paths = file::list(disk, data).map_err(OpenError::io("list", data))?;
    if paths.is_empty() {
        return Ok(());
    }
    replay(disk, data, &paths, groups)?;
    info!(files = paths.len(), "replayed the journal");
    remove(disk, data, &paths).map_err(OpenError::io("remove the journal from", data))
}

/// Durably deletes journal files.
pub(super) fn remove(disk: &dyn Disk, data: &Path, paths: &[PathBuf]) -> io::Result<()> {
    for path in paths {
        disk::remove_if_exists(disk, path)?;
    }
    disk.sync_dir(data)
}

/// Replays the writes of `groups` from the journal files at `paths`. After a success, these logs no
/// longer need the files: each has its entries on disk, or a marker that says that it may not.
pub(super) fn replay(
    disk: &dyn Disk,
    data: &Path,
    paths: &[PathBuf],
    groups: &BTreeSet<RaftGroupId>,
) -> Result<(), OpenError> {
    let Pass { mut torn, mut failed } = replay_once(disk, data, paths, groups)?;
    // The journal may hold this broker's only copy of acked entries, so a transient error must not
    // cost them. Each attempt writes the data again, because after a failed fsync the kernel may
    // have dropped it.
    for _ in 1..ATTEMPTS_MAX {
        if failed.is_empty() {
            break;
        }
        for (group, err) in &failed {
            warn!(%group, %err, "cannot restore a log from the journal: retrying");
        }
        let retry = replay_once(disk, data, paths, &failed.into_keys().collect_tree())?;
        torn.extend(retry.torn);
        failed = retry.failed;
    }
    for (group, err) in failed {
        let dir = directory(data, group);
        // The entries are intact, so keep the journal until there is space for them.
        if is_full(&err) {
            return Err(OpenError::io("replay the journal to", dir)(err));
        }
        error!(%group, %err, "cannot restore a log from the journal: the replica must catch up with its leader");
        let marked = write_behind_marker(disk, &dir);
        marked.map_err(OpenError::io("mark the log as possibly incomplete in", dir))?;
    }
    // An interrupted write looks like an acknowledged one that was corrupted later. So each log
    // that it may have belonged to must be compared with its replicas.
    for dir in torn.into_iter().map(|group| directory(data, group)) {
        let mark = |exists| if exists { write_torn_marker(disk, &dir) } else { Ok(()) };
        let marked = disk.exists(&dir).and_then(mark);
        marked.map_err(OpenError::io("record that a write was discarded in", &dir))?;
    }
    Ok(())
}

/// The intact writes to the segment of `group` that has this `generation`, by their position in it.
pub(crate) fn writes_to(
    disk: &dyn Disk,
    data: &Path,
    group: RaftGroupId,
    generation: u64,
) -> Result<BTreeMap<u64, Bytes>, OpenError> {
    let mut writes = BTreeMap::new();
    for path in file::list(disk, data).map_err(OpenError::io("list", data))? {
        let scanned = scan::scan(disk, &path, u64::MAX, |to, bytes| {
            if (to.group, to.generation) == (group, generation) {
                writes.insert(to.position, Bytes::copy_from_slice(bytes));
            }
        });
        // A running broker deletes a file once the segments have its entries.
        if !matches!(disk.exists(&path), Ok(false)) {
            scanned?;
        }
    }
    Ok(writes)
}

/// The outcome of reading the journal files once.
struct Pass {
    /// The logs that an incomplete or corrupt frame may have belonged to.
    torn: BTreeSet<RaftGroupId>,
    /// The first error of each log that could not be restored.
    failed: BTreeMap<RaftGroupId, io::Error>,
}

fn replay_once(
    disk: &dyn Disk,
    data: &Path,
    paths: &[PathBuf],
    groups: &BTreeSet<RaftGroupId>,
) -> Result<Pass, OpenError> {
    let mut segments = Segments { disk, data, files: BTreeMap::new(), failed: BTreeMap::new() };
    let mut torn = BTreeSet::new();
    for path in paths {
        let write = |to: Destination, bytes: &[u8]| {
            if groups.contains(&to.group) {
                segments.write(to, bytes);
            }
        };
        let damage = scan::scan(disk, path, u64::MAX, write)?;
        if let Some(position) = damage.position {
            torn.extend(groups.iter().filter(|group| damage.affects(**group)));
            let partitions = torn.len();
            warn!(path = %path.display(), position, partitions, "skipped an incomplete or corrupt write in the journal");
        }
    }
    Ok(Pass { torn, failed: segments.sync() })
}

/// The segment files that a replay writes to.
struct Segments<'a> {
    disk: &'a dyn Disk,
    data: &'a Path,
    /// The files by Raft group, first index and generation. `None` if the file no longer exists.
    files: BTreeMap<(RaftGroupId, LogIndex, u64), Option<Target>>,
    /// The first error of each log that could not be restored.
    failed: BTreeMap<RaftGroupId, io::Error>,
}

/// A segment file that is being restored.
struct Target {
    file: Arc<dyn File>,
    /// The end of the replayed writes.
    end: u64,
    /// Whether a write has replaced the marker that ends the entries of a recycled file. The file then
    /// has no durable entries after the journal's, so the marker belongs at `end`. Without it,
    /// recovery would take the old data for a torn write.
    needs_end_mark: bool,
}

impl Target {
    fn write(&mut self, to: Destination, bytes: &[u8]) -> io::Result<()> {
        self.needs_end_mark =
            self.needs_end_mark || is_end_marked(&*self.file, to.generation, to.position)?;
        self.end = self.end.max(to.position + bytes.len() as u64);
        self.file.write_at(&[IoSlice::new(bytes)], to.position)
    }

    fn finish(&self, generation: u64) -> io::Result<()> {
        if self.needs_end_mark {
            self.file.write_at(&[IoSlice::new(&end_mark(generation))], self.end)?;
        }
        self.file.sync_data()
    }
}

impl Segments<'_> {
    fn write(&mut self, to: Destination, bytes: &[u8]) {
        if let Err(err) = self.try_write(to, bytes) {
            self.failed.entry(to.group).or_insert(err);
        }
    }

    fn try_write(&mut self, to: Destination, bytes: &[u8]) -> io::Result<()> {
        let key = (to.group, to.first_index, to.generation);
        if !self.files.contains_key(&key) {
            self.files.insert(key, self.open(to)?);
        }
        let Some(Some(target)) = self.files.get_mut(&key) else { return Ok(()) };
        target.write(to, bytes)
    }

    /// Opens a write's segment, unless it was deleted or replaced. A segment with a corrupt header
    /// is skipped too, and [`Log::open`](crate::Log::open) reports it.
    fn open(&self, to: Destination) -> io::Result<Option<Target>> {
        let path = directory(self.data, to.group).join(file_name(to.first_index, "log"));
        let file = match self.disk.open(&path, Open::Write) {
            Err(err) if err.kind() == io::ErrorKind::NotFound => return Ok(None),
            opened => opened?,
        };
        let mut head = [0; Head::BYTES];
        let read = disk::read(&*file, &mut head, 0)?;
        let head = Head::decode(&head[..read]);
        let is_same = head.is_ok_and(|head| head.generation == to.generation);
        Ok(is_same.then_some(Target { file, end: 0, needs_end_mark: false }))
    }

    /// Syncs the files, and returns the logs that could not be restored.
    fn sync(mut self) -> BTreeMap<RaftGroupId, io::Error> {
        for ((group, _, generation), target) in &self.files {
            if let Some(Err(err)) = target.as_ref().map(|target| target.finish(*generation)) {
                self.failed.entry(*group).or_insert(err);
            }
        }
        self.failed
    }
}
