//! Storage for Raft: the log of each Raft group, and one file with the votes of all Raft groups on
//! a broker.
//!
//! A partition's Raft log *is* its record log, so records are stored once. An entry carries whole
//! Kafka record batches, which are stored as the producer encoded them, apart from the base offset
//! and leader epoch. This crate knows nothing about elections or the network. It provides the
//! persistent state of the Raft paper (figure 2), and reads by index, offset and timestamp.
//!
//! # Actors
//!
//! - A [`Log`] holds the segments of one Raft group. Raft appends to it and truncates it, and
//!   consumers read from it.
//! - The [`VotesLog`] holds a [`VoteRecord`] for each Raft group: its term and vote, its last known
//!   commit position, and the *durable mark*, an index below which the log is known to be synced.
//!   All Raft groups share the file, so one fsync covers many simultaneous elections.
//! - The [`Journal`] makes small writes to many logs durable with one fsync.
//! - A [`Flusher`](flusher::Flusher) runs the blocking writes and fsyncs on a thread pool.
//! - The [`CacheBudget`] limits the memory that all logs use to [`cache`] verified entries.
//! - A [`Disk`](disk::Disk) abstracts the file system. [`sim`] implements one in memory that can
//!   lose power, tear writes, fail and corrupt data. [`dump`] reads the files offline.
//!
//! # The write path
//!
//! 1. [`Log::append`] derives each entry's [`Header`], caches the entry in memory and submits a
//!    flush job. It does no I/O, so the leader can replicate an entry while writing it to its own
//!    disk (Ongaro's thesis, section 10.2.1).
//! 2. The flush job writes all pending entries past the page cache, and syncs them with one
//!    fdatasync (group commit). If many logs have small writes, they share one write and one
//!    fdatasync of the [`Journal`] instead. Those entries are *late*: they stay in the cache, and
//!    a later, larger write *stores* them in their segment.
//! 3. The job calls the completion callbacks ([`Done`]) in append order, and raises the durable
//!    mark. Only now may Raft count the entries as stored on this replica.
//!
//! Raft requires stable storage before a replica responds. A topic with
//! [`Durability::Replicated`](tidelog_types::Durability::Replicated) departs from that: its appends
//! complete once written, and are synced about a second later (*deferred sync*). After a power
//! loss, such a replica must catch up before it votes again.
//!
//! # Offsets are derived
//!
//! The leader does not replicate offsets. Each replica computes them from the preceding entries
//! with [`LogTail::step`], and Raft's Log Matching Property (section 5.3) makes all replicas
//! agree. Two more fields are derived in the same way:
//!
//! - In each term, the leader gives its proposals of records consecutive numbers (*ordinals*). If a
//!   proposal is dropped, the replicas see a gap and treat the later ones as *void*: they stay in
//!   the log, but their records get no offsets. So a producer's batch is never appended after an
//!   earlier one was dropped.
//! - The *chain checksum* is a running CRC over the whole log. A follower compares its value with
//!   the leader's, which detects logs that diverged through corruption.
//!
//! # Files
//!
//! ```text
//! <data>/votes.log                 the votes of all Raft groups
//! <data>/<number>.journal          recent small writes, until they are synced in their segments
//! <data>/<Raft group>/
//!     <first index>.log            a segment: a header, then entries
//!     <first index>.idx            its sparse index, rebuilt if it is missing or corrupt
//!     <first index>.start          its checkpoint: the state before its first entry
//!     <first index>.backup         a copy of a checkpoint that the log starts from
//!     <first index>.spare          a deleted segment's file, kept for recycling
//!     <first index>.rotten         a copy of a corrupt segment, kept for diagnosis
//!     compacted                    how far compaction has progressed
//!     torn                         marker: recovery discarded a torn tail
//!     unfinished                   marker: the replica must catch up before it votes
//! ```
//!
//! As in Kafka, only the last (*active*) segment is written to, and retention deletes whole
//! segments. A [`Checkpoint`] takes the place of Raft's snapshot (section 7). It holds the state
//! machine and the membership but no records, so it is small enough to write for every segment.
//!
//! [`Compaction`] is Kafka's key-based compaction, not Raft's. It removes records from inside
//! batches and keeps every entry of the Raft log, which so never has a gap. Compacted segments then
//! leave the Raft log ([`Log::request_release`]), and are *merged* into segments that have only the
//! remaining records. Those belong to the snapshot: other replicas get them by offset, with a
//! [`RecordCopy`] or a [`RecordRepair`].
//!
//! # Failures
//!
//! Raft assumes that stable storage never loses data. This crate detects when it does:
//!
//! - [`Log::open`] distinguishes a *torn tail*, a write that a crash interrupted, from *corruption*
//!   of synced data. It truncates a torn tail. It reports corruption, because truncating
//!   acknowledged entries could lose committed records.
//! - A [`Scrub`] rereads the segments to find bit rot.
//! - A [`SegmentRepair`] rewrites a corrupt closed segment from another replica while the Raft
//!   group keeps running. In other cases, [`Log::salvage`] keeps the intact prefix and the replica
//!   refetches the rest before it may vote.
//! - A log cannot tell a lost first segment from retention. The replica compares its start with the
//!   replicated log start offset, and [`Log::repair_prefix`] restores the records.
//! - A failed write or fsync *poisons* the log or the votes file: all later writes fail. The fsync
//!   is never retried, because the kernel may already have dropped the dirty pages.
//! - A write to a full disk is the exception. It waits in [`SpaceWaiters`] and is retried.
//!
//! # Invariants
//!
//! - Offsets are contiguous, and so are the indexes of the Raft log. Terms and append times never
//!   decrease.
//! - Each of these indexes is at most the next, except while a log is being salvaged: the durable
//!   mark, the end of the synced entries, the end of the written entries, and the end of the log.
//! - Completion callbacks run in append order, after the fsync that covers their entries, unless
//!   the sync is deferred.
//! - The cache never evicts an entry that is not stored in its segment.
//! - Every byte read from disk is verified against a CRC before it is served. Corrupt bytes cause
//!   an error, never a panic.
//! - The lock on a log's in-memory state is never held during I/O.
//! - There is no clock, randomness or async runtime here: times and random numbers are arguments,
//!   so simulations are deterministic. Only [`TimedDisk`](disk::TimedDisk) reads a clock, for
//!   metrics.

pub mod cache;
mod checkpoint;
pub mod disk;
pub mod dump;
mod entry;
mod envelope;
mod error;
pub mod flusher;
pub mod formats;
mod full_disk;
mod histogram;
mod journal;
mod log;
mod log_tail;
mod segment;
pub mod sim;
mod stats;
pub mod votes;
mod wire;

pub use cache::CacheBudget;
pub use checkpoint::{Checkpoint, MalformedCheckpoint};
pub use entry::{Body, Entry, Header, Kind, NewEntry};
pub use envelope::Part;
pub use error::{Error, ErrorKind, OpenError};
pub use full_disk::{SpaceWaiters, is_full};
pub use histogram::{Distribution, Histogram};
pub use journal::Journal;
pub use log::{
    CompactLimits, CompactReport, CompactStep, Compacted, Compaction, Config, CopiedLog, Damage,
    DamagedFile, Done, Env, Generations, Listener, Log, NewLog, Opened, RECYCLE_ROUNDS, Read,
    RecordCopy, RecordRepair, Salvaged, Scrub, Scrubbed, SegmentInfo, SegmentRepair,
};
pub use log::{PrefixRepair, ReadAhead};
pub use log_tail::LogTail;
pub use segment::SegmentSlice;
pub use stats::Stats;
pub use votes::{Vote, VoteRecord, VotesLog};
