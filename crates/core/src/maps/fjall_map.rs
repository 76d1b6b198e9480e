//! Implements [`Map`] with fjall. No other file uses fjall directly.
//!
//! Writes are not synced. A power loss takes the newest changes, and the log has those.

use std::ops::Bound;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use std::{fs, io};

use fjall::compaction::Leveled;
use fjall::config::{BloomConstructionPolicy, FilterPolicy, FilterPolicyEntry, PartitioningPolicy};
use fjall::{Database, Keyspace, KeyspaceCreateOptions, PersistMode};
use tidelog_log::disk::{Disk, OsDisk};
use tidelog_types::Tree;

use crate::{Map, OpenMap, Pair, Put, SledMaps, limits};

/// The size at which a write buffer (memtable) is flushed to a file. Up to three buffers are in memory,
/// and each takes more than this size because of its overhead per row.
const WRITE_BUFFER_BYTES: u64 = 8 << 20;

/// How many flushed write buffers (level 0 files) trigger a compaction of the store.
const BUFFERS_PER_COMPACTION: u8 = 8;

/// The target size of the files that the store's compaction writes.
const TABLE_BYTES: u64 = 32 << 20;

/// A filter of this size lets about one in a hundred lookups of absent keys read the file.
const FILTER_BITS_PER_KEY: f32 = 10.0;

/// The most that the store replays when it opens. This is fjall's minimum.
const JOURNAL_BYTES_MAX: u64 = 64 << 20;

const OPEN_FILES_MAX: usize = 32;

/// A single thread would not flush while it compacts, and the write buffer would grow without bound.
/// Of several, the first only flushes, and spins on a request to compact while all others are busy.
const WORKER_THREADS: usize = 4;

/// Opens the metadata view with sled, and the record index with fjall.
#[derive(Clone, Copy, Debug)]
pub(crate) struct DiskMaps;

#[derive(derive_more::Debug)]
#[debug("FjallMap({:?})", self.rows.path())]
struct FjallMap {
    rows: Keyspace,
    database: Database,
}

/// Creates `dir` unless it exists. sled and fjall would make it readable for other users.
fn create_private(dir: &Path) -> io::Result<()> {
    match OsDisk.create_dir(dir) {
        Err(err) if err.kind() == io::ErrorKind::AlreadyExists => Ok(()),
        created => created,
    }
}

impl OpenMap for DiskMaps {
    fn open(&self, dir: &Path) -> io::Result<Arc<dyn Map>> {
        create_private(dir)?;
        SledMaps.open(dir)
    }

    fn set_aside(&self, dir: &Path) -> io::Result<()> {
        SledMaps.set_aside(dir)
    }

    fn open_index(&self, dir: &Path) -> io::Result<Arc<dyn Map>> {
        create_private(dir)?;
        let database = Database::builder(dir)
            .cache_size(limits::INDEX_CACHE_BYTES)
            .max_journaling_size(JOURNAL_BYTES_MAX)
            .max_cached_files(Some(OPEN_FILES_MAX))
            .worker_threads(WORKER_THREADS)
            .open()
            .map_err(io::Error::other)?;
        let rows = database.keyspace("rows", options).map_err(io::Error::other)?;
        Ok(Arc::new(FjallMap { rows, database }))
    }

    /// The index can be large, so it is not kept for inspection.
    fn delete_index(&self, dir: &Path) -> io::Result<()> {
        match if dir.is_dir() { fs::remove_dir_all(dir) } else { fs::remove_file(dir) } {
            Err(err) if err.kind() == io::ErrorKind::NotFound => Ok(()),
            other => other,
        }
    }
}

/// By default, fjall keeps the whole block index and filter of its newer files in memory, outside the
/// cache, so its memory grows with the rows. Partitioned ones are read through the cache, in small blocks.
fn options() -> KeyspaceCreateOptions {
    let filter = FilterPolicyEntry::Bloom(BloomConstructionPolicy::BitsPerKey(FILTER_BITS_PER_KEY));
    let compaction = Leveled::default()
        .with_l0_threshold(BUFFERS_PER_COMPACTION)
        .with_table_target_size(TABLE_BYTES);
    KeyspaceCreateOptions::default()
        .max_memtable_size(WRITE_BUFFER_BYTES)
        .index_block_partitioning_policy(PartitioningPolicy::all(true))
        .filter_block_partitioning_policy(PartitioningPolicy::all(true))
        .filter_policy(FilterPolicy::all(filter))
        .compaction_strategy(Arc::new(compaction))
}

impl FjallMap {
    /// A commit waits while fjall has 4 write buffers to flush or 30 runs to compact, and would wait
    /// forever if a disk error then ended its threads. So wait just below those limits, where
    /// `persist` reports such an error.
    fn wait_for_room(&self) -> io::Result<()> {
        while self.rows.sealed_memtable_count() >= 2 || self.rows.l0_table_count() >= 27 {
            self.database.persist(PersistMode::Buffer).map_err(io::Error::other)?;
            std::thread::sleep(Duration::from_millis(10));
        }
        Ok(())
    }
}

impl Map for FjallMap {
    fn find(&self, key: &[u8]) -> io::Result<Option<Vec<u8>>> {
        Ok(self.rows.get(key).map_err(io::Error::other)?.map(|value| value.to_vec()))
    }

    fn page(&self, prefix: &[u8], after: &[u8], count: usize) -> io::Result<Vec<Pair>> {
        // With an upper bound, the search does not cross the deleted rows of other prefixes.
        let (_, end) = fjall::util::prefix_to_range(prefix);
        if after > prefix && !after.starts_with(prefix) {
            return Ok(Vec::new());
        }
        let range = self.rows.range((Bound::Excluded(after.max(prefix).into()), end));
        range.take(count).map(to_pair).collect()
    }

    fn page_back(&self, prefix: &[u8], before: &[u8], count: usize) -> io::Result<Vec<Pair>> {
        let range = self.rows.range::<&[u8], _>((Bound::Excluded(prefix), Bound::Excluded(before)));
        range.rev().take(count).map(to_pair).collect()
    }

    fn apply(&self, changes: Vec<Put>) -> io::Result<()> {
        self.wait_for_room()?;
        // A batch has one sequence number, so only the last change of each key may be in it.
        let changes = std::collections::BTreeMap::from_items(changes);
        let mut batch = self.database.batch();
        for (key, value) in changes {
            match value {
                Some(value) => batch.insert(&self.rows, key, value),
                None => batch.remove(&self.rows, key),
            }
        }
        batch.commit().map_err(io::Error::other)
    }
}

fn to_pair(row: fjall::Guard) -> io::Result<Pair> {
    let (key, value) = row.into_inner().map_err(io::Error::other)?;
    Ok((key.to_vec(), value.to_vec()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::maps::check_map;

    #[test]
    fn the_store_behaves_like_the_other_maps_and_keeps_its_rows() {
        let dir = tempfile::tempdir().unwrap();
        check_map(&*DiskMaps.open_index(dir.path()).unwrap());
        let map = DiskMaps.open_index(dir.path()).unwrap();
        assert_eq!(map.find(b"a/2").unwrap().as_deref(), Some(&b"y"[..]));
    }

    #[test]
    fn a_store_that_cannot_be_opened_can_be_deleted() {
        let dir = tempfile::tempdir().unwrap();
        let index = dir.path().join("index");
        fs::write(&index, "no directory").unwrap();
        DiskMaps.open_index(&index).unwrap_err();
        DiskMaps.delete_index(&index).unwrap();
        DiskMaps.delete_index(&index).unwrap();
        check_map(&*DiskMaps.open_index(&index).unwrap());
    }
}
