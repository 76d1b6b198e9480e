//! A transactional producer that uses the Rust client.

use std::time::Duration;

use tidelog_client::{
    Client, PartitionId, Record, Recovery, Transaction, TransactionError, TransactionalProducer,
};
use tokio::time::sleep;

use super::{ACCOUNTS, Planned, TIMEOUT};
use crate::dice::Dice;
use crate::workload::{LOOK, Stage, now};

/// What a producer does after it has sent the records of a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Ending {
    Commit,
    /// Commits at about the time when the coordinator aborts.
    CommitLate,
    /// Commits after another producer has taken over the transactional id.
    CommitFenced,
    Abort,
    /// Drops the transaction.
    Drop,
    /// Stops without a word, like a process that is killed.
    Vanish,
}

struct Producer<'a> {
    stage: &'a Stage,
    client: Client,
    /// The client's name and its transactional id.
    id: String,
    dice: Dice,
}

impl Stage {
    /// Runs transactions until the load ends. The last one may stay open.
    pub(super) async fn transact(&self, number: u32) {
        let id = format!("teller-{number}");
        let (client, dice) = (self.client(&id).await, Dice::new(self.plan.seed, &id));
        let mut teller = Producer { stage: self, client, id, dice };
        while now() < self.plan.end {
            let Some(mut producer) = teller.init().await else { continue };
            while now() < self.plan.end && teller.run(&mut producer).await {
                sleep(teller.dice.ms(0..1_000)).await;
            }
        }
    }
}

impl Producer<'_> {
    async fn init(&self) -> Option<TransactionalProducer> {
        sleep(LOOK).await;
        let producer = self.client.producer().transaction_timeout(TIMEOUT);
        let producer = producer.delivery_timeout(TIMEOUT * 2).request_timeout(TIMEOUT / 2);
        let built = producer.build_transactional(&self.id).await;
        built.inspect_err(|err| self.stage.trace.line(format_args!("{} {err}", self.id))).ok()
    }

    /// Runs one transaction, and returns whether the producer can be used again.
    async fn run(&mut self, producer: &mut TransactionalProducer) -> bool {
        let (begun, ending) = (now(), draw_ending(&mut self.dice));
        let mut transaction = match producer.begin().await {
            Ok(transaction) => transaction,
            Err(err) => return err.recovery() != Recovery::Stop,
        };
        let aborts = matches!(ending, Ending::Abort | Ending::Drop | Ending::Vanish);
        let planned = self.stage.history.lock().transactions.plan(aborts, &mut self.dice);
        self.stage.trace.line(format_args!("{} runs {planned:?} to {ending:?}", self.id));
        self.send(&mut transaction, &planned).await;
        if aborts {
            self.stage.history.lock().transactions.decide(&planned, false);
        }
        match ending {
            Ending::Abort => return transaction.abort().await.is_ok(),
            Ending::Drop => return true,
            Ending::Vanish => {
                std::mem::forget(transaction);
                sleep(self.dice.ms(0..6_000)).await;
                return false;
            }
            Ending::CommitLate => sleep(TIMEOUT + self.dice.ms(0..400) - LOOK * 2).await,
            Ending::Commit | Ending::CommitFenced => {}
        }
        let is_fenced = ending == Ending::CommitFenced && self.init().await.is_some();
        let mut result = transaction.commit().await;
        if matches!(result, Err(TransactionError::InDoubt(_))) {
            result = producer.resolve().await;
        }
        if is_fenced && result.is_ok() {
            self.stage.history.violated("fenced_producers_cannot_commit", format!("{planned:?}"));
        }
        self.record(&planned, &result, (ending == Ending::Commit).then_some(begun));
        ending != Ending::CommitFenced && !result.is_err_and(|it| it.recovery() == Recovery::Stop)
    }

    /// Sends the records, and sometimes leaves them in flight.
    async fn send(&mut self, transaction: &mut Transaction<'_>, planned: &Planned) {
        for it in &planned.records {
            let record = Record::to(ACCOUNTS).partition(PartitionId(it.partition));
            // If this fails, so does the commit.
            drop(transaction.send(record.key(it.key.to_string()).value(it.id.to_string())).await);
            sleep(self.dice.ms(0..30)).await;
        }
    }

    /// Records the result of a commit. `begun` is set if only a fault can make it fail.
    fn record(
        &self,
        planned: &Planned,
        result: &Result<(), TransactionError>,
        begun: Option<Duration>,
    ) {
        if !result.as_ref().is_err_and(TransactionError::maybe_committed) {
            self.stage.history.lock().transactions.decide(planned, result.is_ok());
        }
        if let (Err(err), Some(begun)) = (result, begun) {
            self.stage.transaction_failed(&self.id, begun, &format!("{err:?}"));
        }
    }
}

fn draw_ending(dice: &mut Dice) -> Ending {
    match dice.within(0..100) {
        0..3 => Ending::CommitLate,
        3..8 => Ending::CommitFenced,
        8..20 => Ending::Abort,
        20..26 => Ending::Drop,
        26..30 => Ending::Vanish,
        _ => Ending::Commit,
    }
}
