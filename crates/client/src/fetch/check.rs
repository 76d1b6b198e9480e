//! Validates fetched batches and decodes their records. This module does no I/O.

use bytes::Bytes;
use tidelog_types::batch::{self, Batch};
use tidelog_types::{Offset, TopicPartition};

use crate::{ReadError, ReadRecord};

/// Validates the batches of one partition.
#[derive(Debug)]
pub(super) struct Checker<'a> {
    pub(super) partition: &'a TopicPartition,
    pub(super) address: &'a str,
    pub(super) decompressed_bytes_max: usize,
    /// The offset at which reading stops, if any. Fetched records at or after it are discarded.
    pub(super) until: Option<Offset>,
}

impl Checker<'_> {
    /// Appends the records of `batch` from offset `next` onwards to `records`, and returns the
    /// offset after the batch.
    ///
    /// The batch must cover offset `next`. Otherwise, the broker has skipped or repeated records,
    /// and this fails. The batch may start before `next`, because brokers send whole batches. Those
    /// earlier records are dropped. Offset gaps are allowed only inside a compacted batch, which
    /// may even have no records left.
    pub(super) fn take(
        &self,
        batch: Bytes,
        next: Offset,
        records: &mut Vec<ReadRecord>,
    ) -> Result<Offset, ReadError> {
        let corrupt = |source| ReadError::Corrupt {
            partition: self.partition.clone(),
            offset: next,
            address: self.address.to_owned(),
            source,
        };
        batch::verify_crc(&batch).map_err(corrupt)?;
        let batch = Batch::new(batch).map_err(corrupt)?;
        let info = batch.info();
        if info.base_offset > next || info.next_offset() <= next {
            return Err(self.gap(next, info.base_offset));
        }
        // Control records use up offsets, but are not delivered to the application.
        if batch.view().is_control() {
            return Ok(info.next_offset());
        }
        let is_compacted = batch.view().records_held() < info.count;
        let mut expected = info.base_offset;
        for record in batch.records(self.decompressed_bytes_max).map_err(corrupt)? {
            let record = record.map_err(corrupt)?;
            if record.offset != expected && !is_compacted {
                return Err(self.gap(expected, record.offset));
            }
            expected = record.offset.next();
            if record.offset < next || self.until.is_some_and(|until| record.offset >= until) {
                continue;
            }
            records.push(ReadRecord {
                topic: self.partition.topic.clone(),
                partition: self.partition.partition,
                offset: record.offset,
                timestamp: record.timestamp,
                key: record.key,
                value: record.value,
                headers: record.headers,
            });
        }
        if expected != info.next_offset() && !is_compacted {
            return Err(self.gap(expected, info.next_offset()));
        }
        Ok(info.next_offset())
    }

    pub(super) fn gap(&self, expected: Offset, found: Offset) -> ReadError {
        ReadError::Gap { partition: self.partition.clone(), expected, found }
    }
}

#[cfg(test)]
mod tests {
    use tidelog_types::batch::{Builder, Codec, NewRecord, stamp_in_place};
    use tidelog_types::{PartitionId, TopicName};

    use super::*;

    fn batch(base: u64, records: u64) -> Bytes {
        let mut builder = Builder::new();
        for _ in 0..records {
            builder.push(&NewRecord { value: Some(b"v"), ..NewRecord::default() }).unwrap();
        }
        let mut batch = builder.finish(Codec::None, None).unwrap().to_vec();
        stamp_in_place(&mut batch, Offset(base), 1);
        batch.into()
    }

    fn take(batch: Bytes, next: u64, until: Option<u64>) -> Result<(u64, Vec<u64>), ReadError> {
        let partition =
            TopicPartition { topic: TopicName::new("t").unwrap(), partition: PartitionId(0) };
        let until = until.map(Offset);
        let (partition, address) = (&partition, "b:1");
        let checker = Checker { partition, address, decompressed_bytes_max: 1 << 20, until };
        let mut records = Vec::new();
        let next = checker.take(batch, Offset(next), &mut records)?;
        Ok((next.0, records.iter().map(|record| record.offset.0).collect()))
    }

    #[test]
    fn records_below_the_start_are_skipped() {
        assert_eq!(take(batch(10, 4), 12, None).unwrap(), (14, vec![12, 13]));
    }

    #[test]
    fn records_from_the_stop_offset_are_skipped() {
        assert_eq!(take(batch(10, 4), 10, Some(12)).unwrap(), (14, vec![10, 11]));
    }

    #[test]
    fn compacted_records_are_not_a_gap() {
        let left = |keep: &[u64]| {
            let keeps = |record: batch::Keyed<'_>| keep.contains(&record.offset.0);
            batch::retain(&batch(10, 4), 0, keeps).unwrap().unwrap()
        };
        assert_eq!(take(left(&[11, 12]), 10, None).unwrap(), (14, vec![11, 12]));
        assert_eq!(take(left(&[10, 13]), 12, None).unwrap(), (14, vec![13]));
        assert_eq!(take(left(&[]), 10, None).unwrap(), (14, vec![]));
        assert!(matches!(take(left(&[]), 14, None), Err(ReadError::Gap { .. })));
    }

    #[test]
    fn a_missing_batch_is_a_gap() {
        let error = take(batch(10, 4), 9, None).unwrap_err();
        assert_eq!(error.to_string(), "offset gap in t/0: expected offset 9, got 10");
    }

    #[test]
    fn a_duplicate_batch_is_rejected() {
        assert!(matches!(take(batch(10, 4), 14, None), Err(ReadError::Gap { .. })));
    }

    #[test]
    fn a_flipped_bit_is_found() {
        let mut damaged = batch(10, 4).to_vec();
        *damaged.last_mut().unwrap() ^= 1;
        assert!(matches!(take(damaged.into(), 10, None), Err(ReadError::Corrupt { .. })));
    }
}
