//! An answer by key is right, or the write is refused.

use std::fmt::Debug;
use std::sync::atomic::{AtomicI64, Ordering};

use tidelog_client::keys::{Append, Change, Keys};
use tidelog_client::queue::NewQueue;
use tidelog_client::{Client, Compression, Error, PartitionId, ProduceError, Record, Timestamp};
use tidelog_types::partitioner::KeyHash::{self, Crc32, Murmur2};

use super::{INDEXED, UNENFORCED, pair, put, start, value};
use crate::transactions::eventually;

const PARTITIONS: u32 = 4;

/// Keys whose partition depends on the hash.
fn keys() -> Vec<String> {
    let differs = |key: &String| place(Murmur2, key) != place(Crc32, key);
    (0..).map(|number| format!("k{number}")).filter(differs).take(8).collect()
}

fn place(hash: KeyHash, key: &str) -> PartitionId {
    PartitionId(hash.partition(key.as_bytes(), PARTITIONS))
}

async fn write(
    client: &Client,
    partition: PartitionId,
    key: &str,
    value: Option<&str>,
) -> Result<(), ProduceError> {
    static CLOCK: AtomicI64 = AtomicI64::new(1);
    let record = Record::to("t").key(key.to_owned()).partition(partition);
    let record = record.timestamp(Timestamp(CLOCK.fetch_add(1, Ordering::Relaxed)));
    let record = value.map(str::to_owned).into_iter().fold(record, Record::value);
    let producer = client.producer().compression(Compression::Lz4).build().await.unwrap();
    producer.send(record).await.map(drop)
}

async fn write_all(client: &Client, hash: KeyHash, value: &str) {
    for key in keys() {
        write(client, place(hash, &key), &key, Some(value)).await.unwrap();
    }
}

async fn set(client: &Client, name: &str, value: &str) -> Result<(), Error> {
    let change = [(name.to_owned(), Some(value.to_owned()))];
    client.admin().alter_configs(&"t".parse().unwrap(), change).await
}

async fn hash_of(client: &Client) -> Option<KeyHash> {
    let mut described =
        client.admin().describe_current_topics(["t".parse().unwrap()]).await.unwrap();
    KeyHash::from_name(described.remove(0).1.unwrap().config("key.hash")?)
}

async fn scan(keys: &Keys) -> Result<Vec<String>, Error> {
    let (mut scan, mut pairs) = (keys.scan("").page_records(3), Vec::new());
    while let Some(record) = scan.next().await? {
        pairs.push(pair(&record));
    }
    Ok(pairs)
}

async fn watch(keys: &Keys) -> Result<Vec<String>, Error> {
    let (mut watch, mut pairs) = (keys.watch(""), Vec::new());
    while let Change::Record(record) = watch.next().await? {
        pairs.push(pair(&record));
    }
    pairs.sort();
    Ok(pairs)
}

#[track_caller]
fn assert_fails<T: Debug, E: ToString>(result: Result<T, E>, words: &str) {
    let error = result.map_err(|error| error.to_string()).unwrap_err();
    assert!(error.contains(words), "{error}");
}

/// Every kind of read fails, and names the remedy.
async fn assert_unreadable(table: &Keys, key: &str) {
    assert_fails(table.get(key.to_owned()).await, "topic copy t");
    assert_fails(table.history(key.to_owned()).next().await, "topic copy t");
    assert_fails(scan(table).await, "topic copy t");
    assert_fails(watch(table).await, "topic copy t");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_indexed_topic_refuses_whatever_would_make_a_read_stale() {
    let (_cluster, client, table) = start(1, PARTITIONS, &[INDEXED]).await;
    write_all(&client, Murmur2, "old").await;
    let key = &keys()[0];
    let elsewhere = place(Crc32, key);
    for value in [Some("new"), None] {
        assert_fails(write(&client, elsewhere, key, value).await, "partitioner=murmur2_random");
    }
    assert_fails(table.in_partition(elsewhere).append(put(key, "new")).await, "key.hash");
    let beside_empty = PartitionId((place(Murmur2, "").0 + 1) % PARTITIONS);
    assert_fails(write(&client, beside_empty, "", Some("new")).await, "key.hash");
    let topic = "t".parse().unwrap();
    assert_fails(client.admin().create_partitions(&topic, 6).await, "topic copy t");
    assert_fails(set(&client, "key.hash", "any").await, "reads by key rely on it");
    assert_fails(set(&client, "key.hash", "crc32").await, "misplaced by crc32");
    assert_eq!(value(&table, key).await.unwrap(), "old");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_index_adopts_the_hash_of_the_stored_keys_and_the_producer_follows_it() {
    let (_cluster, client, table) = start(3, PARTITIONS, &[]).await;
    write_all(&client, Crc32, "old").await;
    let key = &keys()[0];
    let mut teller = client.producer().build_transactional("teller").await.unwrap();
    let mut aborted = teller.begin().await.unwrap();
    aborted.send(Record::to("t").key(key.clone()).value("x")).await.unwrap().await.unwrap();
    assert_fails(set(&client, "key.index", "true").await, "topic copy t");
    aborted.abort().await.unwrap();

    eventually("the index is on", async || set(&client, "key.index", "true").await.is_ok()).await;
    assert_eq!(hash_of(&client).await, Some(Crc32));
    assert_eq!(value(&table, key).await.unwrap(), "old");
    eventually("a producer follows crc32", async || {
        let producer = client.producer().build().await.unwrap();
        client.admin().describe_topic(&"t".parse().unwrap()).await.unwrap();
        let record = Record::to("t").key(key.clone()).value("new");
        producer.send(record).await.is_ok_and(|written| written.partition == place(Crc32, key))
    })
    .await;
    assert_eq!(value(&table, key).await.unwrap(), "new");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_topic_with_mixed_keys_gets_an_index_only_after_those_are_deleted() {
    let (_cluster, client, table) = start(1, PARTITIONS, &[]).await;
    write_all(&client, Murmur2, "v").await;
    let stray = PartitionId((place(Murmur2, "stray").0 + 1) % PARTITIONS);
    write(&client, stray, "stray", Some("v")).await.unwrap();
    assert_fails(set(&client, "key.index", "true").await, "topic copy t");
    assert_fails(client.queue("t").create(NewQueue::new().ordered(true)).await, "topic copy t");
    assert_eq!(hash_of(&client).await, None);

    write(&client, stray, "stray", None).await.unwrap();
    set(&client, "key.index", "true").await.unwrap();
    assert_eq!(hash_of(&client).await, Some(Murmur2));
    assert_eq!(scan(&table).await.unwrap().len(), keys().len());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_ordered_queue_adopts_the_hash_of_its_topic_and_keeps_it() {
    let (_cluster, client, _) = start(3, PARTITIONS, &[]).await;
    write_all(&client, Crc32, "v").await;
    client.queue("t").create(NewQueue::new().ordered(true)).await.unwrap();
    assert_eq!(hash_of(&client).await, Some(Crc32));
    let key = &keys()[0];
    for value in [Some("v"), None] {
        assert_fails(write(&client, place(Murmur2, key), key, value).await, "consistent_random");
    }
    for hash in ["any", "murmur2"] {
        assert_fails(set(&client, "key.hash", hash).await, "needs each key to stay");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn without_a_hash_writes_succeed_and_only_doubtful_reads_fail() {
    let (_cluster, client, table) = start(3, PARTITIONS, &[INDEXED, UNENFORCED]).await;
    write_all(&client, Crc32, "old").await;
    let keys = keys();
    let mut all = Vec::from_iter(keys.iter().map(|key| format!("{key}=old")));
    all.sort();
    assert_eq!(value(&table, &keys[0]).await.unwrap(), "old");
    assert_eq!(
        pair(&table.history(keys[0].clone()).next().await.unwrap().unwrap()),
        format!("{}=old", keys[0])
    );
    assert_eq!(scan(&table).await.unwrap().len(), all.len());
    assert_eq!(watch(&table).await.unwrap(), all);

    // Another partitioner deletes the key, and then writes it.
    for value in [None, Some("new")] {
        write(&client, place(Murmur2, &keys[0]), &keys[0], value).await.unwrap();
        assert_unreadable(&table, &keys[0]).await;
    }
    assert_eq!(value(&table, &keys[1]).await.unwrap(), "old");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_running_watch_fails_when_a_key_appears_in_a_second_partition() {
    let (_cluster, client, table) = start(1, PARTITIONS, &[INDEXED, UNENFORCED]).await;
    let key = &keys()[0];
    write(&client, place(Murmur2, key), key, Some("old")).await.unwrap();
    let mut watch = table.watch("");
    while let Change::Record(_) = watch.next().await.unwrap() {}
    write(&client, place(Crc32, key), key, Some("new")).await.unwrap();
    assert_fails(watch.next().await, "could be stale");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_misplaced_key_can_be_deleted_only_where_it_is_stored() {
    let (_cluster, client, table) = start(1, PARTITIONS, &[INDEXED, UNENFORCED]).await;
    let keys = keys();
    for key in &keys[..2] {
        write(&client, place(Crc32, key), key, Some("old")).await.unwrap();
    }
    set(&client, "key.hash", "murmur2").await.unwrap();
    eventually("the leader enforces the hash", async || {
        write(&client, place(Crc32, &keys[0]), &keys[0], Some("old")).await.is_err()
    })
    .await;
    assert_unreadable(&table, &keys[0]).await;
    assert_fails(write(&client, place(Crc32, &keys[2]), &keys[2], None).await, "key.hash");
    let delete = async |key: &String| {
        table.in_partition(place(Crc32, key)).append(Append::new().delete(key.clone())).await
    };
    assert_fails(delete(&keys[2]).await, "key.hash");

    write(&client, place(Crc32, &keys[0]), &keys[0], None).await.unwrap();
    delete(&keys[1]).await.unwrap();
    assert_eq!(scan(&table).await.unwrap(), [""; 0]);
    write(&client, place(Murmur2, &keys[0]), &keys[0], Some("new")).await.unwrap();
    assert_eq!(scan(&table).await.unwrap(), [format!("{}=new", keys[0])]);
}
