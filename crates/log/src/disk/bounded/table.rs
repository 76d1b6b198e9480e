//! The table of file handles. It tracks each handle's path, and which handles currently have an
//! open file descriptor.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};

use tidelog_types::sync::MutexExt;

use super::handle::Handle;

/// Identifies a handle. Ids are never reused.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct HandleId(pub(super) u64);

/// The table of all live handles. Its lock is never held during I/O.
#[derive(Default)]
pub(super) struct Table {
    entries: Mutex<Entries>,
    change_ended: Condvar,
}

/// The file handles, indexed by id and by path.
///
/// Invariants:
/// - `by_path` holds exactly the handles that have a path in `paths`.
/// - Every handle in `open` is also in `paths`.
/// - Concurrent renames and removals (`changing`) never affect the same file or directory.
#[derive(Default)]
struct Entries {
    /// Every live handle. The path is `None` once the file has been removed or replaced.
    paths: BTreeMap<HandleId, Option<PathBuf>>,
    /// The handles, sorted by path. The files of one directory are therefore adjacent.
    by_path: BTreeMap<(PathBuf, HandleId), Arc<Handle>>,
    open: BTreeMap<HandleId, Arc<Handle>>,
    /// The handle at which the round-robin search for a file to close continues.
    clock_hand: HandleId,
    /// The paths of renames and removals in progress.
    changing: Vec<PathBuf>,
}

impl Table {
    /// Adds a handle, after any rename or removal that affects `path` has ended.
    pub(super) fn register(&self, handle: &Arc<Handle>, path: &Path) {
        self.lock_when_settled(&[path]).set_path(Arc::clone(handle), path.to_owned());
    }

    pub(super) fn unregister(&self, id: HandleId) {
        let mut entries = self.entries.locked();
        entries.open.remove(&id);
        if let Some(path) = entries.paths.remove(&id).flatten() {
            entries.by_path.remove(&(path, id));
        }
    }

    /// The path that reopens the handle's file, if there is one.
    pub(super) fn path(&self, id: HandleId) -> Option<PathBuf> {
        self.entries.locked().paths.get(&id)?.clone()
    }

    pub(super) fn opened(&self, handle: &Arc<Handle>) {
        let mut entries = self.entries.locked();
        // The handle may no longer be in the table: a rename opens every file that it affects, and
        // the file's owner can drop the handle meanwhile. Don't add such a handle back.
        if entries.paths.contains_key(&handle.id) {
            entries.open.insert(handle.id, Arc::clone(handle));
        }
    }

    pub(super) fn closed(&self, id: HandleId) {
        self.entries.locked().open.remove(&id);
    }

    pub(super) fn open_files(&self) -> usize {
        self.entries.locked().open.len()
    }

    /// Returns the next candidate for closing. Successive calls cycle through the handles that have
    /// an open descriptor.
    pub(super) fn next_open(&self) -> Option<Arc<Handle>> {
        let mut entries = self.entries.locked();
        let (_, next) = entries.open.range(entries.clock_hand..).chain(&entries.open).next()?;
        let next = Arc::clone(next);
        entries.clock_hand = HandleId(next.id.0 + 1);
        Some(next)
    }

    /// Records that `from` is about to be renamed to `to`, or removed if `to` is `None`. Returns
    /// the handles of the affected files. Until [`Table::end_change`], other threads that open,
    /// rename or remove these paths must wait.
    pub(super) fn begin_change(&self, from: &Path, to: Option<&Path>) -> Vec<Arc<Handle>> {
        let paths: Vec<&Path> = std::iter::once(from).chain(to).collect();
        let mut entries = self.lock_when_settled(&paths);
        entries.changing.extend(paths.iter().map(|path| path.to_path_buf()));
        let affected = paths.iter().flat_map(|path| entries.below(path));
        affected.map(|(_, handle)| Arc::clone(handle)).collect()
    }

    /// Records that a rename or removal has ended. If a rename succeeded, the handles of the
    /// renamed files get their new paths. The handles of removed or replaced files lose their
    /// paths, so those files can no longer be reopened. After a failure, all affected handles lose
    /// their paths.
    pub(super) fn end_change(&self, from: &Path, to: Option<&Path>, succeeded: bool) {
        let mut entries = self.entries.locked();
        let moved = entries.clear_paths_below(from);
        if let Some(to) = to {
            entries.clear_paths_below(to);
            for (old, handle) in moved.into_iter().filter(|_| succeeded) {
                let below = old.components().skip(from.components().count());
                entries.set_path(handle, to.components().chain(below).collect());
            }
        }
        entries.changing.retain(|path| path != from && Some(path.as_path()) != to);
        self.change_ended.notify_all();
    }

    fn lock_when_settled(&self, paths: &[&Path]) -> MutexGuard<'_, Entries> {
        let overlaps = |changing: &PathBuf| {
            paths.iter().any(|path| path.starts_with(changing) || changing.starts_with(path))
        };
        let is_changing = |entries: &mut Entries| entries.changing.iter().any(overlaps);
        self.change_ended
            .wait_while(self.entries.locked(), is_changing)
            .unwrap_or_else(PoisonError::into_inner)
    }
}

impl Entries {
    fn set_path(&mut self, handle: Arc<Handle>, path: PathBuf) {
        self.paths.insert(handle.id, Some(path.clone()));
        self.by_path.insert((path, handle.id), handle);
    }

    /// The handles of the file at `path`, or of the files in that directory tree.
    fn below(&self, path: &Path) -> impl Iterator<Item = (&(PathBuf, HandleId), &Arc<Handle>)> {
        let from_path = self.by_path.range((path.to_owned(), HandleId::default())..);
        from_path.take_while(move |((file, _), _)| file.starts_with(path))
    }

    /// Clears the path of each handle under `path`. Returns those handles with their old paths.
    fn clear_paths_below(&mut self, path: &Path) -> Vec<(PathBuf, Arc<Handle>)> {
        let keys: Vec<_> = self.below(path).map(|(key, _)| key.clone()).collect();
        let clear = |key: (PathBuf, HandleId)| {
            self.paths.insert(key.1, None);
            self.by_path.remove(&key).map(|handle| (key.0, handle))
        };
        keys.into_iter().filter_map(clear).collect()
    }
}
