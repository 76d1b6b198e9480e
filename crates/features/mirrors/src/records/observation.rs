//! What a leader has seen of a source partition.

use std::time::Duration;

use tidelog_types::{Offset, Timestamp};
use tokio::time::Instant;

/// A transaction at the source is reported once it has held the copy back for this long.
const OPEN_TRANSACTION_GRACE: Duration = Duration::from_secs(3);

/// The state of one partition. A checkpoint in the log keeps the parts that a successor needs.
#[derive(Clone, Debug, Default)]
pub(crate) struct Observation {
    /// The source's high watermark, and since when it has had that value.
    pub(crate) end: Option<(Offset, Instant)>,
    /// When the copy was last complete, or else when it began.
    pub(crate) caught_up: Option<Timestamp>,
    /// The copy has every record that the source had acknowledged by this time.
    pub(crate) complete_to: Option<Timestamp>,
    /// The same for an end that the copy has yet to reach.
    promised: Option<(Offset, Timestamp)>,
    /// What holds the copy back, and since when anything has.
    pub(crate) problem: Option<(String, Instant)>,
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

    /// Records that the source ended at `end` after a fetch was `sent`, and the copy now ends at `copied`.
    pub(super) fn confirm(&mut self, copied: Offset, end: Offset, sent: Timestamp) {
        let reached = self.promised.take_if(|(end, _)| *end <= copied).map(|(_, time)| time);
        self.complete_to = (end <= copied).then_some(sent).or(reached).or(self.complete_to);
        self.promised = self.promised.or((copied < end).then_some((end, sent)));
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
        assert!(self.goal.is_none_or(|(goal, _)| goal > copied), "a goal lies ahead of the copy");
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_is_as_complete_as_the_last_end_that_it_has_reached() {
        let mut observation = Observation::default();
        for (why, time, copied, end, caught_up) in [
            ("the copy begins", 1, 0, 100, 1),
            ("still short of the first end", 2, 90, 200, 1),
            ("the first end is reached", 3, 150, 300, 1),
            ("short of the end at time 3", 4, 299, 400, 1),
            ("that end is reached, although the copy lags", 5, 300, 500, 3),
            ("caught up", 6, 500, 500, 6),
            ("behind again", 7, 500, 600, 6),
        ] {
            observation.record(Offset(copied), Offset(end), Offset(end), Timestamp(time));
            assert_eq!(observation.caught_up, Some(Timestamp(caught_up)), "{why}");
        }
    }

    #[test]
    fn a_first_copy_is_not_complete_to_the_time_at_which_it_began() {
        let mut observation = Observation::default();
        for (sent, copied, end, complete_to) in
            [(1, 0, 100, None), (2, 90, 200, None), (3, 150, 300, Some(1)), (4, 400, 400, Some(4))]
        {
            observation.confirm(Offset(copied), Offset(end), Timestamp(sent));
            assert_eq!(observation.complete_to, complete_to.map(Timestamp), "at time {sent}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_transaction_that_stays_open_is_a_problem() {
        let mut observation = Observation::default();
        for (why, copied, stable, is_problem) in [
            ("it has just opened", 10, 10, false),
            ("the next one has just opened", 20, 20, false),
            ("it has stayed open", 20, 20, true),
            ("the copy has records to fetch first", 20, 50, false),
            ("it has not held the copy back before", 50, 50, false),
        ] {
            observation.record(Offset(copied), Offset(stable), Offset(100), Timestamp(0));
            assert_eq!(observation.problem.is_some(), is_problem, "{why}");
            tokio::time::advance(OPEN_TRANSACTION_GRACE).await;
        }
    }
}
