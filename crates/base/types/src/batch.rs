//! Record batches: Kafka's format, version 2, byte for byte.
//!
//! The bytes that a producer encodes are the bytes stored on disk and sent to consumers. All
//! numbers are big endian. The layout is that of "Record Batch" in Kafka's protocol guide (KIP-98,
//! KIP-82).
//!
//! ```text
//!  at  bytes  field
//!   0      8  base offset            stamped by the leader  ┐
//!   8      4  batch length           of all that follows    │ not covered
//!  12      4  partition leader epoch stamped by the leader  │ by the CRC
//!  16      1  magic = 2                                     │
//!  17      4  CRC-32C                of all from byte 21    ┘
//!  21      2  attributes             bits 0-2 codec, 3 timestamp type, 4 transactional, 5 control
//!  23      4  last offset delta
//!  27      8  base timestamp         milliseconds since the Unix epoch
//!  35      8  max timestamp
//!  43      8  producer id            -1: none
//!  51      2  producer epoch         -1: none
//!  53      4  base sequence          -1: none
//!  57      4  record count
//!  61      …  records, compressed as one block
//!
//!  a record:  length varint · attributes i8 · timestamp delta varlong · offset delta varint
//!             key length varint (-1: null) · key · value length varint (-1: null) · value
//!             header count varint · headers
//!  a header:  name length varint · name · value length varint (-1: null) · value
//! ```
//! Varints are zigzag-encoded, seven bits per byte, least significant first. Header names may
//! repeat.
//!
//! The CRC does not cover the base offset and leader epoch. The leader can therefore set
//! ("[`stamp`]") them, and the producer's checksum still protects the batch end to end. A broker
//! calls [`validate`] on produce, and [`verify_crc`] on batches from a leader or from disk. Only
//! compaction ([`retain`]) and a topic's codec ([`Rules::codec`]) re-encode records.
//!
//! ```
//! use tidelog_types::batch::{self, Builder, Codec, Limits, NewRecord};
//! use tidelog_types::{Offset, Timestamp};
//!
//! let mut builder = Builder::new();
//! let timestamp = Timestamp(1_700_000_000_000);
//! builder.push(&NewRecord { value: Some(b"hello"), timestamp, ..NewRecord::default() })?;
//! let encoded = builder.finish(Codec::None, None)?;
//!
//! let info = batch::check(&encoded, &Limits { batch_bytes_max: 1 << 20 })?;
//! assert_eq!(info.count, 1);
//! let mut appended = encoded.to_vec();
//! batch::stamp_in_place(&mut appended, Offset(41), 3);
//!
//! for record in batch::records(&appended.into(), 1 << 20)? {
//!     let record = record?;
//!     assert_eq!((record.offset, record.value), (Offset(41), Some("hello".into())));
//! }
//! # Ok::<(), batch::BatchError>(())
//! ```

mod builder;
mod by_time;
mod check;
mod codec;
mod compact;
mod error;
mod info;
mod layout;
mod marker;
mod mirrored;
mod recompress;
mod record;
mod records;
mod shared;
mod split;
mod stamp;
mod validate;
mod varint;
mod view;

pub use builder::{Builder, NewRecord};
pub use by_time::{newest_in_batch, record_at};
pub use check::{
    BATCH_BYTES_MAX, DECOMPRESSED_BYTES_MAX, Limits, RECORDS_MAX, check, check_keys, verify_crc,
};
pub use codec::Codec;
pub use compact::{Keyed, each_key, retain};
pub use error::BatchError;
pub use info::Info;
pub use layout::{CRC_FROM, HEADER_BYTES, MAGIC, STAMP_BYTES};
pub use marker::{BatchKind, encode_marker};
pub use mirrored::{Mirrored, Origin, gap_batches, mirror};
pub use record::{HEADERS_MAX, Header, HeaderName, Record};
pub use records::{Records, records};
pub use shared::SharedBatch;
pub use split::{Split, split};
pub use stamp::{set_producer, stamp, stamp_in_place, vouch};
pub use validate::{Invalid, Rules, validate, validate_each};
pub use view::{Batch, BatchView, TimestampType};
