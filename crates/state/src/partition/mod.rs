//! The replicated state of one partition, and the leader's ordering of producer batches.
//!
//! Each partition is a Raft group, and its Raft log is also its record log. [`Machine`] runs on
//! every replica and applies the committed entries. It doesn't store records. It tracks what
//! follows from them: the log start offset, the high watermark, the leader epochs, the idempotent
//! producers and how far the log should be compacted. [`Sequencer`] runs only on the leader, and
//! decides which batches enter the log.
//!
//! # Offsets and leader epochs
//!
//! Offsets are not Raft indexes. One entry can hold many batches, while no-op, membership and
//! command entries take no offsets. The high watermark is the number of offsets taken by applied
//! entries, so it covers exactly the committed records. Raft's quorum replaces Kafka's in-sync
//! replica set, and the Raft term is the leader epoch. Followers don't need KIP-101 to truncate
//! their logs, because Raft does that. Consumers still use the epochs to detect truncation
//! (KIP-320).
//!
//! # The write path
//!
//! 1. The leader passes each batch to [`Sequencer::offer`], which accepts it, rejects it or
//!    recognizes it as a duplicate.
//! 2. [`Sequencer::seal`] groups the accepted batches into one entry, and the leader proposes that
//!    to Raft. Many entries can be in flight.
//! 3. Once the entry is committed, every replica passes it to [`Machine::apply`].
//! 4. The leader passes the result to [`Sequencer::settled`], which returns the responses for the
//!    producers.
//!
//! # Idempotent producers
//!
//! Deduplication follows KIP-98. A batch carries a producer id, an epoch and
//! a sequence number, and the partition remembers the last five batches of each producer. That
//! table is replicated state, so it survives restarts and leader changes. The sequencer checks a
//! batch against the table plus the batches in flight. Unlike in Kafka, the table is bounded
//! ([`Sequencer::set_producers_max`]). If it is full of producers that could still retry, a new producer is
//! rejected, because evicting one could duplicate records.
//!
//! # Transactions
//!
//! A transactional batch opens or continues its producer's transaction, and a marker ends it. The
//! machine tracks the open and the aborted ones in [`Transactions`], which tells readers where to
//! stop and what to skip. The sequencer lets a batch open a transaction only with a number from the
//! coordinator whose marker has not arrived yet, see [`transaction`](crate::transaction).
//!
//! # Ordinals
//!
//! The Raft layer can reject one proposal and accept the next, for example when the leader's lease
//! briefly expires. That would leave a gap in a producer's sequence numbers. To prevent such gaps,
//! the sequencer numbers its entries 0, 1, 2 and so on within a term. This number is the entry's
//! *ordinal*. An entry with an unexpected ordinal is *void*: it stays in the Raft log, but takes no
//! offsets and has no effect. After a rejected or void entry, the sequencer restarts from the
//! applied state, and the leader submits the unwritten batches again in their original order.
//!
//! # Retention and compaction
//!
//! The leader decides both and proposes them as [`Command`]s, so that all replicas agree on which
//! records exist, whatever their own clocks say.
//!
//! The invariants are listed on [`Machine`], [`Sequencer`] and [`Compaction`].

mod aborted;
mod archiving;
mod command;
mod compaction;
mod decision;
mod epochs;
mod event;
#[cfg(test)]
mod eviction_tests;
mod legacy;
mod machine;
mod overlay;
mod producers;
mod rebuild;
mod sequencer;
mod snapshot;
mod stable_times;
#[cfg(test)]
mod test_batch;
mod time_guard;
mod transaction_gate;
mod transactions;
mod write_mode;

pub use aborted::{ABORTED_INDEX_MAX, AbortedIndex};
pub use command::Command;
pub use compaction::{Closed, Compaction, CompactionPolicy, Goal, Mature};
pub use decision::{
    BatchOutcome, BatchResult, Decision, Sealed, Settlement, StartError, State, Ticket,
};
pub use event::{Event, Outcome};
pub use machine::Machine;
pub use producers::FirstSequence;
pub use producers::{BATCHES_REMEMBERED, PRODUCER_EXPIRY_MS, PRODUCER_KEPT_MS_MIN, PRODUCERS_MAX};
pub use sequencer::Sequencer;
pub use snapshot::VERSION as SNAPSHOT_VERSION;
pub use time_guard::{CLOCK_STEP_MS_MAX, ClockJump};
pub use transaction_gate::OPEN_TRANSACTIONS_MAX;
pub use transactions::{OpenTransaction, Transactions};
pub use write_mode::{
    MIRROR_OFFSET_MAX, ModeCommand, RESTORE_REVISION, SourceCheckpoint, WriteMode, WriteState,
};
