//! A dead letter that is ready to be written.

use std::collections::BTreeSet;

use tidelog_state::queue::Entry;
use tidelog_types::{Offset, Timestamp};

use crate::QueueId;

/// The dead letter of one record.
pub(super) struct Letter {
    pub(super) offset: Offset,
    pub(super) entry: Entry,
    /// The targets that have the letter. Another one may have refused it.
    pub(super) copies: BTreeSet<QueueId>,
    pub(super) is_set_aside: bool,
    /// See [`Stored::unvouched`](super::stored::Stored::unvouched).
    pub(super) unvouched: Option<Timestamp>,
}
