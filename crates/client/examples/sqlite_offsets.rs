//! Sums the topic `payments` by account in SQLite. Each sum is stored in the same transaction as its
//! partition's offset, so every payment counts once, even after a crash.

use std::pin::pin;
use std::time::Duration;

use anyhow::Context;
use rusqlite::{Connection, OptionalExtension};
use serde::Deserialize;
use tidelog_client::typed::Json;
use tidelog_client::{
    AssignmentListener, BoxError, Client, ConsumerHandle, Offset, Position, ReadRecord,
    StartPolicy, TopicPartition, shutdown_signal,
};
use tokio::task::block_in_place;

#[derive(Deserialize)]
struct Payment {
    account: String,
    cents: i64,
}

/// Opens the database, and creates its tables.
fn open(path: &str) -> rusqlite::Result<Connection> {
    let database = Connection::open(path)?;
    database.busy_timeout(Duration::from_secs(10))?;
    database.execute_batch(
        "CREATE TABLE IF NOT EXISTS balances (account TEXT PRIMARY KEY, cents INTEGER);
         CREATE TABLE IF NOT EXISTS offsets (partition INTEGER PRIMARY KEY, next INTEGER);",
    )?;
    Ok(database)
}

/// Starts each partition at the offset in the database at this path.
struct Resume(String);

impl Resume {
    fn stored(&self, partition: &TopicPartition) -> rusqlite::Result<Position> {
        let query = "SELECT next FROM offsets WHERE partition = ?1";
        let next = open(&self.0)?.query_row(query, [partition.partition.0], |row| row.get(0));
        let at = |next: i64| Position::Offset(Offset(next.unsigned_abs()));
        Ok(next.optional()?.map_or(Position::Earliest, at))
    }
}

impl AssignmentListener for Resume {
    async fn assigned(
        &self,
        consumer: &ConsumerHandle,
        partitions: &[TopicPartition],
    ) -> Result<(), BoxError> {
        for partition in partitions {
            consumer.seek(partition, block_in_place(|| self.stored(partition))?).await?;
        }
        Ok(())
    }
}

fn store(database: &mut Connection, record: &ReadRecord, payment: &Payment) -> anyhow::Result<()> {
    let transaction = database.transaction()?;
    // The condition stops an instance that has stalled and lost the partition in the meantime.
    let is_new = transaction.execute(
        "INSERT INTO offsets VALUES (?1, ?2) ON CONFLICT DO UPDATE SET next = ?2 WHERE next < ?2",
        (record.partition.0, i64::try_from(record.offset.0 + 1)?),
    )? == 1;
    if is_new {
        transaction.execute(
            "INSERT INTO balances VALUES (?1, ?2) ON CONFLICT DO UPDATE SET cents = cents + ?2",
            (&payment.account, payment.cents),
        )?;
    }
    Ok(transaction.commit()?)
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    tracing_subscriber::fmt().with_writer(std::io::stderr).init();
    let path = std::env::args().nth(1).context("usage: sqlite_offsets DATABASE")?;
    let mut database = open(&path)?;
    let client = Client::from_env().connect().await?;
    let mut stop = pin!(shutdown_signal()?);
    let consumer = client.consumer("balances").topics(["payments"]).on_rebalance(Resume(path));
    let mut payments = consumer.start(StartPolicy::Earliest).build().await?.typed(Json);
    loop {
        let received = tokio::select! {
            biased;
            () = &mut stop => break,
            received = payments.recv() => received,
        };
        let payment = match received {
            Ok(Some(payment)) => payment,
            Ok(None) => break,
            Err(error) if error.is_retriable() => continue,
            Err(error) => return Err(error.into()),
        };
        block_in_place(|| store(&mut database, &payment.record, &payment.value))?;
        // The group's offsets only serve to report the lag.
        payment.mark();
    }
    Ok(payments.close().await?)
}
