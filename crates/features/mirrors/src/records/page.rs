//! Turns one partition of a fetch response into the batches that a mirror appends.

use std::collections::BTreeSet;

use bytes::Bytes;
use tidelog_core::features::Internals;
use tidelog_core::limits::DECOMPRESSED_BYTES_MAX;
use tidelog_core::partition::decompress_large;
use tidelog_core::{Core, Error};
use tidelog_kafka_wire::messages::fetch::{AbortedTransaction, PartitionData};
use tidelog_types::Offset;
use tidelog_types::batch::{
    self, BATCH_BYTES_MAX, Batch, BatchError, BatchView, Origin, SharedBatch,
};

use super::{Digest, digests};
use crate::MirrorRuntime;

/// The position of the magic byte, which is the same in all record formats.
const MAGIC_AT: usize = 16;
/// The most that a control batch may decompress to. A marker's record has 17 bytes.
const CONTROL_BYTES_MAX: usize = 4 << 10;

/// The committed records of a response.
///
/// Invariant: the batches ascend, don't overlap, and lie between the fetch offset and `next`.
#[derive(Debug, Default)]
pub(crate) struct Page {
    pub(crate) batches: Vec<Batch>,
    /// The offset up to which the response accounts for the source's log.
    pub(crate) next: Offset,
    /// Whether compaction has removed records in that range.
    pub(crate) has_holes: bool,
    /// Why the batch at `next` cannot be copied.
    pub(crate) defect: Option<String>,
    decoded_bytes: usize,
}

/// Tells which batches belong to aborted transactions, as a read-committed consumer does.
struct Aborted {
    /// The transactions that have not begun yet, latest first.
    upcoming: Vec<AbortedTransaction>,
    producers: BTreeSet<i64>,
}

impl Page {
    /// Parses a response to a fetch at offset `from`, on the threads for blocking work.
    pub(crate) async fn of(
        core: &Core,
        data: PartitionData,
        from: Offset,
        origin: Origin,
    ) -> Result<Self, Error> {
        let bytes: usize = data.records.0.iter().map(Bytes::len).sum();
        if bytes == 0 {
            return Ok(Self { next: from, ..Self::default() });
        }
        core.runtime::<MirrorRuntime>().fetched_bytes.add(bytes as u64);
        if let Some(throttle) = &core.runtime::<MirrorRuntime>().throttle {
            throttle.take(bytes, tokio::time::Instant::now());
        }
        decompress_large(core, move || Self::parse(data, from, origin)).await
    }

    /// The digests of the records below `end`.
    pub(crate) async fn digests_below(
        &self,
        core: &Core,
        end: Offset,
    ) -> Result<Vec<Digest>, Error> {
        let batches = self.batches.iter().take_while(|batch| batch.info().base_offset < end);
        let batches = batches.map(|batch| SharedBatch::stamped(batch.as_bytes().clone())).collect();
        let mut found = digests(core, batches).await?;
        found.retain(|digest| digest.offset < end);
        Ok(found)
    }

    fn parse(data: PartitionData, from: Offset, origin: Origin) -> Self {
        let mut page = Self { next: from, ..Self::default() };
        if let Err(err) = page.fill(data, origin) {
            let problem = match err {
                BatchError::Magic { magic } => {
                    format!("it has record format {magic}, but a mirror needs format 2")
                }
                err => err.to_string(),
            };
            page.defect =
                Some(format!("cannot copy the source's batch at offset {}: {problem}", page.next));
        }
        page
    }

    fn fill(&mut self, mut data: PartitionData, origin: Origin) -> Result<(), BatchError> {
        let stable = decided_end(&data);
        let mut aborted = Aborted::new(data.aborted_transactions.unwrap_or_default());
        let mut rest = data.records.0.pop().unwrap_or_default();
        // The limit keeps highly compressed batches from holding the decompression slot for long.
        while self.decoded_bytes < DECOMPRESSED_BYTES_MAX
            && let Some(bytes) = next_batch(&mut rest)?
        {
            let view = BatchView::new(&bytes)?;
            if view.next_offset() > stable {
                break;
            }
            let is_visible = aborted.admits(&view, &bytes)?;
            if view.next_offset() <= self.next {
                continue;
            }
            if is_visible {
                let copy = batch::mirror(&bytes, self.next, origin, DECOMPRESSED_BYTES_MAX)?;
                self.batches.extend(copy.batch);
                self.decoded_bytes += copy.decoded_bytes;
            } else {
                batch::verify_crc(&bytes)?;
            }
            self.has_holes |=
                view.base_offset() > self.next || view.records_held() < view.info().count;
            self.next = view.next_offset();
        }
        Ok(())
    }
}

/// The source's last stable offset.
pub(super) fn decided_end(data: &PartitionData) -> Offset {
    let end = Offset::from_wire(data.high_watermark).unwrap_or_default();
    Offset::from_wire(data.last_stable_offset).map_or(end, |stable| stable.min(end))
}

/// Takes the first batch. Returns `None` if the response's size limit has cut it short.
fn next_batch(rest: &mut Bytes) -> Result<Option<Bytes>, BatchError> {
    match (batch::split(rest).next(), rest.get(MAGIC_AT).copied()) {
        (_, Some(magic)) if magic != batch::MAGIC => Err(BatchError::Magic { magic }),
        (Some(Err(BatchError::Truncated { needed: bytes, .. })), _) if bytes > BATCH_BYTES_MAX => {
            Err(BatchError::TooLarge { bytes, bytes_max: BATCH_BYTES_MAX })
        }
        (None | Some(Err(BatchError::Truncated { .. })), _) => Ok(None),
        (Some(first), _) => Ok(Some(rest.split_to(first?.len()))),
    }
}

impl Aborted {
    fn new(mut upcoming: Vec<AbortedTransaction>) -> Self {
        upcoming.sort_by_key(|transaction| std::cmp::Reverse(transaction.first_offset));
        Self { upcoming, producers: BTreeSet::new() }
    }

    /// Whether the next batch of the log holds committed records.
    fn admits(&mut self, view: &BatchView<'_>, bytes: &Bytes) -> Result<bool, BatchError> {
        while let Some(begun) =
            self.upcoming.pop_if(|next| next.first_offset <= view.last_offset().to_wire())
        {
            self.producers.insert(begun.producer_id);
        }
        let producer = view.producer_id().0;
        let is_aborted = view.is_transactional() && self.producers.contains(&producer);
        if is_aborted && view.is_control() {
            // A marker's key is a version and a type, which is 0 for an abort.
            let marker = batch::records(bytes, CONTROL_BYTES_MAX)?.next().transpose()?;
            if marker
                .and_then(|marker| marker.key)
                .is_some_and(|key| key.get(2..4) == Some(&[0, 0]))
            {
                self.producers.remove(&producer);
            }
        }
        Ok(!is_aborted && !view.is_control())
    }
}

#[cfg(test)]
mod tests {
    use tidelog_kafka_wire::Records;
    use tidelog_types::batch::{Builder, Codec, NewRecord};
    use tidelog_types::transaction::{Marker, ProducerIdentity, TransactionResult};
    use tidelog_types::{ProducerEpoch, ProducerId, Timestamp};

    use super::*;

    const PRODUCER: ProducerIdentity = ProducerIdentity::new(ProducerId(7), ProducerEpoch(0));

    /// An aborted record at offset 0, a committed one at 2, their markers, and a record at 9.
    fn log() -> Vec<u8> {
        let record = |attributes: u8| {
            let mut builder = Builder::new();
            builder.push(&NewRecord { value: Some(b"value"), ..NewRecord::default() }).unwrap();
            let mut bytes = builder
                .finish(Codec::None, Some((PRODUCER.id, PRODUCER.epoch, 0)))
                .unwrap()
                .to_vec();
            bytes[22] = attributes;
            let crc = crc32c::crc32c(&bytes[batch::CRC_FROM..]);
            bytes[17..21].copy_from_slice(&crc.to_be_bytes());
            bytes
        };
        let marker = |commits| {
            let marker = Marker::new(PRODUCER, None, TransactionResult::from_committed(commits));
            batch::encode_marker(&marker, Timestamp(0)).to_vec()
        };
        let batches = [
            (0, record(16)),
            (1, marker(false)),
            (2, record(16)),
            (3, marker(true)),
            (9, record(0)),
        ];
        let stamped = batches.map(|(offset, mut bytes)| {
            batch::stamp_in_place(&mut bytes, Offset(offset), 1);
            bytes
        });
        stamped.concat()
    }

    fn parse(bytes: &[u8], last_stable_offset: i64) -> (Vec<u64>, Page) {
        let data = PartitionData {
            high_watermark: 10,
            last_stable_offset,
            aborted_transactions: Some(vec![AbortedTransaction {
                producer_id: 7,
                first_offset: 0,
            }]),
            records: Records(vec![Bytes::copy_from_slice(bytes)]),
            ..Default::default()
        };
        let page = Page::parse(data, Offset::ZERO, Origin::Other);
        (page.batches.iter().map(|batch| batch.info().base_offset.0).collect(), page)
    }

    #[test]
    fn only_committed_records_below_the_last_stable_offset_are_copied() {
        let (offsets, page) = parse(&log(), 10);
        assert_eq!((offsets, page.next, page.has_holes), (vec![2, 9], Offset(10), true));
        let (offsets, page) = parse(&log(), 4);
        assert_eq!((offsets, page.next, page.has_holes), (vec![2], Offset(4), false));
    }

    #[test]
    fn response_may_end_anywhere() {
        let log = log();
        for length in 0..log.len() {
            let (offsets, page) = parse(&log[..length], 10);
            assert_eq!(page.defect, None);
            assert_eq!(offsets, Vec::from_iter((page.next.0 > 2).then_some(2)));
        }
    }

    #[test]
    fn no_changed_bit_breaks_the_order_of_a_page() {
        for bit in 0..log().len() * 8 {
            let mut log = log();
            log[bit / 8] ^= 1 << (bit % 8);
            let (offsets, page) = parse(&log, 10);
            assert!(
                offsets.iter().chain([&page.next.0, &11]).is_sorted_by(|a, b| a < b),
                "bit {bit}"
            );
            page.batches.iter().for_each(|batch| batch::verify_crc(batch.as_bytes()).unwrap());
        }
    }
}
