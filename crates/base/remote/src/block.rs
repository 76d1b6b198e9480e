//! A block: the batches that are downloaded together.
//!
//! ```text
//! block  version u8 = 1 | entry ...
//! entry  0 | append_time i64 | batch, with its base offset and leader epoch
//!        1 | producer i64 | first u64 | marker u64
//! ```
//!
//! Tag 1 is an aborted transaction that has a batch in the block. Only stable records are uploaded,
//! so a reader never has to search for a marker.

use bytes::{Buf, BufMut, Bytes};
use tidelog_state::archive::VERSION;
use tidelog_types::batch::{BatchKind, HEADER_BYTES, Info, SharedBatch};
use tidelog_types::transaction::{AbortedSet, AbortedTransaction, TransactionResult};
use tidelog_types::{Offset, ProducerId, Term, Timestamp};

const BATCH: u8 = 0;
const ABORTED: u8 = 1;

/// Consecutive batches whose transactions have ended.
#[derive(Clone, Debug, Default)]
pub struct Block {
    /// The batches, with their append times.
    pub batches: Vec<SharedBatch>,
    /// The aborted transactions among them.
    pub aborted: AbortedSet,
}

impl Block {
    /// Combines the results of a read-committed read.
    #[must_use]
    pub const fn new(batches: Vec<SharedBatch>, aborted: AbortedSet) -> Self {
        Self { batches, aborted }
    }

    /// Encodes the block.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let batch_bytes: usize = self.batches.iter().map(|batch| 9 + batch.size()).sum();
        let mut bytes = Vec::with_capacity(1 + batch_bytes + 25 * self.aborted.iter().len());
        bytes.put_u8(VERSION);
        for aborted in self.aborted.iter() {
            bytes.put_u8(ABORTED);
            bytes.put_i64(aborted.producer.0);
            bytes.put_u64(aborted.first.0);
            bytes.put_u64(aborted.marker.0);
        }
        for batch in &self.batches {
            bytes.put_u8(BATCH);
            bytes.put_i64(batch.append_time().unwrap_or_default().0);
            batch.clone().into_parts().iter().for_each(|part| bytes.put_slice(part));
        }
        bytes
    }

    /// Decodes the batch that has `from`, and as many of the next as fit in `bytes_max`. Returns
    /// `None` if the bytes are malformed or have no such batch.
    #[must_use]
    pub fn decode(mut bytes: Bytes, from: Offset, bytes_max: usize) -> Option<Self> {
        bytes.try_get_u8().ok().filter(|version| *version == VERSION)?;
        let mut aborted = Vec::new();
        while bytes.first() == Some(&ABORTED) {
            bytes.advance(1);
            let producer = ProducerId(bytes.try_get_i64().ok()?);
            aborted.push(AbortedTransaction::new(
                producer,
                Offset(bytes.try_get_u64().ok()?),
                Offset(bytes.try_get_u64().ok()?),
            ));
        }
        let mut block = Self::new(decode_batches(bytes, from, bytes_max)?, AbortedSet::default());
        // A Kafka client would skip the producer's later records if it got a transaction whose marker
        // is behind it.
        let start = block.batches.first()?.base_offset();
        let end = block.end()?;
        aborted
            .into_iter()
            .filter(|aborted| aborted.marker >= start && aborted.first < end)
            .for_each(|aborted| block.aborted.insert(aborted));
        Some(block)
    }

    /// The offset after the last batch.
    #[must_use]
    pub fn end(&self) -> Option<Offset> {
        self.batches.last().map(SharedBatch::next_offset)
    }

    /// The size of the batches.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.batches.iter().map(SharedBatch::size).sum()
    }

    /// Makes the batches of another topic fit the partition that was restored from them in `term`.
    /// Their own leader epochs would make consumers reset. Aborted records are emptied, because their
    /// marker may have been lost.
    #[must_use]
    pub fn adopted_in(self, term: Term) -> Self {
        let adopt = |batch: SharedBatch| {
            let start = batch.base_offset();
            let time = batch.append_time().unwrap_or_default();
            let is_visible = match batch.kind() {
                BatchKind::Plain | BatchKind::Marker { result: TransactionResult::Commit, .. } => {
                    true
                }
                BatchKind::Transactional => !self.aborted.contains(batch.producer_id(), start),
                _ => false,
            };
            let batch = if is_visible { batch } else { batch.into_placeholder() };
            SharedBatch::new(batch.into_bytes(), start, term.to_leader_epoch()).appended_at(time)
        };
        Self::new(self.batches.into_iter().map(adopt).collect(), AbortedSet::default())
    }
}

fn decode_batches(mut bytes: Bytes, from: Offset, bytes_max: usize) -> Option<Vec<SharedBatch>> {
    let block_bytes = bytes.len();
    let mut found = Vec::new();
    let mut taken = 0;
    let mut next = Offset::ZERO;
    while let Ok(tag) = bytes.try_get_u8() {
        let time = Timestamp(bytes.try_get_i64().ok()?);
        let info = Info::read(&bytes).ok()?;
        let size = info.bytes as usize;
        if tag != BATCH || info.base_offset < next || !(HEADER_BYTES..=bytes.len()).contains(&size)
        {
            return None;
        }
        next = info.next_offset();
        if next <= from {
            bytes.advance(size);
        } else if taken > 0 && taken + size > bytes_max {
            break;
        } else {
            taken += size;
            found.push((bytes.split_to(size), time));
        }
    }
    // A small read must not keep the whole block in memory after the cache has dropped it.
    let own =
        |batch: Bytes| if taken < block_bytes / 2 { Bytes::copy_from_slice(&batch) } else { batch };
    Some(
        found
            .into_iter()
            .map(|(batch, time)| SharedBatch::stamped(own(batch)).appended_at(time))
            .collect(),
    )
}
