//! A partition's part in queues: replicates the leader's changes to their tables.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use tidelog_state::queue::{Command, TableChange, Tables};
use tidelog_types::Offset;
use tokio::sync::OwnedMutexGuard;

use super::Partition;
use super::sequencing::requests::ProposeError;
use super::settings::LatestConfigs;

impl Partition {
    /// Whether any queue stores its progress in this partition.
    #[must_use]
    pub fn has_queues(&self) -> bool {
        self.has_queues.load(Ordering::Relaxed)
    }

    /// The applied tables. Drop them soon: the next change copies them while they are shared.
    ///
    /// # Errors
    /// [`ProposeError::NotLeader`] if the replica has stopped.
    pub async fn queue_tables(&self) -> Result<Arc<Tables>, ProposeError> {
        let tables = self.replica.raft.with_state_machine(|applier| {
            let state = applier.machine.partition().expect("a partition has a partition machine");
            Box::pin(std::future::ready(Arc::clone(state.queues())))
        });
        tables.await.map_err(|_| ProposeError::NotLeader { hint: None })
    }

    /// Replicates changes that were computed from the tables at `revision`. Leader only. A nearly
    /// full disk does not reject them, so that queues can still be drained.
    ///
    /// # Errors
    /// See [`ProposeError`]. It is `Retry` if the tables are at another revision.
    pub async fn change_queues(
        &self,
        revision: u64,
        changes: Vec<TableChange>,
    ) -> Result<(), ProposeError> {
        self.replicate(Command::Change { revision, changes }.encode()).await
    }

    /// Waits until retention's last command has a result, and lets it propose no other until the guard
    /// is dropped. A queue needs this to make a finished record unfinished again: retention spares the
    /// record only once that change is in the log.
    pub async fn pause_retention(&self) -> OwnedMutexGuard<()> {
        Arc::clone(&self.retention_turn).lock_owned().await
    }

    /// Advances the log start offset to `to` for retention, but keeps the records that a queue
    /// retains.
    pub(super) async fn trim_finished(
        &self,
        to: Offset,
        latest: &LatestConfigs,
    ) -> Result<(), ProposeError> {
        let has_queues = self.has_queues();
        let tables = if has_queues { self.queue_tables().await? } else { Arc::default() };
        let log_start = self.progress.borrow().log_start;
        let keeps_all = latest.awaits_queue(self, &tables)
            || tables.retained_from().is_some_and(|retained| retained <= log_start);
        drop(tables);
        if to > log_start && keeps_all {
            return Ok(());
        } else if !has_queues {
            return self.trim(to).await;
        }
        let Ok(turn) = Arc::clone(&self.retention_turn).try_lock_owned() else { return Ok(()) };
        // The command can still commit after the caller has timed out, so a task keeps the turn.
        let partition = self.clone();
        let retained = tokio::spawn(async move {
            let _turn = turn;
            // The state machine applies the limit, because a queue may move back before it does.
            partition.replicate(Command::Retain { to }.encode()).await
        });
        match retained.await {
            Ok(result) => result,
            // The runtime is shutting down.
            Err(err) if err.is_cancelled() => Err(ProposeError::NotLeader { hint: None }),
            Err(err) => std::panic::resume_unwind(err.into_panic()),
        }
    }
}
