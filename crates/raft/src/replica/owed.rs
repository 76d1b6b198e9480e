//! What a replica must hold before it takes part in elections again: it has acked that, and others count on it.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use openraft::Raft;
use tidelog_log::Log;
use tidelog_types::{LogIndex, LogPosition, Term, canary};
use tokio::time::sleep;
use tracing::{info, warn};

use super::{Replica, torn_tail};
use crate::config::{TypeConfig, Vote, position};
use crate::store::applier::Applier;

/// How often a replica that lacks something is looked at: whether it has all that it had.
const LOOK_EVERY: Duration = Duration::from_millis(100);

/// What is missing of what was acked.
#[derive(Debug)]
pub(crate) struct Owed(Mutex<Missing>);

#[derive(Clone, Copy, Debug)]
struct Missing {
    /// The log went so far when the replica was given up; 0 stands for nothing.
    given_up: LogIndex,
    /// The last entry that the disk has lost.
    lost: Option<LogPosition>,
    /// After a torn tail, the position that a candidate's log must reach: see [`torn_tail`].
    required: Option<LogPosition>,
}

impl Missing {
    /// Refuses a replica that was made anew and does not go as far as it did.
    fn is_as_before(&self, log: &Log) -> Result<(), String> {
        if log.has_reached(self.given_up) || canary!(ForgottenLogVotes) {
            return Ok(());
        }
        Err(format!("replica here is made anew and lacks entries up to {}", self.given_up))
    }

    /// Whether the replica may help to elect somebody whose log ends at `last`.
    fn allows(&self, log: &Log, last: Option<LogPosition>) -> Result<(), String> {
        self.is_as_before(log)?;
        if log.last().max(last) < self.required {
            return Err("this replica discarded a torn tail that it may have acked".to_owned());
        }
        match self.lost {
            // Who has that entry has all that was committed up to it.
            Some(lost) if log.last() < Some(lost) && last < Some(lost) => {
                Err(format!("the disk here has lost entries up to {}", lost.index))
            }
            _ => Ok(()),
        }
    }
}

impl Owed {
    /// `torn_in` is the replica's term, if it has discarded a torn tail.
    pub(crate) fn new(given_up: LogIndex, torn_in: Option<Term>) -> Self {
        let required = torn_in.map(torn_tail::initial_requirement);
        Self(Mutex::new(Missing { given_up, lost: None, required }))
    }

    /// Whether the replica may campaign with this log.
    pub(crate) fn may_stand(&self, log: &Log) -> bool {
        self.lock().allows(log, log.last()).is_ok()
    }

    /// Lowers the position that a torn tail requires. `None` ends the requirement.
    pub(super) fn lower_requirement(&self, position: Option<LogPosition>) {
        let mut missing = self.lock();
        missing.required = missing.required.min(position);
    }

    /// The position that a torn tail requires, unless the log has reached it.
    pub(super) fn unmet_requirement(&self, log: &Log) -> Option<LogPosition> {
        self.lock().required.filter(|required| log.last() < Some(*required))
    }

    fn lock(&self) -> MutexGuard<'_, Missing> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The last entry that the disk has lost and that is not there again.
    pub(super) fn lost(&self, log: &Log) -> Option<LogIndex> {
        let lost = self.lock().lost?;
        (log.last() < Some(lost)).then_some(lost.index)
    }

    /// Refuses a replica that was made anew and does not go as far as it did.
    pub(super) fn is_as_before(&self, log: &Log) -> Result<(), String> {
        self.lock().is_as_before(log)
    }

    /// What was lost is nowhere else either.
    pub(super) fn forgive(&self) {
        let mut missing = self.lock();
        (missing.lost, missing.required) = (None, None);
    }
}

impl Replica {
    /// Refuses to stand for election with less than was held when the replica was given up, or than it has acked to
    /// the present leader.
    ///
    /// The others did without one that was given up by a membership that this node had acked, as a voter of the one
    /// before. Who has not heard of that membership counts it still: with its empty log it would help such a node
    /// to lead that lacks what was acked since.
    pub(crate) fn may_stand(&self) -> Result<(), String> {
        self.may_elect(self.log.last())
    }

    /// Refuses to help somebody to lead whose log ends at `last`, as [`Self::may_stand`] does.
    pub(super) fn may_elect(&self, last: Option<LogPosition>) -> Result<(), String> {
        self.owed.lock().allows(&self.log, last)
    }

    /// The leader by `vote` has been told from here that the entry at `acked` is on disk. If it is not there any more,
    /// though nobody else has led since, the disk has lost it.
    pub(super) async fn owe(self, vote: Vote, acked: LogPosition) {
        let is_lost = self.raft.with_raft_state(move |state| {
            // The vote may be lost, too.
            *state.vote_ref() <= vote && state.log_ids.last().map(position) < Some(acked)
        });
        if !matches!(is_lost.await, Ok(true)) {
            return;
        }
        {
            let mut missing = self.owed.lock();
            if missing.lost >= Some(acked) {
                return;
            }
            missing.lost = Some(acked);
            self.raft.runtime_config().elect(false);
        }
        let last = self.log.last().map(|last| last.index);
        warn!(group = %self.group, ?last, acked = %acked.index, "the disk has lost entries that were acked from here: the leader sends them again");
        self.stand_when_whole();
    }

    /// Lets the engine stand for election by itself once the log holds what it must.
    pub(super) fn stand_when_whole(&self) {
        let (raft, log) = (self.raft.clone(), Arc::downgrade(&self.log));
        tokio::spawn(stand_when_whole(raft, log, Arc::clone(&self.owed)));
    }
}

async fn stand_when_whole(raft: Raft<TypeConfig, Applier>, log: Weak<Log>, owed: Arc<Owed>) {
    while let Some(log) = log.upgrade() {
        {
            // Held until it is told, so that nothing is lost in between.
            let mut missing = owed.lock();
            if missing.allows(&log, log.last()).is_ok() {
                // What a later leader cuts was not committed.
                (missing.lost, missing.required) = (None, None);
                info!(group = %log.group(), "a replica has all again that it had, and stands for election");
                raft.runtime_config().elect(true);
                return;
            }
        }
        drop(log);
        sleep(LOOK_EVERY).await;
    }
}
