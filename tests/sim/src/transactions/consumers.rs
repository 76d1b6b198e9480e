//! The read-committed consumers that use the Rust client.

use tidelog_client::{
    Client, DeadLetters, HandlerError, Position, ReadRecord, Record, StartPolicy, Until,
};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use super::{ACCOUNTS, COPIES, TIMEOUT};
use crate::dice::Dice;
use crate::grouping::{SESSION, WAIT_MAX};
use crate::history::Place;
use crate::workload::{Failure, LOOK, Stage, now};

impl Stage {
    /// Reads all of [`ACCOUNTS`] again and again, until the load ends.
    pub(super) async fn audit(&self) -> Result<(), Failure> {
        let client = self.client("account-reader").await;
        let mut dice = Dice::new(self.plan.seed, "account-reader");
        while now() < self.plan.end {
            if let Ok(Err(err)) = timeout(WAIT_MAX, self.read_accounts(&client, false)).await {
                match err.downcast() {
                    Ok(err) => self.refused("account-reader", &err),
                    Err(err) => self.trace.line(format_args!("account-reader {err}")),
                }
            }
            sleep(dice.ms(500..4_000)).await;
        }
        Ok(())
    }

    /// Reads and records all of [`ACCOUNTS`], and returns the ids.
    pub(super) async fn read_accounts(
        &self,
        client: &Client,
        last: bool,
    ) -> Result<Vec<u64>, Failure> {
        let observe = |place, id| self.history.lock().transactions.observe(place, id, last);
        read_ids(client, ACCOUNTS, observe).await
    }

    /// Runs an exactly-once runner until `stopped`. It restarts now and then during the load.
    pub(super) async fn copy_accounts(&self, number: u32, mut stopped: watch::Receiver<bool>) {
        let id = format!("copier-{number}");
        let (client, mut dice) = (self.client(&id).await, Dice::new(self.plan.seed, &id));
        while !*stopped.borrow() {
            sleep(LOOK).await;
            let runner = client.run_exactly_once("copiers", [ACCOUNTS], &id, copy);
            let runner = runner.start(StartPolicy::Earliest).dead_letters(DeadLetters::nowhere());
            let runner = runner.consumer(|it| it.session_timeout(SESSION));
            let runner = runner.producer(|it| it.transaction_timeout(TIMEOUT));
            let Ok(Ok(runner)) = timeout(WAIT_MAX, runner.build()).await else { continue };
            let lasts = dice.ms(2_000..25_000);
            // After a timeout, this drops the runner without waiting for it.
            tokio::select! {
                biased;
                _ = stopped.changed() => {}
                ended = timeout(lasts, runner.wait()) => {
                    self.trace.line(format_args!("{id} ends: {ended:?}"));
                }
            }
        }
    }
}

async fn copy(record: ReadRecord) -> Result<Vec<Record>, HandlerError> {
    Ok(vec![Record::to(COPIES).value(record.value.unwrap_or_default())])
}

/// Reads a topic up to its last stable offsets. Passes each record's id to `observe`, and returns
/// all of them.
pub(super) async fn read_ids(
    client: &Client,
    topic: &str,
    observe: impl Fn(Place, u64),
) -> Result<Vec<u64>, Failure> {
    let mut reader =
        client.reader().topic(topic, Position::Earliest).until(Until::End).build().await?;
    let mut ids = Vec::new();
    while let Some(record) = reader.recv().await? {
        let id = str::from_utf8(record.value.as_deref().unwrap_or_default())?.parse()?;
        observe((record.partition, record.offset), id);
        ids.push(id);
    }
    Ok(ids)
}
