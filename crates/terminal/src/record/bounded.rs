//! A reader with a separate end offset for each partition.

use std::collections::BTreeMap;

use tidelog_client::{ReadError, ReadRecord, Reader};
use tidelog_types::{CollectTree, Offset, TopicPartition};

/// Reads until every partition has reached its end offset.
#[derive(Debug)]
pub struct BoundedReader {
    reader: Reader,
    ends: Option<Ends>,
}

impl BoundedReader {
    /// Wraps `reader`. If `ends` is given, reading stops in each partition at the offset listed
    /// there, or earlier if `reader` has no more records.
    pub fn new(reader: Reader, ends: Option<Vec<(TopicPartition, Offset)>>) -> Self {
        Self { reader, ends: ends.map(Ends::new) }
    }

    /// Returns the next record, or `None` at the end. Cancel safe.
    pub async fn recv(&mut self) -> Result<Option<ReadRecord>, ReadError> {
        loop {
            if self.ends.as_ref().is_some_and(Ends::are_reached) {
                return Ok(None);
            }
            let Some(record) = self.reader.recv().await? else {
                return Ok(None);
            };
            let Some(ends) = &mut self.ends else {
                return Ok(Some(record));
            };
            let name = TopicPartition { topic: record.topic.clone(), partition: record.partition };
            if ends.take(&name, record.offset) {
                return Ok(Some(record));
            }
        }
    }
}

/// The end offsets of the partitions that are still being read.
#[derive(Debug)]
struct Ends {
    open: BTreeMap<TopicPartition, Offset>,
}

impl Ends {
    fn new(ends: Vec<(TopicPartition, Offset)>) -> Self {
        // A partition that ends at offset 0 has no records to wait for.
        Self { open: ends.into_iter().filter(|(_, end)| *end > Offset::ZERO).collect_tree() }
    }

    fn are_reached(&self) -> bool {
        self.open.is_empty()
    }

    /// Returns whether `offset` is before the partition's end offset. Marks the partition as
    /// finished once its last record is reached.
    fn take(&mut self, partition: &TopicPartition, offset: Offset) -> bool {
        let Some(end) = self.open.get(partition).copied() else {
            return false;
        };
        if offset.next() >= end {
            self.open.remove(partition);
        }
        offset < end
    }
}

#[cfg(test)]
mod tests {
    use tidelog_types::{PartitionId, TopicName};

    use super::*;

    #[test]
    fn each_partition_ends_at_its_own_offset() {
        let name = |partition| TopicPartition {
            topic: TopicName::new("orders").unwrap(),
            partition: PartitionId(partition),
        };
        let ends = [(name(0), Offset(2)), (name(1), Offset(0)), (name(2), Offset(5))];
        let mut ends = Ends::new(ends.to_vec());
        assert!(ends.take(&name(0), Offset(0)) && ends.take(&name(0), Offset(1)));
        assert!(!ends.take(&name(0), Offset(2)), "past the end");
        assert!(!ends.take(&name(1), Offset(0)), "the end is the start");
        assert!(!ends.are_reached());
        // Reading started past the end: the record is dropped and the partition is closed.
        assert!(!ends.take(&name(2), Offset(7)));
        assert!(ends.are_reached());
    }
}
