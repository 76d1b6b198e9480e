//! The catch-up barrier restricts a replica's part in elections until it has regained the entries
//! that it once acked.
//!
//! Raft's election restriction (Raft paper, section 5.4.1) assumes that a voter never loses an
//! acked entry. A replica can lose some if it is deleted and recreated, if its disk is rolled back,
//! or if recovery discards a torn tail. With its shorter log, it could elect a leader that lacks
//! committed entries.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use tidelog_log::Log;
use tidelog_types::sync::MutexExt;
use tidelog_types::{LogIndex, LogPosition, Term, canary};
use tokio::time::sleep;
use tracing::{info, warn};

use super::Replica;
use super::torn_tail::{self, Discarded, LastTerm};
use crate::config::{Vote, position};
use crate::link::waits::Loss;

/// How often a replica that may have lost acked entries checks whether it has caught up and may
/// take part in elections again.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// The log positions that a replica must catch up to, because it may have lost entries that it
/// acked.
#[derive(Debug)]
pub(crate) struct CatchUpBarrier(Mutex<Missing>);

#[derive(Clone, Copy, Debug)]
struct Missing {
    /// The index of the membership change that removed this node's earlier replica of the Raft
    /// group, or 0 if there was no earlier replica.
    removed_at: LogIndex,
    /// The position of the last entry that this replica acked to the leader, if the disk has since
    /// lost that entry.
    lost: Option<LogPosition>,
    /// The position that a candidate's log must reach to get this replica's vote. Set only if an
    /// incomplete write was discarded from the end of this replica's log at startup. See
    /// [`torn_tail`].
    required: Option<LogPosition>,
}

impl Missing {
    /// The position that a candidate's log must reach because of `loss`. A replica that may have lost
    /// unsynced writes is not open, so it has no barrier.
    const fn requirement(&mut self, loss: Loss) -> &mut Option<LogPosition> {
        if matches!(loss, Loss::RestoredDisk) { &mut self.lost } else { &mut self.required }
    }

    /// Fails if this replica replaces a deleted one on the same node, and its log has not yet
    /// reached the membership change that removed the old replica.
    fn check_recreated(&self, log: &Log) -> Result<(), String> {
        if log.has_reached(self.removed_at) || canary!(ForgottenLogVotes) {
            return Ok(());
        }
        Err(format!(
            "this replica was recreated and has not caught up to index {}",
            self.removed_at
        ))
    }

    /// Fails unless the replica may vote for a candidate whose log ends at `last`.
    fn allows(&self, log: &Log, last: Option<LogPosition>) -> Result<(), String> {
        self.check_recreated(log)?;
        if log.last().max(last) < self.required {
            return Err("this replica discarded an incomplete write at the end of its log, and may have acked those entries".to_owned());
        }
        match self.lost {
            // Reject the candidate if neither its log nor ours has the lost entry. A log that has
            // that entry also has every committed entry before it.
            Some(lost) if log.last() < Some(lost) && last < Some(lost) => {
                Err(format!("this replica's disk lost acked entries up to index {}", lost.index))
            }
            _ => Ok(()),
        }
    }
}

impl CatchUpBarrier {
    /// Creates the election restrictions of a replica that is being opened.
    ///
    /// `removed_at` is the index of the membership entry that removed an earlier replica on this
    /// node, or 0. If an incomplete write (a torn tail) was discarded from the log at startup,
    /// `torn_in` holds the replica's term at that time.
    pub(crate) fn new(removed_at: LogIndex, torn_in: Option<Term>) -> Self {
        let required = torn_in.map(torn_tail::initial_requirement);
        Self(Mutex::new(Missing { removed_at, lost: None, required }))
    }

    /// Whether the replica may campaign with this log.
    pub(crate) fn may_campaign(&self, log: &Log) -> bool {
        self.0.locked().allows(log, log.last()).is_ok()
    }

    /// Relaxes the voting restriction that `loss` caused: a candidate's log only needs to reach
    /// `position`. Passing `None` lifts the restriction.
    pub(super) fn lower_requirement(&self, loss: Loss, position: Option<LogPosition>) {
        let mut missing = self.0.locked();
        let required = missing.requirement(loss);
        *required = position.min(*required);
    }

    /// Returns the position that a candidate's log must reach because of `loss`. Returns `None` if
    /// there is no such restriction, or if this replica's own log has reached that position.
    pub(super) fn unmet_requirement(&self, loss: Loss, log: &Log) -> Option<LogPosition> {
        self.0.locked().requirement(loss).filter(|required| log.last() < Some(*required))
    }

    /// Returns the index of the last acked entry that the disk lost, or `None` if no acked entry is
    /// currently missing from the log.
    pub(super) fn lost(&self, log: &Log) -> Option<LogIndex> {
        let lost = self.0.locked().lost?;
        (log.last() < Some(lost)).then_some(lost.index)
    }

    /// Fails if this replica replaces a deleted one on the same node, and its log has not yet
    /// reached the membership change that removed the old replica.
    pub(super) fn check_recreated(&self, log: &Log) -> Result<(), String> {
        self.0.locked().check_recreated(log)
    }

    /// Stops waiting for the acked entries that this replica lost. An unsafe recovery calls this,
    /// because no surviving replica has them.
    pub(super) fn clear(&self) {
        let mut missing = self.0.locked();
        (missing.lost, missing.required) = (None, None);
    }
}

impl Replica {
    /// Fails if this replica must not campaign, because it may still lack entries that it once
    /// acked.
    ///
    /// This also fails for a replica that was removed and later recreated empty. A node that missed
    /// the removal still counts the replica as a voter. With the empty replica's vote, that node
    /// could become the leader although it lacks committed entries.
    pub(crate) fn may_campaign(&self) -> Result<(), String> {
        self.may_vote_for(self.log.last())
    }

    /// Fails if this replica must not vote for a candidate whose log ends at `last`. That is the
    /// case if entries that this replica once acked may be missing from both its own log and the
    /// candidate's.
    pub(super) fn may_vote_for(&self, last: Option<LogPosition>) -> Result<(), String> {
        self.barrier.0.locked().allows(&self.log, last)
    }

    /// Restricts this replica's part in elections if its disk has lost the entry at `acked`. `vote`
    /// holds the term and node id of the leader that received the ack. Does nothing if there has
    /// been a later leader, which may have truncated the entry legitimately.
    pub(super) async fn raise_barrier(self, vote: Vote, acked: LogPosition) {
        let is_lost = self.raft.with_raft_state(move |state| {
            // Our term can be lower than the leader's, because the disk may have lost the saved
            // term and vote too.
            *state.vote_ref() <= vote && state.log_ids.last().map(position) < Some(acked)
        });
        if !matches!(is_lost.await, Ok(true)) {
            return;
        }
        {
            let mut missing = self.barrier.0.locked();
            if missing.lost >= Some(acked) {
                return;
            }
            missing.lost = Some(acked);
            self.election_timer.set_may_campaign(false);
        }
        let last = self.log.last().map(|last| last.index);
        warn!(group = %self.group, ?last, acked = %acked.index, "the disk lost acked entries: waiting for the leader to resend them");
        self.campaign_when_caught_up();
        let (term, leader) = (Term(vote.leader_id.term), Some(vote.leader_id.voted_for));
        let last_term = LastTerm { term, leader, discarded: Discarded::Unknown };
        self.verify_log(Loss::RestoredDisk, last_term).await;
    }

    /// Re-enables openraft's elections once the log has regained the entries that this replica once
    /// acked.
    pub(super) fn campaign_when_caught_up(&self) {
        let (timer, log) = (Arc::clone(&self.election_timer), Arc::downgrade(&self.log));
        let barrier = Arc::clone(&self.barrier);
        tokio::spawn(async move {
            while let Some(log) = log.upgrade() {
                {
                    // Hold the lock until elections are enabled. Otherwise another task could find
                    // more lost entries and disable elections, and we would undo that.
                    let mut missing = barrier.0.locked();
                    if missing.allows(&log, log.last()).is_ok() {
                        // The log has caught up, so lift the restrictions for good. If a later
                        // leader truncates these entries, they were never committed and need no
                        // protection.
                        (missing.lost, missing.required) = (None, None);
                        info!(group = %log.group(), "replica has caught up and takes part in elections again");
                        timer.set_may_campaign(true);
                        return;
                    }
                }
                drop(log);
                sleep(CHECK_INTERVAL).await;
            }
        });
    }
}
