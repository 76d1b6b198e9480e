//! Quotas delay records, and lose none.

use std::time::{Duration, Instant};

use tidelog_client::security::QuotaChange;
use tidelog_client::user::QuotaKey;
use tidelog_client::{Client, Compression};

use super::{Secure, TOPIC, USER, read, reader, record, soon, write};

/// The records take four seconds at this many bytes per second.
const RATE: u64 = 100_000;
const RECORDS: usize = 40;

/// A lower bound for the delay, which allows for the initial burst and for the last batch.
const DELAY_MIN: Duration = Duration::from_secs(1);

fn value(number: usize) -> String {
    format!("{number:>10000}")
}

async fn produce(client: &Client) -> Duration {
    let builder = client.producer().compression(Compression::None).batch_bytes(25_000);
    let producer = builder.build().await.unwrap();
    let started = Instant::now();
    for result in soon(producer.send_all((0..RECORDS).map(value).map(record))).await {
        result.unwrap();
    }
    started.elapsed()
}

/// Reads the records, and checks that the next one is `last`.
async fn fetch(secure: &Secure, client: &Client) -> Duration {
    let started = Instant::now();
    let mut reader = reader(client).await;
    for number in 0..RECORDS {
        assert_eq!(soon(reader.recv()).await.unwrap().unwrap().value.unwrap(), value(number));
    }
    secure.admin.producer().build().await.unwrap().send(record("last")).await.unwrap();
    assert_eq!(soon(reader.recv()).await.unwrap().unwrap().value.unwrap(), "last");
    started.elapsed()
}

async fn limited(key: QuotaKey) -> (Secure, Client) {
    let secure = Secure::start(1).await;
    let client = secure.user([write(TOPIC), read(TOPIC)]).await;
    secure.security.set_quotas([QuotaChange::set(Some(USER), key, RATE)]).await.unwrap();
    (secure, client)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_produce_quota_delays_records_and_loses_none() {
    let (secure, client) = limited(QuotaKey::ProduceRate).await;
    assert!(produce(&client).await >= DELAY_MIN);
    fetch(&secure, &client).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_fetch_quota_delays_records_and_loses_none() {
    let (secure, client) = limited(QuotaKey::FetchRate).await;
    produce(&client).await;
    assert!(fetch(&secure, &client).await >= DELAY_MIN);
}
