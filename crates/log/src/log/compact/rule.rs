//! Decides which records and markers a compaction pass removes. It must see the batches in order.

use std::collections::BTreeSet;

use tidelog_types::batch::{self, BatchKind, Keyed, SharedBatch};
use tidelog_types::transaction::AbortedSet;
use tidelog_types::{Offset, ProducerId, canary};

use super::runs::Sorted;
use super::sorter::KeyTable;
use crate::entry::{Entry, Header, NewEntry};
use crate::envelope::Part;
use crate::error::Error;

#[derive(Debug, Default)]
pub(super) struct Rule {
    pub(super) inflate_bytes_max: usize,
    /// The newest offset of each key that has a record since the previous pass, if they fit in memory.
    pub(super) newest: KeyTable,
    /// Records at or above this offset are kept.
    pub(super) end: Offset,
    /// Tombstones and markers below this offset have expired.
    pub(super) tombstones_to: Offset,
    /// The aborted transactions among the new records.
    pub(super) aborted: AbortedSet,
    pub(super) bookmark: Bookmark,
    /// The number of records removed.
    pub(super) removed: u64,
}

/// The part of the rule that depends on how far it has read.
#[derive(Clone, Debug, Default)]
pub(super) struct Bookmark {
    /// If the keys did not fit in memory: the newest offset of every key, from here on.
    pub(super) survivors: Option<Sorted>,
    /// The producers that have kept a transactional record since their last marker.
    needs_marker: BTreeSet<ProducerId>,
}

/// A replica that replays the Raft log needs its markers, so only released ones expire.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Markers {
    Stay,
    Expire,
}

impl Rule {
    /// Whether [`Rule::apply`] would change `batch`. If so, the caller must restore a bookmark.
    pub(super) fn removes_from(
        &mut self,
        batch: &SharedBatch,
        markers: Markers,
    ) -> Result<bool, Error> {
        let removed = self.removed;
        let rest = self.apply(batch, markers)?;
        self.removed = removed;
        Ok(rest.is_some())
    }

    /// Returns what remains of `batch`, or `None` if it is unchanged.
    pub(super) fn apply(
        &mut self,
        batch: &SharedBatch,
        markers: Markers,
    ) -> Result<Option<SharedBatch>, Error> {
        let offsets = batch.base_offset()..batch.next_offset();
        if offsets.end > self.end || !batch.has_records() {
            return Ok(None);
        }
        if let BatchKind::Marker { .. } = batch.kind() {
            let is_needed = self.bookmark.needs_marker.remove(&batch.producer_id());
            let expires =
                markers == Markers::Expire && offsets.start < self.tombstones_to && !is_needed;
            return Ok(expires.then(|| batch.placeholder_for(offsets)));
        }
        let rest = self.retain(batch)?;
        if batch.kind() == BatchKind::Transactional
            && rest.as_ref().is_none_or(SharedBatch::has_records)
        {
            self.bookmark.needs_marker.insert(batch.producer_id());
        }
        Ok(rest)
    }

    /// Compacts the batches of a Raft entry.
    pub(super) fn apply_to_entry(&mut self, entry: Entry) -> Result<NewEntry, Error> {
        let Header { position, kind, append_time, ordinal, chain, void, .. } = entry.header;
        let mut body = entry.body.load()?;
        let mut original = entry.original;
        for (info, part) in entry.batches.iter().zip(&mut body).filter(|_| !void) {
            let batch =
                SharedBatch::new(part.clone(), info.base_offset, position.term.to_leader_epoch());
            if let Some(rest) = self.apply(&batch, Markers::Stay)? {
                *part = rest.into_bytes();
                original.get_or_insert_with(|| {
                    entry
                        .batches
                        .iter()
                        .map(|info| Part { bytes: info.bytes, crc: info.crc })
                        .collect()
                });
            }
        }
        Ok(NewEntry {
            position,
            kind,
            append_time,
            ordinal,
            body,
            expect_chain: Some(chain),
            original,
        })
    }

    fn retain(&mut self, batch: &SharedBatch) -> Result<Option<SharedBatch>, Error> {
        let survivors = self.bookmark.survivors.as_mut();
        let survivors = survivors
            .map(|sorted| sorted.take_offsets(batch.base_offset()..batch.next_offset()))
            .transpose()?;
        let is_aborted = is_aborted(&self.aborted, batch);
        let mut removed = 0;
        let rest = batch::retain(&batch.clone().into_bytes(), self.inflate_bytes_max, |record| {
            let keeps = !is_aborted && self.keeps(&record, survivors.as_deref());
            removed += u64::from(!keeps);
            keeps
        });
        let Ok(rest) = rest else {
            // A batch that cannot be decoded stays. It may hold old values of keys that were deleted
            // later, and removing their tombstones would bring those values back.
            self.tombstones_to = self.tombstones_to.min(batch.base_offset());
            return Ok(None);
        };
        self.removed += removed;
        Ok(rest.map(|rest| {
            SharedBatch::stamped(rest).appended_at(batch.append_time().unwrap_or_default())
        }))
    }

    /// Whether to keep a committed record. Records without a key are always kept.
    fn keeps(&self, record: &Keyed<'_>, survivors: Option<&[Offset]>) -> bool {
        let Some(key) = record.key else { return true };
        let is_newest = match (survivors, self.newest.get(key)) {
            (Some(survivors), _) => survivors.binary_search(&record.offset).is_ok(),
            (None, Some(newest)) if canary!(CompactionTakesNewest) => {
                return record.offset < *newest;
            }
            (None, newest) => newest.is_none_or(|newest| record.offset >= *newest),
        };
        is_newest && !(record.is_tombstone && record.offset < self.tombstones_to)
    }
}

pub(super) fn is_aborted(aborted: &AbortedSet, batch: &SharedBatch) -> bool {
    batch.kind() == BatchKind::Transactional
        && aborted.contains(batch.producer_id(), batch.base_offset())
}
