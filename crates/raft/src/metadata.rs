//! The broker's handle to its replica of the metadata Raft group.

use std::collections::BTreeSet;
use std::sync::Arc;

use tidelog_metadata::{Command, Machine, Outcome as Changed};
use tidelog_types::opaque::Opaque;
use tokio::sync::watch;

use crate::config::Outcome;
use crate::environment::clock::Clock;
use crate::replica::Replica;
use crate::replica::commands::{self, CommandError};
use crate::replica::handle::replica_methods;
use crate::store::machines::Progress;

/// A handle to the metadata replica. Clones refer to the same replica.
#[derive(Clone, Debug)]
pub struct Metadata {
    pub(crate) replica: Opaque<Replica>,
    pub(crate) machine: watch::Receiver<Arc<Machine>>,
    pub(crate) progress: watch::Receiver<Progress>,
    pub(crate) clock: Arc<dyn Clock>,
}

impl Metadata {
    replica_methods!();

    /// Whether this replica can take a command now: it is a ready leader, and a quorum is up.
    #[must_use]
    pub fn is_writable(&self) -> bool {
        self.replica.can_commit(|_| BTreeSet::new())
    }

    /// Watches the applied metadata.
    #[must_use]
    pub fn view(&self) -> watch::Receiver<Arc<Machine>> {
        self.machine.clone()
    }

    /// Watches the position of the last applied entry. The offset fields of [`Progress`] are always
    /// zero, because the metadata log has no records.
    #[must_use]
    pub fn progress(&self) -> watch::Receiver<Progress> {
        self.progress.clone()
    }

    /// Whether this replica is a leader that can serve clients, or has heard from its leader in the
    /// last few seconds. The check sends no messages, so an idle Raft group stays idle.
    #[must_use]
    pub fn has_leader(&self) -> bool {
        let leads = self.replica.leadership.borrow().ready;
        leads || self.replica.hears_leader() || self.replica.is_covered()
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
}
