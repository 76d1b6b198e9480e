//! An ordered map of bytes. The trait lets simulations replace the stores on disk.

mod fjall_map;
mod sled_map;

use std::collections::BTreeMap;
use std::fmt;
use std::io;
use std::ops::Bound;
use std::path::Path;
use std::sync::{Arc, RwLock};

use tidelog_types::sync::RwLockExt;

pub(crate) use self::fjall_map::DiskMaps;
pub use self::sled_map::SledMaps;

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

    /// Returns up to `count` pairs, in reverse key order, whose keys start with `prefix` and sort
    /// before `before`. `before` must be longer than `prefix`, and start with it. By default, this
    /// reads all pairs with the prefix.
    ///
    /// # Errors
    /// Fails if the map is corrupt or the disk fails.
    fn page_back(&self, prefix: &[u8], before: &[u8], count: usize) -> io::Result<Vec<Pair>> {
        let pairs = self.page(prefix, &[], usize::MAX)?.into_iter().rev();
        Ok(pairs.filter(|(key, _)| **key < *before).take(count).collect())
    }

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

    /// Like [`OpenMap::open`], for the record index, which can be far larger than memory.
    ///
    /// # Errors
    /// Fails if the map is corrupt. Call [`OpenMap::delete_index`] and open it again.
    fn open_index(&self, dir: &Path) -> io::Result<Arc<dyn Map>> {
        self.open(dir)
    }

    /// Removes the closed record index from `dir`.
    ///
    /// # Errors
    /// Fails if the disk fails.
    fn delete_index(&self, dir: &Path) -> io::Result<()> {
        self.set_aside(dir)
    }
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

/// Checks what every implementation must do.
#[cfg(test)]
pub(crate) fn check_map(map: &dyn Map) {
    let put = |key: &str, value: Option<&str>| {
        (key.as_bytes().to_vec(), value.map(|value| value.as_bytes().to_vec()))
    };
    map.apply(vec![put("a/1", Some("x")), put("a/2", Some("y")), put("b/1", Some("z"))]).unwrap();
    map.apply(vec![put("a/1", None), put("a/3", None), put("a/3", Some("w"))]).unwrap();
    let keys = |prefix: &str, after: &str, count| {
        let page = map.page(prefix.as_bytes(), after.as_bytes(), count).unwrap();
        page.into_iter().map(|(key, _)| String::from_utf8(key).unwrap()).collect::<Vec<_>>()
    };
    assert_eq!(keys("a/", "", 9), ["a/2", "a/3"]);
    assert_eq!(keys("a/", "a/2", 9), ["a/3"]);
    assert_eq!(keys("a/", "", 1), ["a/2"]);
    assert_eq!(keys("b/", "", 9), ["b/1"]);
    assert_eq!(keys("a/", "b", 9), [""; 0]);
    let back = |before: &[u8], count| map.page_back(b"a/", before, count).unwrap();
    assert_eq!(back(b"a/9", 1), [(b"a/3".to_vec(), b"w".to_vec())]);
    assert_eq!(back(b"a/3", 9), [(b"a/2".to_vec(), b"y".to_vec())]);
    assert_eq!(map.find(b"a/2").unwrap().as_deref(), Some(&b"y"[..]));
    assert_eq!(map.find(b"a/1").unwrap(), None);
}
