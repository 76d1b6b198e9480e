//! Opens the index's store on first use, and deletes it after any failure.

use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, RwLock};
use std::time::Duration;

use tidelog_types::sync::RwLockExt;
use tokio::time::timeout;
use tracing::warn;

use super::unavailable;
use crate::{Core, Environment, Error, Map, OpenMap};

/// The store's folder in the data directory.
const DIR: &str = "index";

/// Closing waits for a running compaction, which can take minutes. The process may exit without it.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(2);

/// A broker's store.
#[derive(Clone, Debug, Default)]
pub(super) struct Store(Arc<Shared>);

#[derive(Debug, Default)]
struct Shared {
    /// Operations hold the read lock, so nothing uses the files when they are deleted.
    map: RwLock<Option<Arc<dyn Map>>>,
    is_used: AtomicBool,
    is_closed: AtomicBool,
    deletions: AtomicU64,
}

/// Runs `work` on a blocking thread. If it fails, the next call finds an empty store.
pub(super) async fn with<T: Send + 'static>(
    core: &Core,
    work: impl FnOnce(&dyn Map) -> io::Result<T> + Send + 'static,
) -> Result<T, Error> {
    let (shared, maps, dir) =
        (Arc::clone(&core.index.store.0), Arc::clone(&core.env.maps), dir(core));
    shared.is_used.store(true, Ordering::SeqCst);
    let result = core.env.blocking(move || {
        // The library may panic on damaged files.
        let result = catch_unwind(AssertUnwindSafe(|| shared.run(&*maps, &dir, work)));
        let result = result.unwrap_or_else(|_| Err(io::Error::other("the store panicked")));
        result.inspect_err(|err| shared.delete(&*maps, &dir, err))
    });
    result.await.flatten().map_err(unavailable)
}

/// Whether the store may hold rows.
pub(super) async fn exists(core: &Core) -> bool {
    let (disk, dir) = (Arc::clone(&core.env.node.disk), dir(core));
    core.index.store.0.is_used.load(Ordering::SeqCst)
        || core.env.blocking(move || disk.list(&dir).is_ok()).await.unwrap_or(false)
}

fn dir(core: &Core) -> PathBuf {
    core.config.data_dir.join(DIR)
}

impl Store {
    /// How often the store has been deleted after a failure.
    pub(super) fn deletions(&self) -> u64 {
        self.0.deletions.load(Ordering::SeqCst)
    }

    /// Waits for the running operations, and refuses all later ones.
    pub(super) async fn close(&self, env: &Environment) {
        let shared = Arc::clone(&self.0);
        shared.is_closed.store(true, Ordering::SeqCst);
        if shared.is_used.load(Ordering::SeqCst) {
            let close = env.blocking(move || *shared.map.write_locked() = None);
            drop(timeout(CLOSE_TIMEOUT, close).await);
        }
    }
}

impl Shared {
    fn run<T>(
        &self,
        maps: &dyn OpenMap,
        dir: &Path,
        work: impl FnOnce(&dyn Map) -> io::Result<T>,
    ) -> io::Result<T> {
        loop {
            if let Some(map) = &*self.map.read_locked() {
                return work(&**map);
            }
            let mut map = self.map.write_locked();
            if self.is_closed.load(Ordering::SeqCst) {
                return Err(io::Error::other("the broker is stopping"));
            }
            if map.is_none() {
                *map = Some(maps.open_index(dir)?);
            }
        }
    }

    fn delete(&self, maps: &dyn OpenMap, dir: &Path, cause: &io::Error) {
        let mut map = self.map.write_locked();
        if !self.is_closed.load(Ordering::SeqCst) {
            warn!(err = %cause, "the record index failed, rebuilding it");
            *map = None;
            self.deletions.fetch_add(1, Ordering::SeqCst);
            if let Err(err) = maps.delete_index(dir) {
                warn!(%err, "cannot delete the record index");
            }
        }
    }
}
