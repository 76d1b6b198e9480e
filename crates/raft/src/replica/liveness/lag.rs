//! Measures a follower's lag as the age of the oldest committed entry that it lacks.

use std::collections::VecDeque;
use std::time::Duration;

use tidelog_types::LogIndex;
use tokio::time::Instant;

/// A voter lags if it lacks an entry that was committed this long ago.
const LAG_MAX: Duration = Duration::from_secs(10);

/// Samples of a leader's commit index. Only the first is older than [`LAG_MAX`].
#[derive(Debug, Default)]
pub(super) struct CommitTimes(VecDeque<(LogIndex, Instant)>);

impl CommitTimes {
    /// Adds a sample, and returns the index that a voter must have.
    pub(super) fn required(&mut self, committed: LogIndex) -> Option<LogIndex> {
        if self.0.back().is_none_or(|(index, _)| *index < committed) {
            self.0.push_back((committed, Instant::now()));
        }
        let is_old = |(_, time): &&(LogIndex, Instant)| time.elapsed() >= LAG_MAX;
        while self.0.get(1).filter(is_old).is_some() {
            self.0.pop_front();
        }
        self.0.front().filter(is_old).map(|(index, _)| *index)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_voter_must_have_what_was_committed_ten_seconds_ago() {
        let mut times = CommitTimes::default();
        for second in 0..100_u64 {
            let expected = second.checked_sub(10).map(|then| LogIndex(then.min(50)));
            assert_eq!(times.required(LogIndex(second.min(50))), expected);
            tokio::time::advance(Duration::from_secs(1)).await;
        }
        assert_eq!(times.0.len(), 1);
    }
}
