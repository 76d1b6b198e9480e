//! Removes records from a batch, for log compaction.
//!
//! A compacted batch keeps its offset range, producer fields and timestamps, and the remaining
//! records keep their bytes. If all records are removed, the header stays, as in Kafka's log
//! cleaner: consumers need it to advance past the offsets, and the state machine needs it to
//! remember the producer.

use bytes::{Bytes, BytesMut};

use super::layout::{self, HEADER_BYTES, LENGTH_EXCLUDES};
use super::record::{Span, Walk};
use super::{BatchError, BatchView, Codec, codec};
use crate::Offset;

/// The parts of a record that compaction uses to decide whether to keep it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Keyed<'a> {
    /// The record's offset in the partition.
    pub offset: Offset,
    /// The record key, if any.
    pub key: Option<&'a [u8]>,
    /// Whether the record has a null value, which deletes its key.
    pub is_tombstone: bool,
}

impl<'a> Keyed<'a> {
    fn of(span: &Span, block: &'a [u8]) -> Self {
        let key = span.key.clone().map(|key| &block[key]);
        Self { offset: span.offset, key, is_tombstone: span.value.is_none() }
    }
}

/// Calls `each` with the key of every record in `batch`, in order.
///
/// # Errors
/// The bytes are not exactly one batch, a record is malformed, or the records decompress to more
/// than `decompressed_bytes_max`. `each` may already have been called for earlier records.
pub fn each_key(
    batch: &[u8],
    decompressed_bytes_max: usize,
    mut each: impl FnMut(Keyed<'_>),
) -> Result<(), BatchError> {
    let view = BatchView::new(batch)?;
    let mut decompressed = Vec::new();
    let block = block(&view, &mut decompressed, decompressed_bytes_max)?;
    let mut walk = Walk::new(&view);
    while let Some(span) = walk.step(block) {
        each(Keyed::of(&span?, block));
    }
    Ok(())
}

/// Returns `batch` with only the records that `keep` accepts, or `None` if it accepts all of them.
///
/// # Errors
/// The same as for [`each_key`], or the records cannot be recompressed.
pub fn retain(
    batch: &[u8],
    decompressed_bytes_max: usize,
    mut keep: impl FnMut(Keyed<'_>) -> bool,
) -> Result<Option<Bytes>, BatchError> {
    let view = BatchView::new(batch)?;
    let mut decompressed = Vec::new();
    let block = block(&view, &mut decompressed, decompressed_bytes_max)?;
    let mut out = BytesMut::with_capacity(HEADER_BYTES + block.len());
    out.extend_from_slice(&batch[..HEADER_BYTES]);
    let mut kept = 0_u32;
    let mut walk = Walk::new(&view);
    loop {
        let start = walk.at();
        let Some(span) = walk.step(block) else { break };
        if keep(Keyed::of(&span?, block)) {
            out.extend_from_slice(&block[start..walk.at()]);
            kept += 1;
        }
    }
    if kept == view.records_held() {
        return Ok(None);
    }
    let codec = codec::pack(&mut out, view.codec())?;
    let attributes = view.attributes() & !layout::CODEC_BITS | i16::from(codec.number());
    let length = (out.len() - LENGTH_EXCLUDES) as i32;
    layout::put(&mut out, layout::ATTRIBUTES, attributes.to_be_bytes());
    layout::put(&mut out, layout::BATCH_LENGTH, length.to_be_bytes());
    layout::put(&mut out, layout::RECORD_COUNT, kept.to_be_bytes());
    layout::seal(&mut out);
    Ok(Some(out.freeze()))
}

pub(super) fn block<'a>(
    view: &BatchView<'a>,
    decompressed: &'a mut Vec<u8>,
    decompressed_bytes_max: usize,
) -> Result<&'a [u8], BatchError> {
    match view.codec() {
        Codec::None => Ok(view.records_bytes()),
        codec => {
            *decompressed = codec::decompress(codec, view.records_bytes(), decompressed_bytes_max)?;
            Ok(decompressed)
        }
    }
}
