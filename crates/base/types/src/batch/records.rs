//! An iterator over the records of a batch.

use std::iter::FusedIterator;

use bytes::Bytes;

use super::layout::HEADER_BYTES;
use super::record::Walk;
use super::{BatchError, BatchView, Codec, Record, codec};

/// Iterates over the records of `batch`, which must be exactly one batch.
///
/// Uncompressed records are slices of `batch`. Compressed records are decompressed up front, into
/// at most `decompressed_bytes_max` bytes. The CRC is not checked, see [`super::verify_crc`]. The
/// markers in a control batch are returned like ordinary records, see [`BatchView::is_control`].
///
/// # Errors
/// The header is malformed, the codec is not in this build, or decompression fails or exceeds the
/// limit. For a malformed record, the iterator yields an error and then ends.
pub fn records(batch: &Bytes, decompressed_bytes_max: usize) -> Result<Records, BatchError> {
    Records::of(&BatchView::new(batch)?, batch, decompressed_bytes_max)
}

/// The iterator of [`records`].
#[derive(Clone, Debug)]
pub struct Records {
    block: Bytes,
    walk: Walk,
}

impl Records {
    /// Creates an iterator over the records of `batch`, decompressing them if necessary. `view`
    /// must be a view of the same batch.
    pub(super) fn of(
        view: &BatchView<'_>,
        batch: &Bytes,
        decompressed_bytes_max: usize,
    ) -> Result<Self, BatchError> {
        let block = match view.codec() {
            Codec::None => batch.slice(HEADER_BYTES..),
            codec => codec::decompress(codec, view.records_bytes(), decompressed_bytes_max)?.into(),
        };
        Ok(Self { block, walk: Walk::new(view) })
    }
}

impl Iterator for Records {
    type Item = Result<Record, BatchError>;

    fn next(&mut self) -> Option<Self::Item> {
        let step = self.walk.step(&self.block)?;
        Some(step.map(|span| span.record(&self.block)))
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        (0, Some(self.walk.left()))
    }
}

impl FusedIterator for Records {}
