//! Summarizes the records of each partition by their offset range, count and checksum, so that a
//! backup can be verified and compared with a topic.

use std::collections::BTreeMap;

use tidelog_terminal::record::{Consumed, Content};
use tidelog_types::{Offset, PartitionId};

/// The summaries of all non-empty partitions.
///
/// Invariant: each partition's records were added in increasing offset order.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Sums {
    partitions: BTreeMap<PartitionId, Sum>,
    records: u64,
}

/// The summary of one partition's records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Sum {
    /// The offset of the first record.
    pub(crate) first: Offset,
    /// The offset of the last record.
    last: Offset,
    /// The number of records.
    pub(crate) records: u64,
    /// The CRC-32C of the records. It excludes offsets, so an imported copy has the same checksum.
    pub(crate) crc: u32,
}

impl Sum {
    /// The offset after the last record.
    pub(crate) fn end(&self) -> Offset {
        self.last.next()
    }
}

impl Sums {
    /// Adds a record.
    ///
    /// # Errors
    /// Fails if the record's offset is not higher than that of the partition's previous record. The
    /// error holds the lowest offset that would be accepted.
    pub(crate) fn add(&mut self, record: &Consumed) -> Result<(), Offset> {
        let new = Sum { first: record.offset, last: record.offset, records: 0, crc: 0 };
        let sum = self.partitions.entry(record.partition).or_insert(new);
        if sum.records > 0 && record.offset <= sum.last {
            return Err(sum.end());
        }
        sum.last = record.offset;
        sum.records += 1;
        sum.crc = add(sum.crc, record);
        self.records += 1;
        Ok(())
    }

    /// The summary of a partition, or `None` if it has no records.
    pub(crate) fn of(&self, partition: PartitionId) -> Option<&Sum> {
        self.partitions.get(&partition)
    }

    /// The total number of records in all partitions.
    pub(crate) const fn records(&self) -> u64 {
        self.records
    }
}

/// Extends the checksum with a record's timestamp, key, value and headers. Fields are prefixed with
/// their length, so moving bytes between fields changes the checksum.
fn add(crc: u32, record: &Consumed) -> u32 {
    let Content { key, value, headers } = &record.content;
    let crc = crc32c::crc32c_append(crc, &record.timestamp.0.to_be_bytes());
    let crc = field(field(crc, key.as_deref()), value.as_deref());
    let crc = crc32c::crc32c_append(crc, &(headers.len() as u64).to_be_bytes());
    headers
        .iter()
        .fold(crc, |crc, (name, value)| field(field(crc, Some(name.as_bytes())), value.as_deref()))
}

/// Extends the checksum with one field's length and bytes. A null field has length -1, to
/// distinguish it from an empty field.
fn field(crc: u32, bytes: Option<&[u8]>) -> u32 {
    let length = bytes.map_or(-1, |bytes| bytes.len() as i64);
    let crc = crc32c::crc32c_append(crc, &length.to_be_bytes());
    crc32c::crc32c_append(crc, bytes.unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use tidelog_types::{Timestamp, TopicName};

    use super::*;

    fn record(offset: u64, content: Content) -> Consumed {
        Consumed {
            topic: TopicName::new("orders").unwrap(),
            partition: PartitionId(1),
            offset: Offset(offset),
            timestamp: Timestamp(7),
            content,
        }
    }

    fn crc(content: Content) -> u32 {
        add(0, &record(0, content))
    }

    #[test]
    fn offsets_rise_and_are_not_in_the_checksum() {
        let (mut old, mut new) = (Sums::default(), Sums::default());
        for at in 0..3 {
            old.add(&record(40 + at, Content::default())).unwrap();
            new.add(&record(at, Content::default())).unwrap();
        }
        assert_eq!(old.add(&record(42, Content::default())), Err(Offset(43)));
        let (old, new) = (old.of(PartitionId(1)).unwrap(), new.of(PartitionId(1)).unwrap());
        assert_eq!((old.first, old.end(), old.crc), (Offset(40), Offset(43), new.crc));
    }

    #[test]
    fn different_records_have_different_checksums() {
        let some = |bytes: &'static str| Some(bytes.into());
        let header = |name: &str, value| (name.to_owned(), value);
        let shapes = [
            Content::default(),
            Content { key: some(""), ..Content::default() },
            Content { value: some(""), ..Content::default() },
            Content { key: some("ab"), value: some("c"), ..Content::default() },
            Content { key: some("a"), value: some("bc"), ..Content::default() },
            Content { headers: vec![header("a", None)], ..Content::default() },
            Content { headers: vec![header("a", some(""))], ..Content::default() },
            Content { headers: vec![header("a", None), header("b", None)], ..Content::default() },
            Content { headers: vec![header("b", None), header("a", None)], ..Content::default() },
        ];
        let mut crcs: Vec<u32> = shapes.into_iter().map(crc).collect();
        let count = crcs.len();
        crcs.sort_unstable();
        crcs.dedup();
        assert_eq!(crcs.len(), count);
    }
}
