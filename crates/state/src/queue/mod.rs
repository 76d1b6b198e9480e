//! Queues: workers lease single records of a topic, and ack, release or reject each one.
//!
//! A queue resembles a share group on one topic (KIP-932). Its definition, a [`Queue`], is in the
//! cluster's metadata. Its progress is in the Raft group of each partition, so that it moves, is
//! repaired and fails over together with the records.
//!
//! # The table
//!
//! For each queue, a partition has a [`Table`]: a cursor, and an [`Entry`] for every unfinished
//! record below it. All other records below the cursor are finished, so a slow record stalls
//! nothing, and a backlog above the cursor takes no memory.
//!
//! ```text
//!                 due                lease              ack
//! cursor -> waiting --> available ---------> leased ----------> finished
//!              ^            ^   |              |                   ^
//!              |            |   | expired      | release, timeout  | copy written
//!              +------------+---|--------------+                   |
//!                               v              | reject, limit     |
//!                             dying <----------+                   |
//!                               +----------------------------------+
//! ```
//!
//! A queue with priorities or a byte limit also has unfinished records below the cursor that have no
//! entry yet. Each [`Lane`] stands for those of one priority.
//!
//! A record that is finished without an ack or a dead letter is a drop, which the table's
//! [`History`] counts with its reason.
//!
//! # Deciding and replicating
//!
//! Applying an entry cannot read records, so the partition's leader makes all decisions. It keeps
//! a copy of the table in a [`Backlog`], changes that copy, and replicates the changed entries as
//! one [`Command`]. Workers get their responses only after that command is committed.
//!
//! A command names the revision of the tables that it was computed from, and has no effect on any
//! other revision. So a deposed leader cannot overwrite a newer decision. Replicas never evaluate a
//! queue's rules, which can therefore change without a feature level.
//!
//! Unlike in KIP-932, leases are replicated. That costs one commit before a delivery, which all
//! records of a round share. In return, a failover redelivers nothing, delivery counts are exact,
//! and each key keeps its order.

mod accounting;
mod backlog;
mod boundary;
mod command;
mod definition;
mod encoding;
mod expiry;
mod history;
mod index;
mod lanes;
mod legacy;
mod position;
mod restore;
mod settings;
mod settle;
mod table;

pub use backlog::{Backlog, Counts, RecordInfo};
pub use boundary::Boundary;
pub use command::{Command, TableChange};
pub use definition::{
    DeadLetterTarget, Delegator, NAME_BYTES_MAX, Overflow, Owner, QualifiedName, Queue, QueueId,
    SHARE_NAMESPACE_PREFIX, Start, check_name,
};
pub use history::{History, Replay};
pub use lanes::{Lane, Lanes};
pub use settings::{QueueSettings, Spelling};
pub use settle::{Action, SettleOutcome};
pub use table::{
    DEAD_LETTERED_MAX, DeathReason, ENTRIES_PER_PARTITION_MAX, ENTRIES_PER_QUEUE_MAX, Entry,
    EntryState, LeaseId, QUEUES_PER_TOPIC_MAX, Table, Tables,
};
