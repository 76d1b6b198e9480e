//! Notices that the leader lacks an entry that this replica knows to be committed.
//!
//! That happens when a broker returns after an operator has given up the entries that only it had.
//! openraft assumes that committed entries match, so it would keep them and ack the leader's entries
//! at those indexes. The replica takes no such request, and asks to be repaired instead.

use std::sync::atomic::{AtomicBool, Ordering};

use futures_util::future::{self, BoxFuture, Either, Ready};
use openraft::raft::AppendEntriesRequest;
use tidelog_types::{LogPosition, RaftGroupId};
use tokio::sync::mpsc;

use super::Replica;
use crate::config::{Entry, TypeConfig, position};

/// Whether a replica's committed entries differ from its leader's.
#[derive(Debug)]
pub(crate) struct Divergence {
    is_found: AtomicBool,
    /// Gets the Raft group once, when the difference is found.
    reports: mpsc::Sender<RaftGroupId>,
}

impl Divergence {
    pub(crate) const fn new(reports: mpsc::Sender<RaftGroupId>) -> Self {
        Self { is_found: AtomicBool::new(false), reports }
    }

    pub(crate) fn is_found(&self) -> bool {
        self.is_found.load(Ordering::Relaxed)
    }
}

impl Replica {
    /// Whether openraft may see `request`.
    pub(super) fn accepts(
        &self,
        request: &AppendEntriesRequest<TypeConfig>,
    ) -> Either<Ready<bool>, BoxFuture<'static, bool>> {
        let (vote, prev) = (request.vote, request.prev_log_id.as_ref().map(position));
        // A log that has an entry of the leader's term agrees with the leader up to that entry.
        let may_conflict = |last: LogPosition| {
            last.term.0 < vote.leader_id.term
                && prev.is_none_or(|prev| prev.index <= last.index && prev != last)
        };
        if self.divergence.is_found() || !self.log.last().is_some_and(may_conflict) {
            return Either::Left(future::ready(!self.divergence.is_found()));
        }
        let entries = request.entries.iter().map(Entry::position);
        let sent = Vec::from_iter(prev.into_iter().chain(entries));
        let replica = self.clone();
        Either::Right(Box::pin(async move {
            let conflicts = replica.raft.with_raft_state(move |state| {
                // A deposed leader may lack committed entries, and openraft rejects its requests.
                let committed = state.local_committed().filter(|_| *state.vote_ref() <= vote);
                committed.map(position).is_some_and(|committed| contradicts(&sent, committed))
            });
            if conflicts.await != Ok(true) {
                return true;
            }
            if !replica.divergence.is_found.swap(true, Ordering::Relaxed) {
                // Report from a task, because the leader may cancel this request.
                let (reports, group) = (replica.divergence.reports.clone(), replica.group);
                tokio::spawn(async move { reports.send(group).await });
            }
            false
        }))
    }
}

/// Whether a log with entries at the positions `sent` lacks the entry at `committed`.
fn contradicts(sent: &[LogPosition], committed: LogPosition) -> bool {
    sent.iter().any(|at| {
        at.index == committed.index && at.term != committed.term
            || at.index < committed.index && at.term > committed.term
    })
}

#[cfg(test)]
mod tests {
    use tidelog_types::{LogIndex, Term};

    use super::*;

    #[test]
    fn only_another_entry_at_or_a_later_term_before_the_commit_index_contradicts_it() {
        let at = |term, index| LogPosition { term: Term(term), index: LogIndex(index) };
        let contradicts = |sent| contradicts(&[sent], at(3, 7));
        assert_eq!([at(2, 6), at(3, 6), at(3, 7), at(4, 8)].map(contradicts), [false; 4]);
        assert_eq!([at(2, 7), at(4, 7), at(4, 6)].map(contradicts), [true; 3]);
    }
}
