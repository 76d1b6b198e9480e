//! Errors from encoding, decoding and validating record batches.

use thiserror::Error;

use super::Codec;
use crate::partitioner::KeyPlacement;
use crate::{ErrorCode, Kind};

/// Why a record batch was rejected, or could not be built.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum BatchError {
    /// The bytes end before the batch does.
    #[error("batch is truncated: expected {needed} bytes, got {bytes}")]
    Truncated {
        /// The number of bytes available.
        bytes: usize,
        /// The number of bytes that the header or its length field requires.
        needed: usize,
    },
    /// The length field does not match the size of the batch.
    #[error("batch length field is {length}, which does not match a batch of {bytes} bytes")]
    Length {
        /// The length field, which leaves out the batch's first 12 bytes.
        length: i32,
        /// The number of bytes available.
        bytes: usize,
    },
    /// The batch uses an unsupported version of the record format.
    #[error("batch has magic {magic}, but only record format v2 is supported")]
    Magic {
        /// The format version in the batch header.
        magic: u8,
    },
    /// The checksum does not match the batch's bytes.
    #[error("batch CRC mismatch: the header says {stated:#010x}, computed {computed:#010x}")]
    Crc {
        /// The checksum in the header.
        stated: u32,
        /// The checksum computed from the bytes.
        computed: u32,
    },
    /// A header field is out of bounds.
    #[error("batch has {field} {value}, which is out of bounds")]
    Field {
        /// The name of the field.
        field: &'static str,
        /// The value of the field.
        value: i64,
    },
    /// The record count does not match the batch's offset range.
    #[error("batch record count {count} does not match its last offset delta {last_offset_delta}")]
    Count {
        /// The record count of the header.
        count: i32,
        /// The last offset delta of the header.
        last_offset_delta: i32,
    },
    /// The batch is too large, either as sent or after decompression.
    #[error("batch has {bytes} bytes, at most {bytes_max} are allowed")]
    TooLarge {
        /// The size of the batch, or the size at which decompression stopped.
        bytes: usize,
        /// The maximum size allowed.
        bytes_max: usize,
    },
    /// The codec is unknown, or not in this build.
    #[error("batch uses unsupported compression codec {number}")]
    Codec {
        /// The codec's number.
        number: u8,
    },
    /// The batch has an attribute that clients may not set.
    #[error("batch is marked {mark}, which a client may not set (attributes={attributes:#06x})")]
    Attributes {
        /// The attributes of the header.
        attributes: i16,
        /// The attribute that is not allowed.
        mark: &'static str,
    },
    /// The batch has a producer id, but no valid epoch or base sequence.
    #[error(
        "batch of producer {id} has an invalid epoch ({epoch}) or base sequence ({base_sequence})"
    )]
    Producer {
        /// The producer id.
        id: i64,
        /// The producer epoch.
        epoch: i16,
        /// The base sequence.
        base_sequence: i32,
    },
    /// The timestamps are inconsistent, or the client set a timestamp type reserved for brokers.
    #[error("batch has {reason}")]
    Timestamp {
        /// A description of the problem.
        reason: &'static str,
    },
    /// A record is malformed, or breaks a rule of the topic.
    #[error("record {index} of the batch {reason}")]
    Record {
        /// The position of the record in its batch, counted from zero.
        index: u32,
        /// A description of the problem.
        reason: &'static str,
    },
    /// The records could not be compressed or decompressed.
    #[error("cannot compress or decompress the batch's records with {codec}: {reason}")]
    Compression {
        /// The codec.
        codec: Codec,
        /// The error message of the codec.
        reason: String,
    },
    /// A record's timestamp is too far from the leader's clock.
    #[error(
        "record {index} of the batch has timestamp {timestamp}, but the topic's {config} sets the \
         limit at {limit}"
    )]
    TimestampOutOfRange {
        /// The position of the record in its batch, counted from zero.
        index: u32,
        /// The record's timestamp in milliseconds.
        timestamp: i64,
        /// The nearest valid timestamp.
        limit: i64,
        /// The name of the topic config that sets the limit.
        config: &'static str,
    },
    /// The request has a transactional id, but the batch is not transactional.
    #[error("batch of a transactional request needs the transactional attribute and a producer id")]
    NotTransactional,
    /// A record is too large for the topic's queues.
    #[error(
        "record {index} of the batch has {bytes} bytes uncompressed, but a queue delivers at most \
         {bytes_max}"
    )]
    RecordTooLarge {
        /// The position of the record in its batch, counted from zero.
        index: u32,
        /// The size of the record.
        bytes: usize,
        /// The maximum size allowed.
        bytes_max: usize,
    },
    /// A record's key belongs in another partition.
    #[error(
        "the key of record {index} belongs in partition {expected}, not {}, because the topic has \
         key.hash={}: set the producer's partitioner to match (partitioner={} in librdkafka)",
        placement.partition,
        placement.hash.name(),
        placement.hash.librdkafka_partitioner()
    )]
    Misplaced {
        /// The position of the record in its batch, counted from zero.
        index: u32,
        /// The partition of the key.
        expected: u32,
        /// The partition that the batch was sent to.
        placement: KeyPlacement,
        /// Whether the record has no value.
        is_tombstone: bool,
    },
    /// The batch is too large once it has the codec of its topic.
    #[error(
        "batch has {bytes} bytes with the topic's compression.type ({codec}), but \
         max.message.bytes allows {bytes_max}: send smaller batches"
    )]
    TooLargeWithCodec {
        /// The topic's codec.
        codec: Codec,
        /// The size of the batch with that codec.
        bytes: usize,
        /// The maximum size allowed.
        bytes_max: usize,
    },
}

impl BatchError {
    /// The Kafka error code to send in the response.
    #[must_use]
    pub const fn error_code(&self) -> ErrorCode {
        match self {
            Self::Truncated { .. }
            | Self::Length { .. }
            | Self::Crc { .. }
            | Self::Field { .. }
            | Self::Compression { .. } => ErrorCode::CorruptMessage,
            // Magic 0 and 1 are Kafka's obsolete message formats.
            Self::Magic { magic: 0 | 1 } => ErrorCode::InvalidRecord,
            Self::Magic { .. } => ErrorCode::CorruptMessage,
            Self::TooLarge { .. }
            | Self::TooLargeWithCodec { .. }
            | Self::RecordTooLarge { .. } => ErrorCode::MessageTooLarge,
            Self::Codec { .. } => ErrorCode::UnsupportedCompression,
            Self::Timestamp { .. } | Self::TimestampOutOfRange { .. } => {
                ErrorCode::InvalidTimestamp
            }
            Self::Count { .. }
            | Self::Attributes { .. }
            | Self::Producer { .. }
            | Self::NotTransactional
            | Self::Misplaced { .. }
            | Self::Record { .. } => ErrorCode::InvalidRecord,
        }
    }

    /// How the caller should react to this error.
    #[must_use]
    pub const fn kind(&self) -> Kind {
        self.error_code().kind()
    }
}
