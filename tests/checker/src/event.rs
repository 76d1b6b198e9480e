//! The events of a history and their JSON representation.

use std::borrow::Cow;

use serde::{Deserialize, Serialize};

/// The start and end of a call, serialized as `[invoke, complete]`. Times are ticks of a monotonic
/// clock that all recorders share, such as microseconds of `CLOCK_MONOTONIC` on one machine.
///
/// Invariant of a well-formed history: `invoke <= complete`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "(u64, u64)", into = "(u64, u64)")]
pub struct Span {
    /// A time before the request was sent.
    pub invoke: u64,
    /// A time after the response was read or the call was abandoned.
    pub complete: u64,
}

impl From<(u64, u64)> for Span {
    fn from((invoke, complete): (u64, u64)) -> Self {
        Self { invoke, complete }
    }
}

impl From<Span> for (u64, u64) {
    fn from(span: Span) -> Self {
        (span.invoke, span.complete)
    }
}

/// One line of a history: a JSON object whose only key is the name of the event.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Event<'a> {
    /// A record was acked.
    #[serde(borrow)]
    Produced(Produced<'a>),
    /// A member received the response to its first heartbeat.
    #[serde(borrow)]
    Joined(Membership<'a>),
    /// A client learned that a member left, expired, or was replaced by another member with the
    /// same instance id.
    #[serde(borrow)]
    Ended(Membership<'a>),
    /// A member received its assignment.
    #[serde(borrow)]
    Assigned(Assigned<'a>),
    /// A member acknowledged the revocation of partitions.
    #[serde(borrow)]
    Released(Released<'a>),
    /// A member delivered a record to the application.
    #[serde(borrow)]
    Delivered(Delivered<'a>),
    /// A member changed its position in a partition, either because the application asked for it or
    /// because the next record was deleted and the application was notified.
    #[serde(borrow)]
    Repositioned(Repositioned<'a>),
    /// A member sent an offset commit.
    #[serde(borrow)]
    Commit(Commit<'a>),
    /// A committed offset was read.
    #[serde(borrow)]
    Committed(Committed<'a>),
    /// An administrator reset a committed offset.
    #[serde(borrow)]
    Seek(Seek<'a>),
    /// A record is about to be sent in a transaction.
    Written(Written),
    /// A producer learned the outcome of a transaction.
    Decided(Decided),
    /// A read-committed consumer got a record of a transaction.
    #[serde(borrow)]
    Observed(Observed<'a>),
}

/// Fields of [`Event::Produced`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Produced<'a> {
    /// The start and end of the call.
    pub at: Span,
    /// The topic.
    #[serde(borrow)]
    pub topic: Cow<'a, str>,
    /// The partition.
    pub partition: u32,
    /// The record's offset.
    pub offset: u64,
    /// The record's id, which is unique within the run.
    pub id: u64,
}

/// Fields of [`Event::Joined`] and [`Event::Ended`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Membership<'a> {
    /// The start and end of the call.
    pub at: Span,
    /// The group.
    #[serde(borrow)]
    pub group: Cow<'a, str>,
    /// The member.
    #[serde(borrow)]
    pub member: Cow<'a, str>,
}

/// Fields of [`Event::Assigned`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Assigned<'a> {
    /// From the heartbeat request to its response.
    pub at: Span,
    /// The group.
    #[serde(borrow)]
    pub group: Cow<'a, str>,
    /// The member.
    #[serde(borrow)]
    pub member: Cow<'a, str>,
    /// The member's epoch.
    pub epoch: u32,
    /// The member's complete assignment.
    #[serde(borrow)]
    pub partitions: Vec<Grant<'a>>,
}

/// A partition assigned to a member.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Grant<'a> {
    /// The topic.
    #[serde(borrow)]
    pub topic: Cow<'a, str>,
    /// The partition.
    pub partition: u32,
    /// The epoch in which the partition was assigned.
    pub granted: u32,
    /// The committed offset sent with the assignment, or null if there was none.
    pub committed: Option<u64>,
}

/// Fields of [`Event::Released`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Released<'a> {
    /// From the acknowledging heartbeat to its response.
    pub at: Span,
    /// The group.
    #[serde(borrow)]
    pub group: Cow<'a, str>,
    /// The member.
    #[serde(borrow)]
    pub member: Cow<'a, str>,
    /// The revoked partitions.
    #[serde(borrow)]
    pub partitions: Vec<GivenUp<'a>>,
}

/// A partition that a member has released.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct GivenUp<'a> {
    /// The topic.
    #[serde(borrow)]
    pub topic: Cow<'a, str>,
    /// The partition.
    pub partition: u32,
    /// The epoch in which the partition had been assigned.
    pub granted: u32,
}

/// Fields of [`Event::Delivered`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Delivered<'a> {
    /// From the call that asked for a record to its return.
    pub at: Span,
    /// The group.
    #[serde(borrow)]
    pub group: Cow<'a, str>,
    /// The member.
    #[serde(borrow)]
    pub member: Cow<'a, str>,
    /// The topic.
    #[serde(borrow)]
    pub topic: Cow<'a, str>,
    /// The partition.
    pub partition: u32,
    /// The record's offset.
    pub offset: u64,
    /// The record's id, as in [`Produced::id`].
    pub id: u64,
    /// The assignment epoch under which the record was fetched. If absent, the checker uses the
    /// member's latest assignment of the partition.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub granted: Option<u32>,
}

/// Fields of [`Event::Repositioned`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Repositioned<'a> {
    /// The start and end of the call.
    pub at: Span,
    /// The group.
    #[serde(borrow)]
    pub group: Cow<'a, str>,
    /// The member.
    #[serde(borrow)]
    pub member: Cow<'a, str>,
    /// The topic.
    #[serde(borrow)]
    pub topic: Cow<'a, str>,
    /// The partition.
    pub partition: u32,
    /// The offset of the next record to deliver.
    pub offset: u64,
}

/// The outcome of a call that changes an offset. `T` is the response to an accepted call.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Outcome<T> {
    /// The call took effect between its invocation and completion.
    Accepted(T),
    /// The call was rejected and will never take effect.
    Refused,
    /// There was no response. The call may have taken effect, may do so later, or may never.
    Unknown,
}

/// Fields of [`Event::Commit`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Commit<'a> {
    /// The start and end of the call.
    pub at: Span,
    /// The group.
    #[serde(borrow)]
    pub group: Cow<'a, str>,
    /// The member.
    #[serde(borrow)]
    pub member: Cow<'a, str>,
    /// The epoch that the member sent.
    pub epoch: u32,
    /// The topic.
    #[serde(borrow)]
    pub topic: Cow<'a, str>,
    /// The partition.
    pub partition: u32,
    /// The offset to commit: that of the next record to process.
    pub offset: u64,
    /// If accepted, contains the resulting committed offset, which may be higher than `offset`.
    pub outcome: Outcome<u64>,
}

/// Fields of [`Event::Committed`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Committed<'a> {
    /// The start and end of the call.
    pub at: Span,
    /// The group.
    #[serde(borrow)]
    pub group: Cow<'a, str>,
    /// The topic.
    #[serde(borrow)]
    pub topic: Cow<'a, str>,
    /// The partition.
    pub partition: u32,
    /// The offset; null when none is committed.
    pub offset: Option<u64>,
}

/// Fields of [`Event::Seek`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Seek<'a> {
    /// The start and end of the call.
    pub at: Span,
    /// The group.
    #[serde(borrow)]
    pub group: Cow<'a, str>,
    /// The topic.
    #[serde(borrow)]
    pub topic: Cow<'a, str>,
    /// The partition.
    pub partition: u32,
    /// The new committed offset: that of the next record to process.
    pub offset: u64,
    /// If accepted, contains the previous committed offset, or null if there was none.
    pub outcome: Outcome<Option<u64>>,
}

/// Fields of [`Event::Written`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Written {
    /// A time before the record was sent.
    pub at: Span,
    /// The transaction's number, which is unique within the run.
    pub transaction: u64,
    /// The record's id, which is unique within the run.
    pub id: u64,
}

/// Fields of [`Event::Decided`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Decided {
    /// The start and end of the call.
    pub at: Span,
    /// The transaction, as in [`Written::transaction`].
    pub transaction: u64,
    /// Whether the transaction has committed. If not, it never will.
    pub committed: bool,
}

/// Fields of [`Event::Observed`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Observed<'a> {
    /// From the call that asked for a record to its return.
    pub at: Span,
    /// The topic.
    #[serde(borrow)]
    pub topic: Cow<'a, str>,
    /// The partition.
    pub partition: u32,
    /// The record's offset.
    pub offset: u64,
    /// The record's id, as in [`Written::id`].
    pub id: u64,
    /// Whether this is the final read, which began after all transactions had ended.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub last: bool,
}
