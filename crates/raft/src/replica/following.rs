//! Whether a majority follows a leader: each linearizable read has to know.
//!
//! The engine asks, too, but it may take the late answer to an old entry for one to what it has sent behind that.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures_util::stream::{FuturesUnordered, StreamExt};
use tidelog_proto::v1::AppendRequest;
use tidelog_proto::v1::raft_request::Body as Ask;
use tidelog_proto::v1::raft_response::Body as Answer;
use tidelog_types::{NodeId, Term};
use tokio::sync::Mutex;
use tokio::time::timeout;

use super::{Member, Replica};
use crate::config::Vote;
use crate::link::wire;

/// How long a voter may take to say that it follows, its next connection included.
const PATIENCE: Duration = Duration::from_secs(2);

/// The rounds in which the others were asked. One goes on at a time, and all who came before it began share it.
#[derive(Debug, Default)]
pub(super) struct Rounds {
    begun: AtomicU64,
    last: Arc<Mutex<Round>>,
}

/// What the last round that came to an end has shown.
#[derive(Debug, Default)]
struct Round {
    number: u64,
    is_followed: bool,
}

impl Rounds {
    /// What a round says that began after the call: one that others wait for, too, or what `ask` gives.
    async fn share<F: Future<Output = Result<bool, String>> + Send + 'static>(
        self: &Arc<Self>,
        ask: impl FnOnce() -> F,
    ) -> Result<bool, String> {
        let before = self.begun.load(Ordering::SeqCst);
        let mut last = Arc::clone(&self.last).lock_owned().await;
        if last.number > before {
            return Ok(last.is_followed);
        }
        let number = self.begun.fetch_add(1, Ordering::SeqCst) + 1;
        let asked = ask();
        // Whoever began it may give up, and the others wait for it all the same.
        let round = tokio::spawn(async move {
            let is_followed = asked.await?;
            *last = Round { number, is_followed };
            Ok(is_followed)
        });
        round.await.map_err(|err| err.to_string())?
    }
}

impl Replica {
    /// Whether a majority follows this leader after the call began.
    pub(super) async fn is_followed(&self) -> Result<bool, String> {
        let ask = || {
            let replica = self.clone();
            async move { replica.ask_whether_followed().await }
        };
        self.rounds.share(ask).await
    }

    async fn ask_whether_followed(&self) -> Result<bool, String> {
        let vote = self.held_vote().await?;
        let leads = vote.is_committed() && vote.leader_id.voted_for == self.me;
        // To the others the question is a heartbeat.
        if !leads || self.succession.has_resigned(Term(vote.leader_id.term)) {
            return Ok(false);
        }
        Ok(self.most_agree(|voter| self.is_followed_by(voter, &vote)).await)
    }

    /// `voter`, if it takes a heartbeat of this leader.
    async fn is_followed_by(&self, voter: NodeId, vote: &Vote) -> Option<NodeId> {
        let beat = AppendRequest { vote: Some(wire::vote_out(vote)), ..AppendRequest::default() };
        let answer = async {
            let control = self.succession.peers.get(voter).connected().await?.control;
            let mut stream = control.stream(self.group.to_bytes().to_vec());
            let permit = stream.reserve(0).await.ok()?;
            stream.send(Ask::Append(beat), 0, permit).ok()?;
            stream.answer().await.ok()
        };
        let answer = timeout(PATIENCE, answer).await.ok()??;
        matches!(answer.body, Some(Answer::Append(_))).then_some(voter)
    }

    /// Whether this replica and the voters that agree when they are asked are a majority. `ask` gives the voter, if it does.
    pub(super) async fn most_agree<F: Future<Output = Option<NodeId>>>(
        &self,
        ask: impl Fn(NodeId) -> F,
    ) -> bool {
        let (mut asked, mut agreed) = (BTreeSet::from([self.me]), BTreeSet::from([self.me]));
        let mut answers = FuturesUnordered::new();
        loop {
            // Of those who vote now: they may have become others while they were asked.
            let voters = self.voters();
            if self.has_majority(&voters.difference(&agreed).copied().collect()) {
                return true;
            }
            answers.extend(voters.difference(&asked).map(|voter| ask(*voter)));
            asked.extend(voters);
            match answers.next().await {
                Some(agrees) => agreed.extend(agrees),
                None => return false,
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::future::join_all;
    use tokio::time::sleep;

    use super::*;

    /// Otherwise each that waits would begin a round with less time left for it than the one before had.
    #[tokio::test(start_paused = true)]
    async fn a_round_outlives_who_began_it() {
        let rounds = Arc::new(Rounds::default());
        let reads = (0..60).map(async |number| {
            sleep(Duration::from_millis(100) * number).await;
            let ask = || async {
                sleep(Duration::from_millis(1_200)).await;
                Ok(true)
            };
            matches!(timeout(Duration::from_secs(2), rounds.share(ask)).await, Ok(Ok(true)))
        });
        let answered = join_all(reads).await;
        let late = answered[30..].iter().filter(|answered| **answered).count();
        assert!(late >= 15, "{answered:?}");
    }
}
