//! Deletes the rows that are no longer needed, one page at a time.

use std::io;

use tidelog_raft::Progress;
use tidelog_types::{Offset, RaftGroupId, Timestamp};

use super::keys::KeyRow;
use super::rows::{HISTORY, ID, LATEST, POSITION, Position, decode_id, prefix};
use crate::{Map, Pair};

/// The number of rows at which one operation stops, so that it does not occupy its thread for long.
const ROWS_PER_STEP: usize = 4_096;

/// The kinds of row that belong to a generation, in the order of their keys.
const KINDS: [u8; 3] = [HISTORY, ID, LATEST];

/// Sorts after the rest of any row's key.
const LAST: [u8; 1024] = [u8::MAX; 1024];

/// Which records retention and compaction have removed from a log, or are about to.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Removed {
    log_start: Offset,
    superseded_below: Offset,
    tombstones_below: Offset,
}

impl Removed {
    /// What a log with this progress has removed.
    pub const fn of(progress: &Progress) -> Self {
        Self {
            log_start: progress.log_start,
            superseded_below: progress.compaction.to,
            tombstones_below: progress.compaction.tombstones_to,
        }
    }

    /// Whether the record of `row` is removed, given the next row of the store.
    fn covers(&self, (key, value): &Pair, next: Option<&Pair>) -> io::Result<bool> {
        let row = KeyRow::decode(value)?;
        let without_offset = |key: &[u8]| key.split_last_chunk::<8>().map(|it| it.0.to_vec());
        let successor =
            next.filter(|it| key[0] == HISTORY && without_offset(&it.0) == without_offset(key));
        let successor = successor.map(|(_, value)| KeyRow::decode(value)).transpose()?;
        Ok(row.offset < self.log_start
            || (row.is_tombstone && row.offset < self.tombstones_below)
            || successor.is_some_and(|it| it.offset < self.superseded_below))
    }
}

/// Deletes the rows of other generations, the ids from before `since`, and the rows of `removed`
/// records. Starts after the key `after`, and returns the key at which to continue.
pub(super) fn sweep(
    map: &dyn Map,
    position: Position,
    after: &[u8],
    since: Timestamp,
    removed: Option<Removed>,
) -> io::Result<Option<Vec<u8>>> {
    let (kind, page, mut next) = next_page(map, position.group, after)?;
    let (mut deletions, current) = (Vec::new(), position.key(kind, &[]));
    for (index, row) in page.iter().enumerate() {
        let is_obsolete = match removed {
            _ if !row.0.starts_with(&current) => true,
            _ if kind == ID => decode_id(&row.1)?.1 < since,
            Some(removed) => removed.covers(row, page.get(index + 1))?,
            None => {
                // The log has lost no records, so no current key row is obsolete. The sweep skips
                // those rows, because there can be millions.
                next = Some(position.key(kind, &LAST));
                break;
            }
        };
        deletions.extend(is_obsolete.then(|| (row.0.clone(), None)));
    }
    map.apply(deletions).map(|()| next)
}

/// Deletes one page of a partition's rows. Returns the key at which to continue.
pub(super) fn delete(
    map: &dyn Map,
    group: RaftGroupId,
    after: &[u8],
) -> io::Result<Option<Vec<u8>>> {
    let (_, page, next) = next_page(map, group, after)?;
    let mut changes = Vec::from_iter(page.into_iter().map(|(key, _)| (key, None)));
    // Until the last page, an empty position tells a restarted broker that the rows are incomplete.
    changes.push((prefix(POSITION, group), next.is_some().then(Vec::new)));
    map.apply(changes).map(|()| next)
}

/// Returns a page of one kind of row, and the key at which to continue. The pages overlap by a row,
/// so that each row is seen together with the next.
fn next_page(
    map: &dyn Map,
    group: RaftGroupId,
    after: &[u8],
) -> io::Result<(u8, Vec<Pair>, Option<Vec<u8>>)> {
    let kind = after.first().copied().unwrap_or(KINDS[0]);
    let page = map.page(&prefix(kind, group), after, ROWS_PER_STEP)?;
    let next = match page.len() {
        ROWS_PER_STEP => Some(page[ROWS_PER_STEP - 2].0.clone()),
        _ => KINDS.into_iter().find(|it| *it > kind).map(|it| prefix(it, group)),
    };
    Ok((kind, page, next))
}

#[cfg(test)]
impl Removed {
    pub(super) const fn below([log_start, superseded, tombstones]: [u64; 3]) -> Self {
        Self {
            log_start: Offset(log_start),
            superseded_below: Offset(superseded),
            tombstones_below: Offset(tombstones),
        }
    }
}
