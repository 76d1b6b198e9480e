//! The rows of the index. Numbers are big-endian.
//!
//! ```text
//! key                                                   value
//! 'p' partition(20)                                     generation(8) next offset(8) last CRC(4),
//!                                                       and the byte 1 if keys are indexed
//! 'i' partition(20) generation(8) id                    offset(8) time(8)
//! 'k' partition(20) generation(8) key                   the key's latest record
//! 'h' partition(20) generation(8) length(2) key offset  a record
//!
//! record    offset(8) version(8) time(8) size(4) tombstone(1)
//! ```
//!
//! A rebuild starts a new generation, so it need not wait until the old rows are deleted.

use std::io;

use tidelog_types::{Offset, RaftGroupId, Timestamp};

use super::step::Step;
use crate::Map;

pub(super) const POSITION: u8 = b'p';
pub(super) const ID: u8 = b'i';
pub(super) const LATEST: u8 = b'k';
pub(super) const HISTORY: u8 = b'h';

/// How far a partition's log is indexed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Position {
    pub(super) group: RaftGroupId,
    pub(super) generation: u64,
    /// Whether the rows index the keys of the whole log. Otherwise they index only recent ids.
    pub(super) has_keys: bool,
    pub(super) next: Offset,
    /// The CRC of the batch with the offset before `next`. `None` while the generation has no stored
    /// rows.
    pub(super) last_crc: Option<u32>,
}

impl Position {
    pub(super) fn load(map: &dyn Map, group: RaftGroupId) -> io::Result<Option<Self>> {
        let decode = |value: Vec<u8>| {
            let (generation, rest) = value.split_first_chunk()?;
            let (next, rest) = rest.split_first_chunk()?;
            let (crc, flag) = rest.split_first_chunk()?;
            Some(Self {
                group,
                generation: u64::from_be_bytes(*generation),
                has_keys: flag == [1],
                next: Offset(u64::from_be_bytes(*next)),
                last_crc: Some(u32::from_be_bytes(*crc)),
            })
        };
        Ok(map.find(&prefix(POSITION, group))?.and_then(decode))
    }

    /// Adds the rows of a step. Returns `None` if the store has lost the rows up to this position.
    pub(super) fn advance(mut self, map: &dyn Map, step: Step) -> io::Result<Option<Self>> {
        if self.last_crc.is_some() && Self::load(map, self.group)? != Some(self) {
            return Ok(None);
        }
        let id_row = |(id, offset, time): (Vec<u8>, Offset, Timestamp)| {
            (self.key(ID, &id), Some([offset.0.to_be_bytes(), time.0.to_be_bytes()].concat()))
        };
        let mut rows = Vec::from_iter(step.ids.into_iter().map(id_row));
        rows.extend(step.keys.iter().flat_map(|(key, row)| row.puts(&self, key)));
        (self.next, self.last_crc) = (step.next, Some(step.last_crc));
        let mut value = [self.generation, self.next.0].map(u64::to_be_bytes).concat();
        value.extend(step.last_crc.to_be_bytes());
        value.extend(self.has_keys.then_some(1));
        rows.push((prefix(POSITION, self.group), Some(value)));
        map.apply(rows).map(|()| Some(self))
    }

    /// Runs `read` on this generation's rows. Returns `None` if the store has lost any of them.
    pub(super) fn read<T>(
        self,
        map: &dyn Map,
        read: impl FnOnce(&Rows<'_>) -> io::Result<T>,
    ) -> io::Result<Option<T>> {
        let result = read(&Rows { map, position: self })?;
        // Check afterwards: the partition's task replaces this row before it deletes the others.
        let stored = Self::load(map, self.group)?;
        let is_kept =
            stored.is_some_and(|it| it.generation == self.generation && it.next >= self.next);
        Ok(is_kept.then_some(result))
    }

    /// The key of a row in this generation.
    pub(super) fn key(&self, kind: u8, rest: &[u8]) -> Vec<u8> {
        [&[kind][..], &self.group.to_bytes(), &self.generation.to_be_bytes(), rest].concat()
    }
}

/// The rows of one partition. They cover the log up to the offset that the reader asked for, and
/// perhaps further.
#[derive(Debug)]
pub struct Rows<'a> {
    pub(super) map: &'a dyn Map,
    pub(super) position: Position,
}

impl Rows<'_> {
    /// The offset of the newest record with this id, unless it is older than `since`.
    pub(crate) fn find_id(&self, id: &[u8], since: Timestamp) -> io::Result<Option<Offset>> {
        let row =
            self.map.find(&self.position.key(ID, id))?.as_deref().map(decode_id).transpose()?;
        Ok(row.filter(|(_, time)| *time >= since).map(|(offset, _)| offset))
    }
}

/// The partitions that have rows.
pub(super) fn partitions(map: &dyn Map) -> io::Result<Vec<RaftGroupId>> {
    let rows = map.page(&[POSITION], &[], usize::MAX)?;
    let groups = rows.iter().filter_map(|(key, _)| key[1..].try_into().ok());
    Ok(groups.map(RaftGroupId::from_bytes).collect())
}

/// The start of the keys of a partition's rows, in any generation.
pub(super) fn prefix(kind: u8, group: RaftGroupId) -> Vec<u8> {
    [&[kind][..], &group.to_bytes()].concat()
}

pub(super) fn decode_id(value: &[u8]) -> io::Result<(Offset, Timestamp)> {
    match value.as_chunks() {
        ([offset, time], []) => {
            Ok((Offset(u64::from_be_bytes(*offset)), Timestamp(i64::from_be_bytes(*time))))
        }
        _ => Err(io::Error::other(format!("an id's row has {} bytes, not 16", value.len()))),
    }
}
