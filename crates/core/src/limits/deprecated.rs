//! Former names of limits, kept so that existing programs compile.

/// The former name of [`super::DECOMPRESSED_BYTES_MAX`].
#[deprecated(note = "renamed to `DECOMPRESSED_BYTES_MAX`")]
pub const INFLATE_BYTES_MAX: usize = super::DECOMPRESSED_BYTES_MAX;

/// The former name of [`super::COMPACTED_DECOMPRESSED_BYTES_MAX`].
#[deprecated(note = "renamed to `COMPACTED_DECOMPRESSED_BYTES_MAX`")]
pub const KEYS_INFLATE_BYTES_MAX: usize = super::COMPACTED_DECOMPRESSED_BYTES_MAX;

/// The former name of [`super::DECOMPRESSIONS_MAX`].
#[deprecated(note = "renamed to `DECOMPRESSIONS_MAX`")]
pub const INFLATING_MAX: usize = super::DECOMPRESSIONS_MAX;

/// The former name of [`super::VALIDATIONS_MIN`].
#[deprecated(note = "renamed to `VALIDATIONS_MIN`")]
pub const KEYS_SEARCHING_MAX: usize = super::VALIDATIONS_MIN;

/// The former name of [`super::SUBSCRIPTION_CHUNKS_MAX`].
#[deprecated(note = "renamed to `SUBSCRIPTION_CHUNKS_MAX`")]
pub const SUBSCRIPTION_PIECES_MAX: usize = super::SUBSCRIPTION_CHUNKS_MAX;

/// The former name of [`super::SUBSCRIBE_CHUNK_BYTES_MAX`].
#[deprecated(note = "renamed to `SUBSCRIBE_CHUNK_BYTES_MAX`")]
pub const SUBSCRIBE_PIECE_BYTES_MAX: usize = super::SUBSCRIBE_CHUNK_BYTES_MAX;

/// The former name of [`super::SUBSCRIBE_CHUNK_BYTES_MIN`].
#[deprecated(note = "renamed to `SUBSCRIBE_CHUNK_BYTES_MIN`")]
pub const SUBSCRIBE_PIECE_BYTES_LEAST: usize = super::SUBSCRIBE_CHUNK_BYTES_MIN;

/// The former name of [`super::HEALTH_PARTITIONS_MAX`].
#[deprecated(note = "renamed to `HEALTH_PARTITIONS_MAX`")]
pub const HEALTH_NAMED_MAX: usize = super::HEALTH_PARTITIONS_MAX;

/// The former limit on the partitions whose lag is measured.
#[deprecated(note = "replaced by `LAG_SERIES_MAX`")]
pub const LAG_PARTITIONS_MAX: usize = super::LAG_SERIES_MAX;
