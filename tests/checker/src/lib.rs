//! Checks recorded histories of consumer groups and transactions against P2, P6, P8, P9 and P16 of
//! `docs/guarantees.md`.
//!
//! Test clients (*recorders*) log every call with its start and end time. [`History`] loads these
//! logs, [`check`] applies each [`Rule`], and the [`Verdict`] lists the violations. The checker
//! depends on no Tidelog crate, so it cannot share a bug with the code that it checks.
//!
//! A history consists of JSON lines. Each line is an object whose only key names the event:
//!
//! | event | fields besides `at` |
//! |---|---|
//! | `produced` | `topic`, `partition`, `offset`, `id`: a record was acked |
//! | `joined` | `group`, `member`: the first heartbeat got a response |
//! | `ended` | `group`, `member`: the member left, or a client learned that it expired or was replaced |
//! | `assigned` | `group`, `member`, `epoch`, `partitions`: the assignment in a heartbeat response; each partition has `topic`, `partition`, `granted`, `committed` (number or null) |
//! | `released` | `group`, `member`, `partitions`: an acknowledged revocation; each partition has `topic`, `partition`, `granted` |
//! | `delivered` | `group`, `member`, `topic`, `partition`, `offset`, `id`, and `granted` if known: a record was delivered to the application |
//! | `repositioned` | `group`, `member`, `topic`, `partition`, `offset`: the application changed the position, or was notified that the record was deleted |
//! | `commit` | `group`, `member`, `epoch`, `topic`, `partition`, `offset`, `outcome`: `{"accepted": resulting offset}`, `"refused"` or `"unknown"` |
//! | `committed` | `group`, `topic`, `partition`, `offset` (number or null): a read of the committed offset |
//! | `seek` | `group`, `topic`, `partition`, `offset`, `outcome`: `{"accepted": previous offset}` (number or null) or `"refused"` |
//! | `written` | `transaction`, `id`: a record is about to be sent in a transaction |
//! | `decided` | `transaction`, `committed`: a commit succeeded, or the transaction can no longer commit |
//! | `observed` | `topic`, `partition`, `offset`, `id`, and `last` in the final read: a read-committed consumer got a record |
//!
//! `at` is `[invoke, complete]`, in ticks of a monotonic clock that all recorders share. A record's
//! `id` is unique within the run. A *grant* is one assignment of a partition to a member, and
//! `granted` is the epoch in which it was made. For example:
//!
//! ```json
//! {"delivered":{"at":[20,21],"group":"billing","member":"a","topic":"orders","partition":3,"offset":7,"id":41}}
//! {"commit":{"at":[22,25],"group":"billing","member":"a","epoch":2,"topic":"orders","partition":3,"offset":8,"outcome":{"accepted":8}}}
//! ```
//!
//! Recorders must follow these rules:
//!
//! - Write each member's events to one file, in the order in which the member observed them. All
//!   other ordering comes from the timestamps.
//! - Start recording before the groups exist, and don't delete offsets during the run.
//! - Wait for the response to each seek, and don't overlap seeks on the same partition.
//! - Record every `commit`, `seek` and `delivered` event. Omitting one can cause a false violation,
//!   whereas omitting other events only weakens the check.
//! - If partitions are added, record the start offset that the coordinator stores for each as a
//!   `commit` with an unknown outcome.
//! - Record every `written` event. Leave out `decided` if the outcome is unknown. Once all
//!   transactions have ended, read their topics in full, with `last` set.

mod error;
mod event;
mod history;
mod intervals;
mod rules;
mod seeks;
mod staircase;
mod summary;
mod transactions;
mod verdict;

pub use error::Error;
pub use event::{
    Assigned, Commit, Committed, Decided, Delivered, Event, GivenUp, Grant, Membership, Observed,
    Outcome, Produced, Released, Repositioned, Seek, Span, Written,
};
pub use history::History;
pub use summary::Summary;
pub use verdict::{EXAMPLES_MAX, Rule, Verdict, Violation};

/// Checks a history against all rules.
///
/// # Errors
/// Fails if the history is empty, or if its seeks overlap or have unknown outcomes.
pub fn check(history: &History) -> Result<Verdict, Error> {
    if history.is_empty() {
        return Err(Error::Empty);
    }
    let seeks = seeks::Seeks::of(history)?;
    let mut docket = verdict::Docket::new(history);
    rules::offset_identity::check(history, &mut docket);
    rules::poll_order::check(history, &mut docket);
    rules::committed_offset::check(history, &seeks, &mut docket)?;
    rules::fenced_commit::check(history, &seeks, &mut docket);
    rules::at_least_once::check(history, &seeks, &mut docket);
    rules::one_owner::check(history, &mut docket);
    let transactions = transactions::Transactions::of(history);
    rules::lost_write::check(&transactions, &mut docket);
    rules::aborted_read::check(&transactions, &mut docket);
    rules::torn_transaction::check(&transactions, &mut docket);
    rules::duplicate_write::check(history, &transactions, &mut docket);
    Ok(docket.close(Summary::of(history)))
}
