//! The broker's handle to its replica of the metadata Raft group.

use std::sync::Arc;

use tidelog_state::metadata::{Command, Machine, Outcome as Changed};
use tidelog_types::{NodeId, Term};
use tokio::sync::watch;

use crate::config::Outcome;
use crate::environment::clock::Clock;
use crate::replica::commands::{self, CommandError};
use crate::replica::leadership::Leadership;
use crate::replica::reconfigure::{MemberError, MemberStep, Target};
use crate::replica::status::RaftStatus;
use crate::replica::transfer::{TransferError, transferred};
use crate::replica::{NodeContext, Replica};
use crate::store::machines::Progress;

/// A handle to the metadata replica. Clones refer to the same replica.
#[derive(Clone, Debug)]
pub struct Metadata {
    pub(crate) replica: Replica,
    pub(crate) machine: watch::Receiver<Arc<Machine>>,
    pub(crate) progress: watch::Receiver<Progress>,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) campaigner: Arc<dyn NodeContext>,
}

impl Metadata {
    /// Watches the applied metadata.
    #[must_use]
    pub fn view(&self) -> watch::Receiver<Arc<Machine>> {
        self.machine.clone()
    }

    /// Watches the position of the last applied entry. The offsets in it are always zero.
    #[must_use]
    pub fn progress(&self) -> watch::Receiver<Progress> {
        self.progress.clone()
    }

    /// Watches this replica's role and its current leader.
    #[must_use]
    pub fn leadership(&self) -> watch::Receiver<Leadership> {
        self.replica.leadership.clone()
    }

    /// Whether this replica is a ready leader or has heard from its leader in the last few seconds.
    /// It sends no messages, so it doesn't wake a quiesced Raft group.
    #[must_use]
    pub fn has_leader(&self) -> bool {
        let (quiescence, leads) =
            (&self.replica.quiescence, self.replica.leadership.borrow().ready);
        leads || quiescence.timers_paused() || quiescence.has_leader()
    }

    /// Proposes a command and waits until this node has applied it. Leader only. Dropping the
    /// future does not cancel the command.
    ///
    /// # Errors
    /// See [`CommandError`].
    pub async fn propose(&self, command: &Command) -> Result<Changed, CommandError> {
        let body = command.encode().into();
        match commands::propose(&self.replica, &*self.clock, body).await? {
            Outcome::Metadata(result) => Ok(result?),
            other => unreachable!("unexpected outcome from the metadata state machine: {other}"),
        }
    }

    /// Waits until this node has applied everything that was committed before the call. Leader
    /// only.
    ///
    /// # Errors
    /// [`CommandError::NotLeader`] if a quorum does not confirm that this node is the leader.
    pub async fn linearize(&self) -> Result<(), CommandError> {
        commands::linearize(&self.replica).await
    }

    /// Transfers leadership to `to`, or to another voter if `to` does not take over in time.
    ///
    /// # Errors
    /// See [`TransferError`].
    pub async fn transfer_leader(&self, to: NodeId) -> Result<(), TransferError> {
        transferred(self.replica.transfer(to, &*self.campaigner).await)
    }

    /// Makes one membership change towards `target`, which the caller must have read after this
    /// node was elected in `term`. Leader only. If cancelled, the next call finishes the change.
    ///
    /// # Errors
    /// See [`MemberError`].
    pub async fn step_towards(
        &self,
        term: Term,
        target: &Target,
    ) -> Result<MemberStep, MemberError> {
        self.replica.step_towards(term, target, &*self.campaigner).await
    }

    /// Returns the replica's Raft state, for diagnostics.
    #[must_use]
    pub fn raft_status(&self) -> RaftStatus {
        self.replica.status()
    }
}
