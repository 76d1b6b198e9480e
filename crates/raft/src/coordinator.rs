//! The broker's handle to a local replica of a coordinator, which holds consumer groups and
//! transactional ids.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, RwLock};

use tidelog_state::group::{Command, Group, Machine, Outcome as Done};
use tidelog_state::transaction;
use tidelog_types::opaque::Opaque;
use tidelog_types::sync::RwLockExt;
use tidelog_types::{GroupName, LogPosition, RaftGroupId};
use tokio::sync::watch;

use crate::config::Outcome;
use crate::environment::clock::Clock;
use crate::replica::Replica;
use crate::replica::commands::{self, CommandError};
use crate::replica::handle::replica_methods;
use crate::store::group_changes::{GroupChange, GroupChanges};

/// A handle to a coordinator's replica. Clones refer to the same replica.
#[derive(Clone, Debug)]
pub struct Coordinator {
    pub(crate) replica: Opaque<Replica>,
    pub(crate) machine: Arc<RwLock<Machine>>,
    pub(crate) changes: watch::Receiver<u64>,
    pub(crate) group_changes: Arc<GroupChanges>,
    pub(crate) clock: Arc<dyn Clock>,
}

impl Coordinator {
    replica_methods!();

    /// Whether this replica can take a command now: it is a ready leader, and a quorum is up.
    #[must_use]
    pub fn is_writable(&self) -> bool {
        self.replica.can_commit(|_| BTreeSet::new())
    }

    /// The id of the coordinator's Raft group.
    #[must_use]
    pub fn id(&self) -> RaftGroupId {
        self.replica.group
    }

    /// Returns a consumer group from the locally applied state.
    #[must_use]
    pub fn group(&self, name: &str) -> Option<Arc<Group>> {
        self.read(|machine| machine.group(name).cloned())
    }

    /// Returns all consumer groups in the locally applied state, sorted by name.
    #[must_use]
    pub fn groups(&self) -> Vec<(GroupName, Arc<Group>)> {
        let pair = |(name, group): (&GroupName, &Arc<Group>)| (name.clone(), Arc::clone(group));
        self.read(|machine| machine.groups().map(pair).collect())
    }

    /// Watches a counter of the changes that consumer group members must be told about. Offset
    /// commits don't count.
    #[must_use]
    pub fn changes(&self) -> watch::Receiver<u64> {
        self.changes.clone()
    }

    /// Like [`Coordinator::changes`], for the members of one group.
    #[must_use]
    pub fn changes_of(&self, group: &GroupName) -> watch::Receiver<()> {
        self.group_changes.signals.subscribe(group.clone())
    }

    /// The groups that have changed or were deleted since the last call, or `None` if any may have.
    /// Only one task may call this.
    #[must_use]
    pub fn take_changed_groups(&self) -> Option<BTreeMap<GroupName, GroupChange>> {
        self.group_changes.take()
    }

    /// The number of consumer groups in the locally applied state.
    #[must_use]
    pub fn group_count(&self) -> usize {
        self.read(|machine| machine.groups().len())
    }

    /// Proposes a command and waits until this node has applied it. Leader only. Dropping the
    /// future does not cancel the command.
    ///
    /// # Errors
    /// See [`CommandError`].
    pub async fn propose(&self, command: &Command) -> Result<Done, CommandError> {
        let body = command.encode().into();
        match commands::propose(&self.replica, &*self.clock, body).await? {
            Outcome::Group(result) => Ok(result?),
            other => unreachable!("unexpected outcome from a coordinator: {other}"),
        }
    }

    /// Calls `read` with the locally applied transactional ids. Applying waits meanwhile.
    pub fn transactions<T>(&self, read: impl FnOnce(&transaction::Table) -> T) -> T {
        self.read(|machine| read(machine.transactions()))
    }

    /// Like [`Coordinator::propose`], for a transaction command.
    ///
    /// # Errors
    /// See [`CommandError`].
    pub async fn propose_transaction(
        &self,
        command: &transaction::Command,
    ) -> Result<transaction::Outcome, CommandError> {
        let body = command.encode().into();
        match commands::propose(&self.replica, &*self.clock, body).await? {
            Outcome::Transaction(result) => Ok(result?),
            other => unreachable!("unexpected outcome of a transaction command: {other}"),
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

    /// The size of the local log in bytes.
    #[must_use]
    pub fn log_bytes(&self) -> u64 {
        self.replica.log.bytes()
    }

    fn read<T>(&self, read: impl FnOnce(&Machine) -> T) -> T {
        // Poisoning is harmless: a panic during apply stops the replica, and a stopped replica
        // serves no clients.
        read(&self.machine.read_locked())
    }

    /// The last applied entry and a snapshot of the state, unless that entry is still `known`.
    #[must_use]
    pub fn snapshot_after(&self, known: Option<LogPosition>) -> Option<(LogPosition, Vec<u8>)> {
        let machine = self.read(|machine| (machine.applied() != known).then(|| machine.clone()))?;
        Some((machine.applied()?, machine.encode()))
    }
}
