//! The verified batches that consumers have read from a log's files, kept for the next consumers.

use std::collections::BTreeMap;

use tidelog_types::Offset;
use tidelog_types::batch::SharedBatch;

use super::Log;
use crate::cache::{Evictable, Pool};
use crate::segment::FileRead;

/// The cached reads of one log, by their first offset. They may overlap.
///
/// Invariant: each read equals what the files hold now. So a truncation, a rewrite and a reset all
/// call [`Reread::clear`].
#[derive(Default)]
pub(super) struct Reread {
    reads: BTreeMap<Offset, CachedRead>,
    /// How often the reads were cleared. A read that began before that must not be added.
    pub(super) epoch: u64,
}

struct CachedRead {
    batches: Vec<SharedBatch>,
    cost: u64,
}

impl Reread {
    /// The batches of one read, from the batch that holds `offset` on.
    pub(super) fn batches_from(&self, offset: Offset) -> Option<&[SharedBatch]> {
        let (_, CachedRead { batches, .. }) = self.reads.range(..=offset).next_back()?;
        let rest = &batches[batches.partition_point(|batch| batch.next_offset() <= offset)..];
        (!rest.is_empty()).then_some(rest)
    }

    pub(super) fn has_read_at(&self, start: Offset) -> bool {
        self.reads.contains_key(&start)
    }

    /// Returns the bytes freed.
    pub(super) fn remove(&mut self, start: Offset) -> u64 {
        self.reads.remove(&start).map_or(0, |read| read.cost)
    }

    /// Returns the bytes freed.
    pub(super) fn clear(&mut self) -> u64 {
        self.epoch += 1;
        std::mem::take(&mut self.reads).values().map(|read| read.cost).sum()
    }
}

impl Log {
    /// Caches the batches of a read that began in `epoch`.
    pub(super) fn cache_read(&self, read: &FileRead, epoch: u64) {
        let Some(start) = read.batches.first().map(SharedBatch::base_offset) else { return };
        let batches = read.batches.clone();
        let cost = read.buffer_bytes + size_of_val(batches.as_slice()) as u64;
        let cache = &self.config.cache;
        {
            let reread = &mut self.state().reread;
            if reread.epoch != epoch || reread.has_read_at(start) {
                return;
            }
            cache.take(cost);
            reread.reads.insert(start, CachedRead { batches, cost });
        }
        cache.queue(Pool::Reread, self.me.clone(), Evictable::ReadAt(start), cost);
        cache.make_room();
    }
}
