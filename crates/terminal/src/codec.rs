//! The values of `--compression`.

use clap::ValueEnum;
use tidelog_client::Compression;

/// A compression codec.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Codec {
    /// No compression
    None,
    /// Gzip: slow
    Gzip,
    /// Snappy: fast
    Snappy,
    /// LZ4: fast
    Lz4,
    /// Zstandard: high compression ratio
    Zstd,
}

impl From<Codec> for Compression {
    fn from(codec: Codec) -> Self {
        match codec {
            Codec::None => Self::None,
            Codec::Gzip => Self::Gzip,
            Codec::Snappy => Self::Snappy,
            Codec::Lz4 => Self::Lz4,
            Codec::Zstd => Self::Zstd,
        }
    }
}
