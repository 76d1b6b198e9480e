//! What a replica tracks so that consumers can read from followers (KIP-392).
//!
//! A follower serves only the records that it has applied, so it can delay a consumer but cannot
//! mislead it. The timers here bound that delay. Safety does not depend on them.

use std::sync::Mutex;
use std::time::Duration;

use tidelog_types::sync::MutexExt;
use tidelog_types::{LogIndex, Offset};
use tokio::time::Instant;

/// How long a follower keeps serving without hearing from its leader, or without catching up.
pub(crate) const DELAY_MAX: Duration = Duration::from_secs(2);
/// A leader sends consumers to a follower that has what was committed at most this long ago.
const SAMPLE_AGE_MAX: Duration = Duration::from_secs(1);
/// How long after a read a follower asks its leader to send every commit at once.
const READER_TIMEOUT: Duration = Duration::from_secs(10);

/// The state of one replica.
#[derive(Debug, Default)]
pub(crate) struct FollowerReads(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    /// The highest commit index that a leader has sent.
    leader_commit: LogIndex,
    /// An earlier value of `leader_commit` that the follower is working towards, and since when.
    goal: Option<(LogIndex, Instant)>,
    /// An offset beyond the high watermark that a consumer has asked for, and since when.
    awaited: Option<(Offset, Instant)>,
    last_read: Option<Instant>,
    /// On the leader: a recent commit index.
    sample: Option<(LogIndex, Instant)>,
}

impl FollowerReads {
    pub(crate) fn record_commit(&self, commit: LogIndex) {
        let mut state = self.0.locked();
        state.leader_commit = state.leader_commit.max(commit);
    }

    /// Whether a consumer has read from this follower recently.
    pub(crate) fn has_readers(&self) -> bool {
        self.0.locked().last_read.is_some_and(|read| read.elapsed() < READER_TIMEOUT)
    }

    /// Records a read, and returns whether a follower that has applied its log up to `applied` keeps
    /// up with the leader.
    pub(crate) fn keeps_up(&self, applied: LogIndex) -> bool {
        let now = Instant::now();
        let mut state = self.0.locked();
        state.last_read = Some(now);
        let unmet = state.goal.filter(|(goal, _)| applied < *goal);
        let goal = unmet.unwrap_or((state.leader_commit, now));
        state.goal = Some(goal);
        now - goal.1 < DELAY_MAX
    }

    /// Whether a consumer at `offset` may wait for the high watermark to reach it. The offset may
    /// also be out of range, which only the leader can tell. Fetches don't identify their consumer,
    /// so all consumers share one timer.
    pub(crate) fn may_wait_for(&self, offset: Offset, high_watermark: Offset) -> bool {
        if offset <= high_watermark {
            return true;
        }
        let mut state = self.0.locked();
        let unmet = state.awaited.filter(|(awaited, _)| high_watermark < *awaited);
        let awaited = unmet.or(Some((offset, Instant::now())));
        state.awaited = awaited.filter(|(_, since)| since.elapsed() < DELAY_MAX);
        state.awaited.is_some()
    }

    /// The index that a follower must have reached before the leader sends consumers to it.
    pub(crate) fn recent_commit(&self, committed: LogIndex) -> LogIndex {
        let mut state = self.0.locked();
        state.sample.take_if(|(_, taken)| taken.elapsed() > SAMPLE_AGE_MAX);
        state.sample.get_or_insert((committed, Instant::now())).0
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn follower_keeps_up_while_it_applies_each_commit_in_time() {
        let reads = FollowerReads::default();
        for index in 1..10 {
            reads.record_commit(LogIndex(index));
            assert!(reads.keeps_up(LogIndex(index - 1)));
            advance(DELAY_MAX).await;
        }
        assert!(!reads.keeps_up(LogIndex(8)));
        assert!(reads.keeps_up(LogIndex(9)));
        assert!(reads.has_readers());
        advance(READER_TIMEOUT).await;
        assert!(!reads.has_readers());
    }

    #[tokio::test(start_paused = true)]
    async fn consumer_beyond_the_high_watermark_waits_only_briefly() {
        let reads = FollowerReads::default();
        assert!(reads.may_wait_for(Offset(7), Offset(5)));
        advance(DELAY_MAX).await;
        assert!(reads.may_wait_for(Offset(99), Offset(7)));
        advance(DELAY_MAX).await;
        assert!(reads.may_wait_for(Offset(7), Offset(7)));
        assert!(!reads.may_wait_for(Offset(99), Offset(7)));
    }
}
