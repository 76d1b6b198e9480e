//! The tasks that finish decided transactions: each sends the markers, and then records that it has.

use std::time::Duration;

use tidelog_state::transaction::{Command, Phase, Transaction};
use tidelog_types::{TransactionalId, canary};
use tokio::sync::watch;
use tokio::time::sleep;

use super::LocalTransaction;
use super::markers::send_markers;
use crate::limits::Backoff;
use crate::tasks::{Handle, Tasks};

/// The first and the longest delay before markers are sent again.
const RETRY_DELAY_MIN: Duration = Duration::from_millis(10);
const RETRY_DELAY_MAX: Duration = Duration::from_millis(250);

/// The running tasks, at most one per transactional id. A task outlives the request that started it.
#[derive(Debug, Default)]
pub(crate) struct Completions(Tasks<TransactionalId, Completion>);

/// A handle to a task, whose channel closes when it ends.
#[derive(Clone, Debug)]
pub(super) struct Completion(watch::Receiver<()>);

impl Completion {
    /// Waits until the task has ended, with or without success.
    pub(super) async fn finished(mut self) {
        // Nothing is ever sent, so this returns only with the error of a closed channel.
        let _ = self.0.changed().await;
    }
}

impl Handle for Completion {
    fn is_closed(&self) -> bool {
        self.0.has_changed().is_err()
    }
}

impl Completions {
    /// Starts the task for a transactional id, unless it is running.
    pub(super) fn start(&self, transaction: &LocalTransaction) -> Completion {
        self.0.get_or_spawn(&transaction.id, || {
            let (running, completion) = watch::channel(());
            let transaction = transaction.clone();
            let run = async move {
                complete(&transaction).await;
                drop(running);
            };
            (Completion(completion), Box::pin(run))
        })
    }
}

/// Finishes the decided transaction, or gives up when this broker no longer leads the coordinator.
async fn complete(transaction: &LocalTransaction) {
    let decided = transaction.read(|it: Option<&Transaction>| match it?.phase() {
        Phase::Prepare(marker) => Some((marker, it?.number(), it?.participants().clone())),
        _ => None,
    });
    let Some((marker, number, participants)) = decided else { return };
    let mut unmarked: Vec<_> = participants.into_iter().collect();
    if canary!(MarkerSkipped) && unmarked.len() > 1 {
        unmarked.pop();
    }
    let command = Command::Complete { id: transaction.id.clone(), number };
    let mut backoff = Backoff::between(RETRY_DELAY_MIN, RETRY_DELAY_MAX);
    while transaction.is_leader() {
        unmarked = send_markers(&transaction.led.cluster, marker, unmarked).await;
        if unmarked.is_empty() && transaction.propose(&command).await.is_ok() {
            let counters = &transaction.core.counters;
            return match marker.result.is_commit() {
                true => counters.transactions_committed.add(1),
                false => counters.transactions_aborted.add(1),
            };
        }
        sleep(backoff.next_delay()).await;
    }
}
