//! The rows that find a key's records. `rows` has their format.

use std::io;
use std::ops::Range;

use ring::digest::{SHA256, SHA256_OUTPUT_LEN, digest};
use tidelog_types::batch::Record;
use tidelog_types::key::{PREFIX_BYTES_MAX, VERSION, version_in};
use tidelog_types::{Offset, Timestamp};

use super::rows::{HISTORY, LATEST, Position, Rows};
use crate::Put;
use crate::partition::record_bytes;

/// The longest key that is stored as it is.
const KEY_BYTES_MAX: usize = PREFIX_BYTES_MAX + SHA256_OUTPUT_LEN;

/// A key as the index stores it. A long key is replaced with its start and its hash. Together those
/// are longer than any key that is stored as it is, so the two kinds never collide.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct IndexKey(pub Vec<u8>);

impl IndexKey {
    /// The stored form of `key`.
    pub fn of(key: &[u8]) -> Self {
        Self(match key.len() <= KEY_BYTES_MAX {
            true => key.to_vec(),
            false => [&key[..=PREFIX_BYTES_MAX], digest(&SHA256, key).as_ref()].concat(),
        })
    }
}

/// What the index knows about a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeyRow {
    /// The record's offset.
    pub offset: Offset,
    /// The key's version after this record.
    pub version: u64,
    /// The record's time.
    pub time: Timestamp,
    /// The memory that the record takes in a response.
    pub bytes: u32,
    /// Whether the record deletes the key.
    pub is_tombstone: bool,
}

impl KeyRow {
    pub(super) fn of(record: &Record) -> Self {
        let version = record.headers.iter().rfind(|it| it.name.as_str() == VERSION);
        Self {
            offset: record.offset,
            version: version.and_then(|it| it.value.as_deref()).map_or(0, version_in),
            time: record.timestamp,
            bytes: u32::try_from(record_bytes(record)).unwrap_or(u32::MAX),
            is_tombstone: record.value.is_none(),
        }
    }

    /// The changes that add this record of `key`.
    pub(super) fn puts(self, position: &Position, key: &IndexKey) -> [Put; 2] {
        let numbers = [self.offset.0, self.version, self.time.0.cast_unsigned()];
        let mut value = numbers.map(u64::to_be_bytes).concat();
        value.extend(self.bytes.to_be_bytes());
        value.push(self.is_tombstone.into());
        [
            (history_key(position, key, self.offset), Some(value.clone())),
            (position.key(LATEST, &key.0), Some(value)),
        ]
    }

    pub(super) fn decode(value: &[u8]) -> io::Result<Self> {
        let ([offset, version, time], &[a, b, c, d, flag @ 0..=1]) = value.as_chunks() else {
            return Err(io::Error::other("a key's row is malformed"));
        };
        Ok(Self {
            offset: Offset(u64::from_be_bytes(*offset)),
            version: u64::from_be_bytes(*version),
            time: Timestamp(i64::from_be_bytes(*time)),
            bytes: u32::from_be_bytes([a, b, c, d]),
            is_tombstone: flag == 1,
        })
    }
}

impl Rows<'_> {
    /// The latest record of a key.
    pub fn latest(&self, key: &IndexKey) -> io::Result<Option<KeyRow>> {
        let value = self.map.find(&self.position.key(LATEST, &key.0))?;
        value.as_deref().map(KeyRow::decode).transpose()
    }

    /// The latest records of up to `count` keys that start with `prefix` and sort after `after`.
    pub fn latest_with_prefix(
        &self,
        prefix: &[u8],
        after: Option<&IndexKey>,
        count: usize,
    ) -> io::Result<Vec<(IndexKey, KeyRow)>> {
        // A page leaves out the key that equals its prefix.
        let (whole, mut found) = (IndexKey::of(prefix), Vec::new());
        if after.is_none_or(|after| *after < whole) {
            found.extend(self.latest(&whole)?.map(|row| (whole, row)));
        }
        let start = self.position.key(LATEST, prefix);
        let after = after.map(|after| self.position.key(LATEST, &after.0)).unwrap_or_default();
        for (key, value) in self.map.page(&start, &after, count.saturating_sub(found.len()))? {
            let key = IndexKey(key[start.len() - prefix.len()..].to_vec());
            found.push((key, KeyRow::decode(&value)?));
        }
        Ok(found)
    }

    /// The first `count` records of a key within `offsets`.
    pub fn oldest(
        &self,
        key: &IndexKey,
        offsets: Range<Offset>,
        count: usize,
    ) -> io::Result<Vec<KeyRow>> {
        let after = offsets.start.previous().map(|it| history_key(&self.position, key, it));
        let prefix = history_prefix(&self.position, key);
        decode_within(self.map.page(&prefix, &after.unwrap_or_default(), count)?, &offsets)
    }

    /// The last `count` records of a key within `offsets`, newest first.
    pub fn newest(
        &self,
        key: &IndexKey,
        offsets: Range<Offset>,
        count: usize,
    ) -> io::Result<Vec<KeyRow>> {
        let before = history_key(&self.position, key, offsets.end);
        let prefix = history_prefix(&self.position, key);
        decode_within(self.map.page_back(&prefix, &before, count)?, &offsets)
    }

    /// The offset within `offsets` that divides a key's records below `version` from the others.
    /// Versions must grow with the offsets.
    pub fn start_of_version(
        &self,
        key: &IndexKey,
        offsets: Range<Offset>,
        version: u64,
    ) -> io::Result<Offset> {
        let Range { start: mut low, end: mut high } = offsets;
        while low < high {
            let middle = Offset(low.0.midpoint(high.0));
            match self.oldest(key, middle..high, 1)?.first() {
                Some(row) if row.version < version => low = row.offset.next(),
                _ => high = middle,
            }
        }
        Ok(low)
    }
}

fn decode_within(page: Vec<crate::Pair>, offsets: &Range<Offset>) -> io::Result<Vec<KeyRow>> {
    let rows = page.iter().map(|(_, value)| KeyRow::decode(value));
    rows.filter(|row| row.as_ref().map_or(true, |row| offsets.contains(&row.offset))).collect()
}

/// The length keeps a key's rows apart from those of longer keys that start with it.
fn history_prefix(position: &Position, key: &IndexKey) -> Vec<u8> {
    position.key(HISTORY, &[&(key.0.len() as u16).to_be_bytes()[..], &key.0].concat())
}

fn history_key(position: &Position, key: &IndexKey, offset: Offset) -> Vec<u8> {
    let mut row = history_prefix(position, key);
    row.extend(offset.0.to_be_bytes());
    row
}
