//! The inputs and outputs of the [`Sequencer`](super::Sequencer).

use std::fmt;

use tidelog_types::{ErrorCode, LogPosition, Offset, Term, Timestamp};

use super::Outcome;

/// Identifies an accepted batch until its result is known. Tickets increase in the order of
/// acceptance.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Ticket(pub u64);

/// The sequencer's decision about an offered batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Decision {
    /// The batch is accepted. It goes at the end of the entry that the next
    /// [`Sequencer::seal`](super::Sequencer::seal) closes.
    Append {
        /// Identifies the batch in the later [`BatchResult`].
        ticket: Ticket,
    },
    /// The batch is a retry of a committed batch. Respond with the original position.
    Duplicate {
        /// The offset of the original batch's first record.
        base_offset: Offset,
        /// When the original batch was appended.
        append_time: Timestamp,
    },
    /// The batch is a retry of a batch that is still in flight. Wait for that batch's result.
    InFlight {
        /// The ticket of the original batch.
        ticket: Ticket,
    },
    /// The sequencer is not running. Offer the batch again after
    /// [`Sequencer::restart`](super::Sequencer::restart), or respond with `NOT_LEADER_OR_FOLLOWER`
    /// if the state is [`State::Ended`].
    Hold,
    /// The batch is rejected with this error.
    Reject(ErrorCode),
}

/// A closed entry, ready to be proposed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Sealed {
    /// The entry's sequence number within the term, to be stored in the entry.
    pub ordinal: u64,
    /// The append time to store in the entry.
    pub append_time: Timestamp,
    /// The number of batches in the entry: all those accepted since the last seal.
    pub batches: usize,
}

/// The result of proposing an entry to Raft.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Settlement {
    /// The entry was committed and applied, as [`Outcome::Appended`] or [`Outcome::Void`].
    Applied(Outcome),
    /// Raft rejected the proposal. The entry is not in the log and never will be.
    Refused,
    /// Leadership was lost or the Raft group stopped. The entry may or may not be committed.
    Lost,
}

/// The result of an accepted batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BatchOutcome {
    /// The batch is committed.
    Appended {
        /// The offset of the batch's first record.
        base_offset: Offset,
        /// When the batch was appended.
        append_time: Timestamp,
    },
    /// The batch was not written. Offer it again after the restart, in ticket order, or tell the
    /// producer to retry.
    Again,
    /// The batch may have been written. An idempotent producer finds out by retrying.
    Unknown,
}

/// The result for one ticket. It also applies to any retries that wait on that ticket.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BatchResult {
    /// The batch's ticket.
    pub ticket: Ticket,
    /// The batch's result.
    pub answer: BatchOutcome,
}

/// The state of a sequencer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum State {
    /// The sequencer accepts batches.
    Running,
    /// The sequencer accepts no batches, and is waiting for its entries in flight to settle.
    Draining,
    /// All entries have settled. Call [`Sequencer::restart`](super::Sequencer::restart) to resume.
    Drained,
    /// The sequencer has stopped permanently. The next term gets a new one.
    Ended,
}

/// Why a sequencer cannot start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StartError {
    /// The leader's no-op entry has not been applied yet, or a later term has begun.
    OtherTerm {
        /// The sequencer's term.
        term: Term,
        /// The last applied entry.
        applied: Option<LogPosition>,
    },
    /// An entry that was settled as [`Settlement::Refused`] was applied after all.
    OtherOrdinal {
        /// The next ordinal according to the settled entries.
        expected: u64,
        /// The next ordinal according to the state machine.
        applied: u64,
    },
    /// The sequencer is not in [`State::Drained`], for example because entries are still in flight.
    NotDrained,
}

impl fmt::Display for StartError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::OtherTerm { term, applied: Some(applied) } => {
                write!(f, "cannot start the sequencer in term {term}: last applied is {applied}")
            }
            Self::OtherTerm { term, applied: None } => {
                write!(f, "cannot start the sequencer in term {term}: no entry is applied yet")
            }
            Self::OtherOrdinal { expected, applied } => {
                write!(
                    f,
                    "the sequencer expects entry ordinal {expected}, but the log is at {applied}"
                )
            }
            Self::NotDrained => f.write_str("only a drained sequencer can restart"),
        }
    }
}

impl std::error::Error for StartError {}
