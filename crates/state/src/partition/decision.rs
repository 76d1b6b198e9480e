//! The inputs and outputs of the [`Sequencer`](super::Sequencer), which orders producers' batches
//! into log entries on a partition's leader.

use std::fmt;

use tidelog_types::{ErrorCode, LogPosition, Offset, Term, Timestamp};

use super::Outcome;

/// A number that identifies an accepted batch until its result is known. Batches that are accepted
/// later get higher numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Ticket(pub u64);

/// The sequencer's decision about an offered batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Decision {
    /// The batch is accepted. It is added to the log entry being built, which the next
    /// [`Sequencer::seal`](super::Sequencer::seal) completes.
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
    /// The sequencer is not accepting batches now. The caller should offer the batch again after
    /// [`Sequencer::restart`](super::Sequencer::restart), or respond with `NOT_LEADER_OR_FOLLOWER`
    /// if the state is [`State::Ended`].
    Hold,
    /// The batch is rejected with this error.
    Reject(ErrorCode),
}

/// A completed log entry of batches, ready to be proposed to Raft.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Sealed {
    /// The entry's sequence number within the term, to be stored in the entry.
    pub ordinal: u64,
    /// The append time to store in the entry.
    pub append_time: Timestamp,
    /// The number of batches in the entry: all those accepted since the previous entry was
    /// completed.
    pub batches: usize,
}

/// The result of proposing an entry to Raft.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Settlement {
    /// The entry was committed and applied. The outcome is [`Outcome::Appended`] if its batches
    /// took effect, or [`Outcome::Void`] if they were skipped because an earlier entry is missing.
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
    /// The batch was not written. The caller must either tell the producer to retry, or resubmit
    /// such batches in their original order once the sequencer has restarted.
    Again,
    /// The batch may have been written. An idempotent producer finds out by retrying.
    Unknown,
}

/// The result of one accepted batch. It also applies to any retries of that batch that arrived
/// while it was in flight.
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
    /// The sequencer accepts no batches, and is waiting for the results of the entries that it has
    /// proposed to Raft.
    Draining,
    /// Every proposed entry has a result. Call [`Sequencer::restart`](super::Sequencer::restart) to
    /// resume.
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
    /// The state machine has applied an entry that the sequencer believed Raft had rejected
    /// ([`Settlement::Refused`]).
    OtherOrdinal {
        /// The sequence number that the sequencer expected the term's next entry to have.
        expected: u64,
        /// The sequence number that the state machine expects the term's next entry to have.
        applied: u64,
    },
    /// The sequencer is not in [`State::Drained`], for example because entries are still in flight.
    NotDrained,
}

impl fmt::Display for StartError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::OtherTerm { term, applied: Some(applied) } => {
                write!(f, "the leader cannot accept batches in term {term}: the last applied entry is {applied}")
            }
            Self::OtherTerm { term, applied: None } => {
                write!(f, "the leader cannot accept batches in term {term}: it has not applied any log entry yet")
            }
            Self::OtherOrdinal { expected, applied } => {
                write!(
                    f,
                    "the leader expected {expected} applied record entries in its term, but found {applied}"
                )
            }
            Self::NotDrained => f.write_str("the leader can resume accepting batches only while it is paused with no entry in flight"),
        }
    }
}

impl std::error::Error for StartError {}
