use std::collections::BTreeMap;
use std::time::Duration;

use tidelog_client::keys::{Append, Change, Watch};
use tidelog_client::{Compression, PartitionId, Record, TopicPartition};
use tokio::time::timeout;

use super::{INDEXED, VERSIONED, pair, put, start, start_compacted};
use crate::transactions::eventually;

async fn next(watch: &mut Watch) -> String {
    match watch.next().await.unwrap() {
        Change::Record(record) => pair(&record),
        other => format!("{other:?}"),
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_watch_resumes_from_its_token_and_says_when_it_cannot() {
    let (_cluster, client, keys) = start(1, 1, &[INDEXED]).await;
    keys.append(put("a1", "old").put("a1", "new").put("a2", "x").delete("a2").put("b", "x"))
        .await
        .unwrap();
    let mut watch = keys.watch("a");
    assert_eq!([next(&mut watch).await, next(&mut watch).await], ["a1=new", "CaughtUp"]);
    keys.append(put("b", "y").put("a3", "z")).await.unwrap();
    assert_eq!(next(&mut watch).await, "a3=z");
    let token = watch.token().unwrap().clone();

    keys.append(Append::new().delete("a1")).await.unwrap();
    let mut watch = keys.watch("a").resume(token.clone());
    assert_eq!([next(&mut watch).await, next(&mut watch).await], ["a1", "CaughtUp"]);

    let partition = TopicPartition { topic: "t".parse().unwrap(), partition: PartitionId(0) };
    client.admin().trim_partitions([(partition, None)]).await.remove(0).1.unwrap();
    keys.append(put("a4", "v")).await.unwrap();
    let mut watch = keys.watch("a").resume(token);
    assert_eq!(
        [next(&mut watch).await, next(&mut watch).await, next(&mut watch).await],
        ["Reset", "a4=v", "CaughtUp"]
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_watch_misses_no_version_while_brokers_restart() {
    let (mut cluster, _client, keys) = start(3, 3, &[VERSIONED]).await;
    let names = ["a", "b", "c", "d", "e"];
    let mut watch = keys.watch("");
    assert_eq!(next(&mut watch).await, "CaughtUp");
    let mut seen = BTreeMap::new();
    for id in 1..=3 {
        cluster.kill(id);
        for key in names {
            keys.append(put(key, "v")).await.unwrap();
        }
        for _ in names {
            let Change::Record(record) = watch.next().await.unwrap() else {
                panic!("the watch started again")
            };
            assert_eq!(
                seen.insert(record.key.clone(), record.version()).unwrap_or(0) + 1,
                record.version()
            );
        }
        cluster.restart(id).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_watch_of_many_partitions_returns_each_key_once_before_it_has_caught_up() {
    let (_cluster, client, keys) = start(1, 16, &[INDEXED]).await;
    // There are more partitions than concurrent scans, and each partition has several pages.
    let names = Vec::from_iter((0..4_000).map(|number| format!("k{number:04}")));
    let (producer, mut deliveries) = (client.producer().build().await.unwrap(), Vec::new());
    for name in &names {
        let record = Record::to("t").key(name.clone()).value("v");
        deliveries.push(producer.enqueue(record).await.unwrap());
    }
    futures_util::future::try_join_all(deliveries).await.unwrap();

    let (mut watch, mut seen) = (keys.watch(""), Vec::new());
    for _ in &names {
        seen.push(next(&mut watch).await);
    }
    seen.sort();
    assert_eq!(seen, Vec::from_iter(names.iter().map(|name| format!("{name}=v"))));
    assert_eq!(next(&mut watch).await, "CaughtUp");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_token_covers_each_returned_change_and_the_changes_of_other_keys() {
    let (_cluster, _client, keys) = start(1, 1, &[INDEXED]).await;
    let mut watch = keys.watch("a");
    assert_eq!(next(&mut watch).await, "CaughtUp");
    let mut token = watch.token().unwrap().clone();
    keys.append(put("a1", "x").put("a2", "y").put("a3", "z")).await.unwrap();
    for expected in ["a1=x", "a2=y", "a3=z"] {
        watch = keys.watch("a").resume(token);
        assert_eq!(next(&mut watch).await, expected);
        token = watch.token().unwrap().clone();
    }

    assert_eq!(next(&mut watch).await, "CaughtUp");
    let other = keys.append(put("b", "x")).await.unwrap().token;
    eventually("the token covers the other key", async || {
        keys.append(put("b", "x")).await.unwrap();
        timeout(Duration::from_millis(100), watch.next()).await.unwrap_err();
        other.ends().all(|(group, end)| watch.token().unwrap().end(group) >= Some(end))
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stalled_watch_blocks_no_reader_and_starts_again_after_a_tombstone_expires() {
    let (_cluster, client, keys) = start_compacted(&[("delete.retention.ms", "0")]).await;
    keys.append(put("gone", "soon")).await.unwrap();
    let mut watch = keys.watch("");
    assert_eq!([next(&mut watch).await, next(&mut watch).await], ["gone=soon", "CaughtUp"]);

    // These values exceed the stream's window, so the broker stops reading for the watch.
    let producer = client.producer().compression(Compression::Lz4).build().await.unwrap();
    for number in 0..80 {
        let record = Record::to("t").key(format!("large-{number}")).value(vec![0; 200_000]);
        producer.send(record).await.unwrap();
    }
    assert_eq!(keys.get("large-0").await.unwrap().value().unwrap().len(), 200_000);
    keys.append(Append::new().delete("gone")).await.unwrap();
    eventually("the tombstone is compacted", async || {
        keys.append(put("filler", "")).await.unwrap();
        keys.get("gone").await.unwrap().record.is_none()
    })
    .await;

    while let Change::Record(record) = watch.next().await.unwrap() {
        assert!(record.key.unwrap().starts_with(b"large"), "the watch skipped the tombstone");
    }
    let mut current = Vec::new();
    while let Change::Record(record) = watch.next().await.unwrap() {
        current.push(record.key.unwrap());
    }
    assert!(current.len() == 81 && !current.contains(&"gone".into()), "{current:?}");
}
