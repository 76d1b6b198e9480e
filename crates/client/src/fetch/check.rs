//! Validates fetched batches and decodes their records. This module does no I/O.
//!
//! Checksums and offsets are checked on arrival. Records are decompressed and decoded only on
//! delivery, so the fetch buffer holds little more than the bytes that it counts.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use tidelog_types::batch::{self, Batch, BatchError, Codec, Records};
use tidelog_types::{Offset, TopicPartition};

use crate::{ReadError, ReadRecord};

/// The most records that are decoded ahead of their delivery.
const RUN_MAX: u32 = 256;
/// Uncompressed records of this size are decoded on arrival, while the CPU's cache has them. That adds
/// about a quarter to their memory at most.
const LARGE_RECORD_BYTES: usize = 512;

/// The batches of one fetch response, as an iterator over their records. It ends after an error.
#[derive(Debug)]
pub(crate) struct Fetched {
    partition: TopicPartition,
    address: Arc<str>,
    decompressed_bytes_max: usize,
    /// The first offset to deliver. Brokers send whole batches, which may start earlier.
    next: Offset,
    /// The offset at which reading stops, if any.
    until: Option<Offset>,
    batches: VecDeque<Batch>,
    current: Option<Decoding>,
    /// The next records to deliver, which all have `leader_epoch`.
    decoded: VecDeque<ReadRecord>,
    /// The error that follows `decoded`.
    failure: Option<ReadError>,
    leader_epoch: i32,
}

/// The batch whose records are being delivered.
#[derive(Debug)]
struct Decoding {
    records: Records,
    left: u32,
    compression: crate::Compression,
    /// The offset that the next record must have, or `None` in a compacted batch.
    expected: Option<Offset>,
}

impl Fetched {
    pub(super) fn new(
        partition: TopicPartition,
        address: &str,
        decompressed_bytes_max: usize,
        next: Offset,
        until: Option<Offset>,
    ) -> Self {
        let (address, batches) = (address.into(), VecDeque::new());
        Self {
            partition,
            address,
            decompressed_bytes_max,
            next,
            until,
            batches,
            current: None,
            decoded: VecDeque::new(),
            failure: None,
            leader_epoch: -1,
        }
    }

    /// Adds a batch, and returns the offset after it.
    ///
    /// The batch must cover offset `next`. Otherwise, the broker has skipped or repeated records,
    /// and this fails. Offset gaps are allowed only inside a compacted batch, which may even have no
    /// records left.
    pub(super) fn push(&mut self, batch: Bytes, next: Offset) -> Result<Offset, ReadError> {
        let size = batch.len();
        let batch = batch::verify_crc(&batch).and_then(|()| Batch::new(batch));
        let batch = batch.map_err(|source| self.corrupt(next, source))?;
        let info = batch.info();
        if info.base_offset > next || info.next_offset() <= next {
            return Err(self.gap(next, info.base_offset));
        }
        let held = batch.view().records_held();
        if held > info.count {
            return Err(self.gap(info.base_offset.plus(held.into()), info.next_offset()));
        }
        // Control records use up offsets, but are not delivered to the application.
        if !batch.view().is_control() && held > 0 {
            let is_large =
                batch.view().codec() == Codec::None && size / held as usize >= LARGE_RECORD_BYTES;
            let is_next = self.batches.is_empty()
                && self.current.is_none()
                && self.failure.is_none()
                && (self.decoded.is_empty() || self.leader_epoch == batch.view().leader_epoch());
            self.batches.push_back(batch);
            if is_large && is_next {
                self.decode(held);
            }
        }
        Ok(info.next_offset())
    }

    /// Returns whether no record is left. If not, the rest may still be outside the range to read.
    pub(crate) fn is_empty(&self) -> bool {
        self.decoded.is_empty()
            && self.batches.is_empty()
            && self.current.is_none()
            && self.failure.is_none()
    }

    /// The lowest offset that the next record can have.
    pub(crate) const fn first_offset(&self) -> Offset {
        self.next
    }

    /// The leader epoch of the last record that was returned.
    pub(crate) const fn leader_epoch(&self) -> i32 {
        self.leader_epoch
    }

    /// Moves up to `max` records to `out`, but only those that are decoded. Returns the offset after them.
    pub(crate) fn drain_into(&mut self, out: &mut Vec<ReadRecord>, max: usize) -> Offset {
        let count = max.min(self.decoded.len());
        self.next = self.decoded.range(..count).last().map_or(self.next, |last| last.offset.next());
        out.extend(self.decoded.drain(..count));
        self.next
    }

    /// Decodes up to `max` records of the first batch.
    fn decode(&mut self, max: u32) {
        if let Err(error) = self.try_decode(max) {
            (self.batches, self.failure) = (VecDeque::new(), Some(error));
        }
    }

    fn try_decode(&mut self, max: u32) -> Result<(), ReadError> {
        let mut current = match self.current.take() {
            Some(current) => current,
            None => {
                let Some(batch) = self.batches.pop_front() else { return Ok(()) };
                self.open(&batch)?
            }
        };
        let count = current.left.min(max);
        self.decoded.reserve(count as usize);
        for _ in 0..count {
            let record = current.records.next().expect("the batch has a record left");
            let record = record.map_err(|source| self.corrupt(self.decoded_end(), source))?;
            if let Some(expected) = current.expected.filter(|expected| *expected != record.offset) {
                return Err(self.gap(expected, record.offset));
            }
            current.expected = current.expected.map(Offset::next);
            if record.offset >= self.next && self.until.is_none_or(|until| record.offset < until) {
                self.decoded.push_back(ReadRecord {
                    topic: self.partition.topic.clone(),
                    partition: self.partition.partition,
                    offset: record.offset,
                    timestamp: record.timestamp,
                    key: record.key,
                    value: record.value,
                    headers: record.headers,
                    compression: current.compression,
                });
            }
        }
        current.left -= count;
        if current.left > 0 {
            self.current = Some(current);
        } else if let Some(Err(source)) = current.records.next() {
            // Bytes behind the last record are an error too.
            return Err(self.corrupt(self.decoded_end(), source));
        }
        Ok(())
    }

    fn decoded_end(&self) -> Offset {
        self.decoded.back().map_or(self.next, |last| last.offset.next())
    }

    fn open(&mut self, batch: &Batch) -> Result<Decoding, ReadError> {
        let records = batch.records(self.decompressed_bytes_max);
        let records = records.map_err(|source| self.corrupt(self.decoded_end(), source))?;
        let (info, left) = (batch.info(), batch.view().records_held());
        self.leader_epoch = batch.view().leader_epoch();
        let expected = (left == info.count).then_some(info.base_offset);
        Ok(Decoding { records, left, compression: crate::Compression::of(info.codec), expected })
    }

    fn corrupt(&self, offset: Offset, source: BatchError) -> ReadError {
        let (partition, address) = (self.partition.clone(), self.address.to_string());
        ReadError::Corrupt { partition, offset, address, source }
    }

    pub(super) fn gap(&self, expected: Offset, found: Offset) -> ReadError {
        ReadError::Gap { partition: self.partition.clone(), expected, found }
    }
}

impl Iterator for Fetched {
    type Item = Result<ReadRecord, ReadError>;

    fn next(&mut self) -> Option<Self::Item> {
        while self.decoded.is_empty() && !self.is_empty() {
            if let Some(error) = self.failure.take() {
                self.batches.clear();
                return Some(Err(error));
            }
            self.decode(RUN_MAX);
        }
        let record = self.decoded.pop_front()?;
        self.next = record.offset.next();
        Some(Ok(record))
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
        let mut fetched = Fetched::new(partition, "b:1", 1 << 20, Offset(next), until.map(Offset));
        let next = fetched.push(batch, Offset(next))?;
        let offsets = fetched.map(|record| Ok(record?.offset.0)).collect::<Result<_, ReadError>>();
        Ok((next.0, offsets?))
    }

    #[test]
    fn records_keep_their_order_and_epoch_whenever_they_are_decoded() {
        let batches = [(600, 1), (600, 1), (600, 2), (1, 2), (600, 2), (1, 3)];
        let partition = TopicPartition::new(TopicName::new("t").unwrap(), PartitionId(0));
        let (mut fetched, mut next) =
            (Fetched::new(partition, "b:1", 0, Offset(5), None), Offset(5));
        for (base, (bytes, epoch)) in (0..).step_by(300).zip(batches) {
            let (mut builder, value) = (Builder::new(), vec![0; bytes]);
            let record = NewRecord { value: Some(&value), ..NewRecord::default() };
            (0..300).for_each(|_| builder.push(&record).unwrap());
            let mut batch = builder.finish(Codec::None, None).unwrap().to_vec();
            stamp_in_place(&mut batch, Offset(base), epoch);
            next = fetched.push(batch.into(), next).unwrap();
        }
        assert_eq!(fetched.decoded.len(), 595);
        let mut records = Vec::new();
        while let Some(record) = fetched.next() {
            records.push(record.unwrap());
            let next = fetched.drain_into(&mut records, 70);
            assert_eq!(next, records[records.len() - 1].offset.next());
            assert_eq!(fetched.leader_epoch(), batches[(next.0 as usize - 1) / 300].1);
        }
        assert!(records.iter().map(|record| record.offset.0).eq(5..1_800));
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
