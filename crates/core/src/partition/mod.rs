//! How every feature uses a partition. No other module reads a partition's log or proposes records.
//!
//! | Module | Job |
//! |---|---|
//! | `serving` | decides whether this broker's replica may serve a request |
//! | `locality` | finds the replica in a consumer's rack |
//! | `position` | finds an offset by a time, an epoch or a bound |
//! | `read` | reads batches, under an isolation level and the disk throttle |
//! | `decode`, `headers` | turn batches into records, without delaying heartbeats |
//! | `placement` | maps a key to its partition |
//! | `encode` | builds the batches that the broker writes for its clients |
//! | `admission`, `batch_memory`, `append` | reserve memory for a batch, validate it, and propose it on the leader |
//! | `mirrored` | appends a mirror's batches that way, at their own offsets |
//! | `write` | takes a batch to the leader from any broker |
//! | `errors` | converts the errors of Raft into those of the protocol |
//! | `rejection` | names the invalid records of a batch |
//!
//! The caller authorizes its client. Schema validation and transaction enlistment are in `produce`.
//!
//! # Invariants
//!
//! - A read returns only committed batches, in order. A read-committed one stops at the last stable
//!   offset.
//! - A batch is validated before it is proposed, and holds its memory until Raft is done with it.
//! - A batch that names its base offset is written there or not at all.
//! - Async workers decompress only the smallest batches.

mod admission;
mod append;
mod batch_memory;
mod decode;
mod decompression;
mod encode;
mod errors;
pub mod headers;
mod locality;
mod mirrored;
mod placement;
mod position;
mod read;
mod rejection;
mod serving;
mod write;

pub(crate) use self::admission::Reserved;
pub use self::admission::{Writer, is_at_size_limit};
pub use self::append::Ack;
pub(crate) use self::append::{QueuedBatch, append, append_marker};
pub(crate) use self::decode::record_bytes;
pub use self::decode::{decode, decode_in_parallel, record_to_proto};
pub(crate) use self::decompression::DecompressionBudget;
pub use self::decompression::{decompress, decompress_large};
pub(crate) use self::encode::unsealed;
pub use self::encode::{Sequence, encode, encode_for_queue};
pub use self::errors::{invalid_batch, propose_error, read_error, read_only};
pub(crate) use self::locality::{read_replica, serves_as_follower};
pub use self::mirrored::append_mirrored;
pub use self::placement::{key_placement, partition_of};
pub use self::position::{append_time_at, complete_from, epoch_end, resolve, wait_until_readable};
pub(crate) use self::position::{find_readable_time, find_time, visible_end};
pub use self::read::{Batches, LogReader, batch_at, is_visible};
pub use self::rejection::{AppendError, RecordError};
pub(crate) use self::serving::serving_follower;
pub use self::serving::{Need, Serving, fresh_view, led_partition, serving};
pub(crate) use self::write::write;
