//! The results of group commands.

use super::Committed;
pub use crate::Rejection;

/// The result of an accepted command. A member's assignment is not included: read it from the
/// [`Machine`](super::Machine).
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The command took effect, now or on an earlier attempt.
    Done,
    /// For each offset of a commit, in order: the offset now stored, or why it was rejected.
    Committed(Vec<Result<Committed, Rejection>>),
    /// The result of a seek (offset reset): each partition's previous offset, in request order.
    Sought(Vec<Option<Committed>>),
}
