//! The compression codecs of record batches.

#[cfg(feature = "gzip")]
mod gzip;
#[cfg(feature = "lz4")]
mod lz4;
#[cfg(any(feature = "gzip", feature = "snappy", feature = "lz4", feature = "zstd"))]
mod output;
#[cfg(feature = "snappy")]
mod snappy;
#[cfg(feature = "zstd")]
mod zstd;

use bytes::BytesMut;

use super::layout::HEADER_BYTES;
use super::{BatchError, layout};

/// A compression codec, numbered as in Kafka.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, derive_more::Display)]
#[display("{}", self.name())]
pub enum Codec {
    /// Not compressed.
    #[default]
    None,
    /// RFC 1952; needs the feature `gzip`.
    Gzip,
    /// Snappy, raw or in xerial's framing; needs the feature `snappy`.
    Snappy,
    /// The LZ4 frame format; needs the feature `lz4`.
    Lz4,
    /// RFC 8878; needs the feature `zstd`.
    Zstd,
}

impl Codec {
    /// The codec's number in Kafka, which is stored in bits 0 to 2 of a batch header's attributes.
    #[must_use]
    pub const fn number(self) -> u8 {
        match self {
            Self::None => 0,
            Self::Gzip => 1,
            Self::Snappy => 2,
            Self::Lz4 => 3,
            Self::Zstd => 4,
        }
    }

    /// The codec with this number; `None` for the numbers that Kafka has not assigned.
    #[must_use]
    pub const fn from_number(number: u8) -> Option<Self> {
        match number {
            0 => Some(Self::None),
            1 => Some(Self::Gzip),
            2 => Some(Self::Snappy),
            3 => Some(Self::Lz4),
            4 => Some(Self::Zstd),
            _ => None,
        }
    }

    /// The codec's name, as in Kafka's `compression.type` config.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::None => "none",
            Self::Gzip => "gzip",
            Self::Snappy => "snappy",
            Self::Lz4 => "lz4",
            Self::Zstd => "zstd",
        }
    }

    /// The codec of this name; `None` when there is none.
    #[must_use]
    pub fn from_name(name: &str) -> Option<Self> {
        [Self::None, Self::Gzip, Self::Snappy, Self::Lz4, Self::Zstd]
            .into_iter()
            .find(|codec| codec.name() == name)
    }

    /// Whether a broker accepts batches with this codec. This is true for every codec. For gzip and
    /// snappy, the cluster must also have reached the feature level
    /// [`FeatureLevel::CODECS`](crate::FeatureLevel::CODECS).
    #[must_use]
    pub const fn is_accepted(self) -> bool {
        true
    }

    /// Whether this build can compress and decompress with this codec.
    #[must_use]
    pub const fn is_built_in(self) -> bool {
        match self {
            Self::None => true,
            Self::Lz4 => cfg!(feature = "lz4"),
            Self::Zstd => cfg!(feature = "zstd"),
            Self::Gzip => cfg!(feature = "gzip"),
            Self::Snappy => cfg!(feature = "snappy"),
        }
    }

    /// The codec's highest possible compression ratio.
    pub(super) const fn ratio_max(self) -> u64 {
        match self {
            Self::None => 1,
            // In LZ4, one more input byte can make a repeated sequence up to 255 bytes longer.
            Self::Lz4 => 255,
            // In zstd, a block that repeats one byte takes 4 bytes and expands to up to 128 KiB.
            Self::Zstd => 1 << 15,
            // At best, gzip's DEFLATE encodes 258 repeated bytes in 2 bits, and Snappy encodes 64
            // repeated bytes in 3 bytes.
            Self::Gzip => 1032,
            Self::Snappy => 22,
        }
    }

    pub(super) fn from_attributes(attributes: i16) -> Result<Self, BatchError> {
        let number = (attributes & layout::CODEC_BITS) as u8;
        Self::from_number(number).ok_or(BatchError::Codec { number })
    }
}

/// Compresses the records of `batch` if that makes them smaller. Returns the codec actually used.
pub(super) fn pack(batch: &mut BytesMut, codec: Codec) -> Result<Codec, BatchError> {
    let records = &batch[HEADER_BYTES..];
    if codec == Codec::None || records.is_empty() {
        return Ok(Codec::None);
    }
    let packed = compress(codec, records)?;
    if packed.len() >= records.len() {
        return Ok(Codec::None);
    }
    batch.truncate(HEADER_BYTES);
    batch.extend_from_slice(&packed);
    Ok(codec)
}

/// Compresses `block` with `codec`.
pub(super) fn compress(codec: Codec, block: &[u8]) -> Result<Vec<u8>, BatchError> {
    let compressed = match codec {
        Codec::None => Ok(block.to_vec()),
        #[cfg(feature = "gzip")]
        Codec::Gzip => gzip::compress(block),
        #[cfg(feature = "snappy")]
        Codec::Snappy => snappy::compress(block),
        #[cfg(feature = "lz4")]
        Codec::Lz4 => lz4::compress(block),
        #[cfg(feature = "zstd")]
        Codec::Zstd => zstd::compress(block),
        #[allow(unreachable_patterns, reason = "reachable unless every codec is built in")]
        codec => return Err(BatchError::Codec { number: codec.number() }),
    };
    compressed.map_err(failed(codec))
}

/// Decompresses `block`. Fails if the output would exceed `bytes_max`.
pub(super) fn decompress(
    codec: Codec,
    block: &[u8],
    bytes_max: usize,
) -> Result<Vec<u8>, BatchError> {
    match codec {
        Codec::None if block.len() <= bytes_max => Ok(block.to_vec()),
        Codec::None => Err(BatchError::TooLarge { bytes: block.len(), bytes_max }),
        #[cfg(feature = "gzip")]
        Codec::Gzip => output::collect(codec, block, bytes_max, gzip::decompress),
        #[cfg(feature = "snappy")]
        Codec::Snappy => output::collect(codec, block, bytes_max, snappy::decompress),
        #[cfg(feature = "lz4")]
        Codec::Lz4 => output::collect(codec, block, bytes_max, lz4::decompress),
        #[cfg(feature = "zstd")]
        Codec::Zstd => output::collect(codec, block, bytes_max, zstd::decompress),
        #[allow(unreachable_patterns, reason = "reachable unless every codec is built in")]
        codec => Err(BatchError::Codec { number: codec.number() }),
    }
}

/// If `codec` is LZ4, checks that the compressed data consists of complete frames, because Kafka
/// clients could not read it otherwise. [`decompress`] does not check this, so that batches that
/// are already stored stay readable.
#[cfg_attr(not(feature = "lz4"), expect(unused_variables, reason = "only LZ4 is tolerant"))]
pub(super) fn check_framing(codec: Codec, block: &[u8]) -> Result<(), BatchError> {
    #[cfg(feature = "lz4")]
    if codec == Codec::Lz4 {
        lz4::frames(block).map_err(failed(codec))?;
    }
    Ok(())
}

fn failed(codec: Codec) -> impl Fn(std::io::Error) -> BatchError {
    move |error| BatchError::Compression { codec, reason: error.to_string() }
}
