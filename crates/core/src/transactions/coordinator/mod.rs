//! The leader's part of the transaction coordinator. [`tidelog_state::transaction`] explains the
//! protocol.
//!
//! | Module | Holds |
//! |---|---|
//! | `local` | the requests of a producer, as commands to a coordinator that this broker leads |
//! | `participants` | how a partition or a group asks whether it may accept a write |
//! | `completion` | the tasks that finish decided transactions |
//! | `markers` | sending markers to the participants, and writing them there |
//! | `wire` | the messages between brokers |
//! | `expiry` | timeouts, and finishing what an earlier leader decided |
//!
//! # Invariants
//!
//! - A marker is sent only after its decision is committed, so even a deposed leader sends the right
//!   one.
//! - A completion is proposed only after every participant has committed its marker.
//! - A write is refused only by a committed command, or after a quorum has confirmed the leader. It
//!   may be admitted from stale state, which the participant detects by the transaction's number.

mod completion;
mod expiry;
mod local;
mod markers;
mod participants;
pub(crate) mod wire;

pub(crate) use completion::Completions;
pub(crate) use expiry::maintain;
pub(crate) use local::LocalTransaction;
pub(crate) use markers::write_markers;
pub use participants::Enlistment;
pub(crate) use participants::enlist;
