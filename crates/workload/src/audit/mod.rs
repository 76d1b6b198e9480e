//! A client-side checker for the cluster's durability and ordering guarantees.
//!
//! A test run fills a [`Ledger`] with its history: how many records each producer sent, the acks,
//! the records that readers saw during the run, and a final read of the whole topic.
//! [`Ledger::check`] compares them and returns a [`Verdict`].
//!
//! The checker sees only each record's [`RecordId`] and a hash of its content, and only
//! [`mod@file`] does I/O. This keeps the checker small enough to review, and lets its tests inject
//! one fault at a time.
//!
//! The checks, labeled as in `docs/guarantees.md`:
//! - P1: every acked record is read back;
//! - P2: every reader sees it at the acked offset, with the acked content;
//! - P3: offsets have no gaps, and a send that completed before another began has the lower offset;
//! - P4: a producer's records stay in order within a partition, and a key stays in one partition;
//! - P5, P6: records that a reader saw during the run are still there, and the reader saw no gaps
//!   or repeats;
//! - P7: no record is stored twice. A record that was sent but not acked appears at most once.

pub mod file;
mod ledger;
mod record;
mod rules;
#[cfg(test)]
mod tests;
mod verdict;

pub use ledger::Ledger;
pub use record::{Ack, Read, RecordId, fingerprint, mix};
pub use verdict::{EXAMPLES_MAX, Fault, Verdict};
