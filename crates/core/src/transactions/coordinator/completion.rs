//! The tasks that finish decided transactions: each sends the markers, and then records that it has.
//!
//! No request needs to wait for that record: if it is lost, the next leader sends the markers again.
//! So the task delays it briefly, and the id's next command can carry it in its own quorum write.

use std::time::Duration;

use tidelog_state::transaction::{Command, Participant, Phase, Transaction};
use tidelog_types::transaction::{Marker, TransactionNumber, TransactionResult};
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

/// How long a task waits for the id's next command, before it records the completion itself.
const LINGER: Duration = Duration::from_millis(200);

/// The running tasks, at most one per transaction. A task outlives the request that started it.
#[derive(Debug, Default)]
pub(crate) struct Completions(Tasks<(TransactionalId, u32), Completion>);

/// A handle to a task. Its channel tells whether all participants have their markers, and closes
/// when the task ends.
#[derive(Clone, Debug)]
pub(super) struct Completion(watch::Receiver<bool>);

impl Completion {
    /// Waits until all markers are written. Returns `false` if the task has ended before that.
    pub(super) async fn marked(mut self) -> bool {
        self.0.wait_for(|is_marked| *is_marked).await.is_ok()
    }
}

impl Handle for Completion {
    fn is_closed(&self) -> bool {
        self.0.has_changed().is_err()
    }
}

impl Completions {
    /// Starts the task for the decided transaction `number`, unless it is running.
    pub(super) fn start(
        &self,
        transaction: &LocalTransaction,
        number: TransactionNumber,
    ) -> Completion {
        self.0.get_or_spawn(&(transaction.id.clone(), number.get()), || {
            let (is_marked, completion) = watch::channel(false);
            let transaction = transaction.clone();
            let run = async move { complete(&transaction, number, &is_marked).await };
            (Completion(completion), Box::pin(run))
        })
    }

    /// The result of `transaction`, if this broker has written all its markers but the log does not
    /// record that yet. For clients, such a transaction is complete.
    pub(crate) fn unrecorded(
        &self,
        id: &TransactionalId,
        transaction: &Transaction,
    ) -> Option<TransactionResult> {
        let Phase::Prepare(marker) = transaction.phase() else { return None };
        let completion = self.0.get(&(id.clone(), transaction.number().get()))?;
        completion.0.borrow().then_some(marker.result)
    }
}

/// Finishes the decided transaction, or gives up when this broker no longer leads the coordinator.
async fn complete(
    transaction: &LocalTransaction,
    number: TransactionNumber,
    is_marked: &watch::Sender<bool>,
) {
    let decided = transaction.read(|latest: Option<&Transaction>| {
        let latest = latest.filter(|latest| latest.number() == number)?;
        let Phase::Prepare(marker) = latest.phase() else { return None };
        Some((marker, Vec::from_iter(latest.participants().iter().cloned())))
    });
    let Some((marker, participants)) = decided else { return };
    if !mark_all(transaction, marker, participants).await {
        return;
    }
    let counters = &transaction.core.counters;
    match marker.result.is_commit() {
        true => counters.transactions_committed.add(1),
        false => counters.transactions_aborted.add(1),
    }
    let command = Command::Complete { id: transaction.id.clone(), number };
    is_marked.send_replace(true);
    loop {
        sleep(LINGER).await;
        if !transaction.is_leader()
            || transaction.decided() != Some(number)
            || transaction.commit(&command).await.is_ok()
        {
            return;
        }
    }
}

/// Sends `marker` until all participants have it. Returns `false` if the leadership ends first.
async fn mark_all(
    transaction: &LocalTransaction,
    marker: Marker,
    mut unmarked: Vec<Participant>,
) -> bool {
    if canary!(MarkerSkipped) && unmarked.len() > 1 {
        unmarked.pop();
    }
    let mut backoff = Backoff::between(RETRY_DELAY_MIN, RETRY_DELAY_MAX);
    while transaction.is_leader() {
        unmarked = send_markers(&transaction.led.cluster, marker, unmarked).await;
        if unmarked.is_empty() {
            return true;
        }
        sleep(backoff.next_delay()).await;
    }
    false
}
