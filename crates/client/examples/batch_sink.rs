//! Appends the values of the topic `clicks` to a file, one batch at a time. Run any number of
//! instances: starting and stopping them repeats no record.

use std::fs::File;
use std::io::Write;
use std::pin::pin;
use std::time::Duration;

use anyhow::Context;
use tidelog_client::{Client, ConsumerRecord, StartPolicy, shutdown_signal};

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    tracing_subscriber::fmt().with_writer(std::io::stderr).init();
    let path = std::env::args().nth(1).context("usage: batch_sink FILE")?;
    let mut file = File::options().create(true).append(true).open(path)?;
    let client = Client::from_env().connect().await?;
    let mut stop = pin!(shutdown_signal()?);
    let consumer = client.consumer("click-archive").topics(["clicks"]);
    let mut consumer = consumer.start(StartPolicy::Earliest).build().await?;
    loop {
        let received = tokio::select! {
            biased;
            () = &mut stop => break,
            received = consumer.recv_batch(500, Duration::from_millis(200)) => received,
        };
        let batch = match received {
            Ok(Some(batch)) => batch,
            Ok(None) => break,
            Err(error) if error.is_retriable() => continue,
            Err(error) => return Err(error.into()),
        };
        // A rebalance waits until these records are marked.
        tokio::task::block_in_place(|| store(&mut file, &batch))?;
        batch.iter().for_each(ConsumerRecord::mark);
    }
    Ok(consumer.close().await?)
}

fn store(file: &mut File, batch: &[ConsumerRecord]) -> std::io::Result<()> {
    let values = batch.iter().filter_map(|record| record.value.as_deref());
    let lines: Vec<u8> = values.flat_map(|value| [value, b"\n"]).flatten().copied().collect();
    file.write_all(&lines)?;
    file.sync_data()
}
