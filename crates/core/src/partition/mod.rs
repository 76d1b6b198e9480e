//! What every feature needs in order to use a partition.
//!
//! - `permit` authorizes a write at the topic that it really goes to.
//! - `placement` maps a key to its partition.
//! - `write` encodes records, and appends them through the partition's leader.

mod placement;
pub(crate) mod position;
mod write;

pub(crate) use self::placement::{key_placement, partition_of};
pub(crate) use self::write::{Sequence, append, encode, encode_for_queue, unsealed};
