//! Gives a produced batch the codec of its topic (`compression.type`).
//!
//! Only the block of records, the codec bits, the length and the CRC change. The producer fields stay,
//! so a retry of the batch is still recognized.

use bytes::BytesMut;

use super::layout::{self, HEADER_BYTES, LENGTH_EXCLUDES};
use super::{BATCH_BYTES_MAX, BatchError, BatchView, Codec, Rules, codec};

impl Rules {
    /// The codec that a batch with the codec `sent` gets instead, if any.
    #[doc(hidden)]
    #[must_use]
    pub fn other_codec(&self, sent: Codec) -> Option<Codec> {
        self.codec.filter(|codec| *codec != sent)
    }

    /// The most bytes that a batch of `bytes` with the codec `sent` may have with another codec.
    fn stored_bytes_max(&self, sent: Codec, bytes: usize) -> usize {
        // No codec adds more than a quarter and its own header to incompressible records.
        let records = bytes.saturating_mul(sent.ratio_max() as usize);
        records.saturating_add(records / 4 + 64).min(self.recompressed_bytes_max()).max(bytes)
    }

    /// A dead letter must fit wherever its record did, whatever the codec of its new topic.
    const fn recompressed_bytes_max(&self) -> usize {
        if self.is_from_broker { BATCH_BYTES_MAX } else { self.batch_bytes_max }
    }
}

/// Returns the batch with its uncompressed `records` in the codec of `rules`, without a valid CRC.
/// Returns `None` if the batch stays as it is.
pub(super) fn recompress(
    batch: &[u8],
    view: &BatchView<'_>,
    records: &[u8],
    rules: &Rules,
) -> Result<Option<BytesMut>, BatchError> {
    let Some(codec) = rules.other_codec(view.codec()) else { return Ok(None) };
    let bytes_max = rules.stored_bytes_max(view.codec(), batch.len());
    let fits = |block: &[u8]| HEADER_BYTES + block.len() <= bytes_max;
    let compressed = match codec {
        Codec::None => None,
        codec => Some(codec::compress(codec, records)?),
    };
    match compressed.as_deref() {
        Some(block) if fits(block) => Ok(Some(with_block(batch, view, codec, block))),
        // Compression can enlarge records beyond the limit. Every consumer reads them without it.
        _ if fits(records) => Ok(Some(with_block(batch, view, Codec::None, records))),
        _ if rules.is_from_broker => Ok(None),
        block => {
            let bytes = HEADER_BYTES + block.unwrap_or(records).len();
            Err(BatchError::TooLargeWithCodec { codec, bytes, bytes_max })
        }
    }
}

fn with_block(batch: &[u8], view: &BatchView<'_>, codec: Codec, block: &[u8]) -> BytesMut {
    let mut out = BytesMut::with_capacity(HEADER_BYTES + block.len());
    out.extend_from_slice(&batch[..HEADER_BYTES]);
    out.extend_from_slice(block);
    let attributes = view.attributes() & !layout::CODEC_BITS | i16::from(codec.number());
    let length = (out.len() - LENGTH_EXCLUDES) as i32;
    layout::put(&mut out, layout::ATTRIBUTES, attributes.to_be_bytes());
    layout::put(&mut out, layout::BATCH_LENGTH, length.to_be_bytes());
    out
}
