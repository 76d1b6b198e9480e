//! An ordered map of bytes. The trait lets simulations replace sled with an in-memory map.

use std::collections::BTreeMap;
use std::fmt;
use std::io;
use std::ops::Bound;
use std::path::Path;
use std::sync::{Arc, RwLock};

use tidelog_types::sync::RwLockExt;

/// A key and its new value; `None` removes it.
pub type Put = (Vec<u8>, Option<Vec<u8>>);

/// A key and its value.
pub type Pair = (Vec<u8>, Vec<u8>);

/// An ordered map of bytes.
pub trait Map: Send + Sync + fmt::Debug {
    /// Returns the value of `key`.
    ///
    /// # Errors
    /// Fails if the map is corrupt or the disk fails.
    fn find(&self, key: &[u8]) -> io::Result<Option<Vec<u8>>>;

    /// Returns up to `count` pairs, in key order, whose keys start with `prefix` and sort after
    /// `after`.
    ///
    /// # Errors
    /// Fails if the map is corrupt or the disk fails.
    fn page(&self, prefix: &[u8], after: &[u8], count: usize) -> io::Result<Vec<Pair>>;

    /// Applies the changes atomically.
    ///
    /// # Errors
    /// Fails if the map is corrupt or the disk fails.
    fn apply(&self, changes: Vec<Put>) -> io::Result<()>;
}

/// Opens the [`Map`] that is stored in a directory.
pub trait OpenMap: Send + Sync + fmt::Debug + 'static {
    /// Opens the map in `dir`, or creates an empty one.
    ///
    /// # Errors
    /// Fails if the map is corrupt. Call [`OpenMap::set_aside`] and open it again.
    fn open(&self, dir: &Path) -> io::Result<Arc<dyn Map>>;

    /// Moves `dir` aside for later inspection, replacing any copy that was set aside before.
    ///
    /// # Errors
    /// Fails if the disk fails.
    fn set_aside(&self, dir: &Path) -> io::Result<()>;
}

/// An in-memory map, used in simulations and while the map on disk is unavailable.
#[derive(Debug, Default)]
pub struct MemoryMap(RwLock<BTreeMap<Vec<u8>, Vec<u8>>>);

impl Map for MemoryMap {
    fn find(&self, key: &[u8]) -> io::Result<Option<Vec<u8>>> {
        Ok(self.0.read_locked().get(key).cloned())
    }

    fn page(&self, prefix: &[u8], after: &[u8], count: usize) -> io::Result<Vec<Pair>> {
        let from = Bound::Excluded(after.max(prefix).to_vec());
        // The first page starts just after `prefix`. That skips nothing, because every key is
        // longer than its prefix.
        let map = self.0.read_locked();
        Ok(map
            .range((from, Bound::Unbounded))
            .take_while(|(key, _)| key.starts_with(prefix))
            .take(count)
            .map(|(key, value)| (key.clone(), value.clone()))
            .collect())
    }

    fn apply(&self, changes: Vec<Put>) -> io::Result<()> {
        let mut map = self.0.write_locked();
        for (key, value) in changes {
            match value {
                Some(value) => map.insert(key, value),
                None => map.remove(&key),
            };
        }
        Ok(())
    }
}

/// Opens an empty map in memory each time.
#[derive(Clone, Copy, Debug, Default)]
pub struct MemoryMaps;

impl OpenMap for MemoryMaps {
    fn open(&self, _dir: &Path) -> io::Result<Arc<dyn Map>> {
        Ok(Arc::new(MemoryMap::default()))
    }

    fn set_aside(&self, _dir: &Path) -> io::Result<()> {
        Ok(())
    }
}
