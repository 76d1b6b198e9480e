//! What a leader has seen of a source partition.

use std::time::Duration;

use tidelog_types::{Offset, Timestamp};
use tokio::time::Instant;

/// A transaction at the source is reported once it has held the copy back for this long.
const OPEN_TRANSACTION_GRACE: Duration = Duration::from_secs(3);

/// The state of one partition. A checkpoint in the log keeps the parts that a successor needs.
#[derive(Clone, Debug, Default)]
pub(in crate::mirror) struct Observation {
    /// The source's high watermark, and since when it has had that value.
    pub(in crate::mirror) end: Option<(Offset, Instant)>,
    /// When the copy was last complete, or else when it began.
    pub(in crate::mirror) caught_up: Option<Timestamp>,
    /// What holds the copy back, and since when anything has.
    pub(in crate::mirror) problem: Option<(String, Instant)>,
    /// The source's last stable offset, and since when it has been below the high watermark.
    held_at: Option<(Offset, Instant)>,
    /// An earlier high watermark that the copy has not reached, and its time.
    goal: Option<(Offset, Timestamp)>,
}

impl Observation {
    pub(super) fn set_problem(&mut self, problem: String) {
        let since = self.problem.take().map_or_else(Instant::now, |(_, since)| since);
        self.problem = Some((problem, since));
    }

    pub(super) fn set_end(&mut self, end: Offset) {
        self.end = unchanged_since(self.end, end);
    }

    /// Whether the first copy is still under way, and the source has taken no record since it began.
    pub(super) fn is_idle_since_start(&self, end: Offset) -> bool {
        self.goal.is_some() && self.goal == self.caught_up.map(|began| (end, began))
    }

    /// Records a response that arrived at `time`, and after which the copy ends at `copied`.
    pub(super) fn record(&mut self, copied: Offset, stable: Offset, end: Offset, time: Timestamp) {
        let reached = self.goal.take_if(|(goal, _)| *goal <= copied).map(|(_, time)| time);
        if copied >= end {
            self.caught_up = Some(time);
        } else {
            self.caught_up = reached.or(self.caught_up).or(Some(time));
            self.goal.get_or_insert((end, time));
        }
        self.held_at =
            unchanged_since(self.held_at, stable).filter(|_| stable <= copied && copied < end);
        match self.held_at.filter(|(_, since)| since.elapsed() >= OPEN_TRANSACTION_GRACE) {
            Some(_) => self.set_problem(format!(
                "an open transaction at the source holds the copy back at offset {stable}"
            )),
            None => self.problem = None,
        }
    }
}

fn unchanged_since(known: Option<(Offset, Instant)>, now: Offset) -> Option<(Offset, Instant)> {
    known.filter(|(offset, _)| *offset == now).or_else(|| Some((now, Instant::now())))
}
