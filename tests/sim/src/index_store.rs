//! The store of a broker's record index, which fails at random.

use std::io;
use std::path::Path;
use std::sync::{Arc, Mutex};

use tidelog_broker::{Map, MemoryMap, MemoryMaps, OpenMap, Pair, Put};
use tidelog_types::sync::MutexExt;

use crate::dice::Dice;

/// One in this many operations fails. The broker then deletes the store.
const FAILURE_PERIOD: u64 = 150;

/// The index of one machine. It outlives the broker's process, and may be ahead of a log that lost
/// writes in a power failure.
#[derive(Clone, Debug)]
pub(crate) struct IndexStore(Arc<Mutex<(MemoryMap, Dice)>>);

impl IndexStore {
    pub(crate) fn new(seed: u64, host: &str) -> Self {
        let dice = Dice::new(seed, &format!("index of {host}"));
        Self(Arc::new(Mutex::new((MemoryMap::default(), dice))))
    }

    fn try_with<T>(&self, operation: impl FnOnce(&MemoryMap) -> io::Result<T>) -> io::Result<T> {
        let (map, dice) = &mut *self.0.locked();
        match dice.within(0..FAILURE_PERIOD) {
            0 => Err(io::Error::other("injected failure")),
            _ => operation(map),
        }
    }
}

impl OpenMap for IndexStore {
    fn open(&self, dir: &Path) -> io::Result<Arc<dyn Map>> {
        MemoryMaps.open(dir)
    }

    fn set_aside(&self, dir: &Path) -> io::Result<()> {
        MemoryMaps.set_aside(dir)
    }

    fn open_index(&self, _dir: &Path) -> io::Result<Arc<dyn Map>> {
        Ok(Arc::new(self.clone()))
    }

    fn delete_index(&self, _dir: &Path) -> io::Result<()> {
        self.0.locked().0 = MemoryMap::default();
        Ok(())
    }
}

impl Map for IndexStore {
    fn find(&self, key: &[u8]) -> io::Result<Option<Vec<u8>>> {
        self.try_with(|map| map.find(key))
    }

    fn page(&self, prefix: &[u8], after: &[u8], count: usize) -> io::Result<Vec<Pair>> {
        self.try_with(|map| map.page(prefix, after, count))
    }

    fn apply(&self, changes: Vec<Put>) -> io::Result<()> {
        self.try_with(|map| map.apply(changes))
    }
}
