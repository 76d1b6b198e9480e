//! Copies the partitions of one mirror that this broker leads.
//!
//! The `copier` task gives each source broker one `round` at a time: a fetch for all partitions that
//! the two brokers share, and then their appends. A `cursor` decides what a response means for one
//! partition, `page` turns the response's bytes into batches, and `digest` compares records.
//! `policies` decides how far a copy may be compacted.

mod copier;
mod cursor;
mod decisions;
mod digest;
mod observation;
mod page;
mod policies;
mod round;

pub(crate) use self::copier::copy;
pub(crate) use self::digest::{Digest, digests};
pub(crate) use self::observation::Observation;
pub(crate) use self::page::Page;
