//! Implements [`Map`] with sled. No other file uses sled directly.
//!
//! sled 0.34 does not flush to the device and has failed to open after a crash. It therefore holds
//! only derived data, and after any failure it is moved aside and rebuilt.

use std::fs;
use std::io;
use std::ops::Bound;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::{Map, OpenMap, Pair, Put};

/// The size of sled's page cache. The view is small, and only a fraction of it is read often.
const CACHE_BYTES: u64 = 4 << 20;

/// The interval between sled's flushes. Changes lost in a crash are rebuilt from the metadata.
const FLUSH_INTERVAL_MS: u64 = 1_000;

/// Opens sled databases.
#[derive(Clone, Copy, Debug, Default)]
pub struct SledMaps;

#[derive(Debug)]
struct SledMap(sled::Db);

impl OpenMap for SledMaps {
    fn open(&self, dir: &Path) -> io::Result<Arc<dyn Map>> {
        let config = sled::Config::default()
            .path(dir)
            .mode(sled::Mode::LowSpace)
            .cache_capacity(CACHE_BYTES)
            .flush_every_ms(Some(FLUSH_INTERVAL_MS));
        // sled can panic on files that it cannot read (sled#1533).
        let open = std::panic::AssertUnwindSafe(move || config.open());
        let opened = std::panic::catch_unwind(open);
        let opened =
            opened.map_err(|_| io::Error::other("sled panicked while opening the database"))?;
        Ok(Arc::new(SledMap(opened?)))
    }

    fn set_aside(&self, dir: &Path) -> io::Result<()> {
        let aside = aside(dir);
        let remove =
            if aside.is_dir() { fs::remove_dir_all(&aside) } else { fs::remove_file(&aside) };
        match remove {
            Err(err) if err.kind() != io::ErrorKind::NotFound => return Err(err),
            _ => {}
        }
        match fs::rename(dir, &aside) {
            Err(err) if err.kind() == io::ErrorKind::NotFound => Ok(()),
            other => other,
        }
    }
}

fn aside(dir: &Path) -> PathBuf {
    let mut name = dir.file_name().unwrap_or_default().to_os_string();
    name.push(".aside");
    dir.with_file_name(name)
}

impl Map for SledMap {
    fn find(&self, key: &[u8]) -> io::Result<Option<Vec<u8>>> {
        Ok(self.0.get(key)?.map(|value| value.to_vec()))
    }

    fn page(&self, prefix: &[u8], after: &[u8], count: usize) -> io::Result<Vec<Pair>> {
        let from = Bound::Excluded(after.max(prefix));
        let range = self.0.range::<&[u8], _>((from, Bound::Unbounded));
        let mut pairs = Vec::new();
        for pair in range.take(count) {
            let (key, value) = pair?;
            if !key.starts_with(prefix) {
                break;
            }
            pairs.push((key.to_vec(), value.to_vec()));
        }
        Ok(pairs)
    }

    fn apply(&self, changes: Vec<Put>) -> io::Result<()> {
        let mut batch = sled::Batch::default();
        for (key, value) in changes {
            match value {
                Some(value) => batch.insert(key, value),
                None => batch.remove(key),
            }
        }
        Ok(self.0.apply_batch(batch)?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::maps::{MemoryMap, check_map};

    #[test]
    fn maps_in_memory_and_on_disk_agree() {
        check_map(&MemoryMap::default());
        let dir = tempfile::tempdir().unwrap();
        check_map(&*SledMaps.open(&dir.path().join("view")).unwrap());
    }

    #[test]
    fn a_map_that_cannot_be_opened_is_moved_aside_and_rebuilt() {
        let dir = tempfile::tempdir().unwrap();
        let view = dir.path().join("view");
        fs::write(&view, "no directory").unwrap();
        SledMaps.open(&view).unwrap_err();
        SledMaps.set_aside(&view).unwrap();
        check_map(&*SledMaps.open(&view).unwrap());
        SledMaps.set_aside(&view).unwrap();
        SledMaps.set_aside(&view).unwrap();
    }
}
