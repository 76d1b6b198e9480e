use tidelog_client::keys::{Append, History, Scan};
use tidelog_client::{Compression, Offset, PartitionId, Position, Record, Timestamp, Until};
use tidelog_types::partitioner::partition_for_key;

use super::{INDEXED, VERSIONED, pair, put, start, start_compacted, value};
use crate::transactions::eventually;

async fn versions(mut history: History) -> Vec<u64> {
    let mut versions = Vec::new();
    while let Some(record) = history.next().await.unwrap() {
        versions.push(record.version());
    }
    versions
}

async fn pairs(mut scan: Scan) -> Vec<String> {
    let mut pairs = Vec::new();
    while let Some(record) = scan.next().await.unwrap() {
        pairs.push(pair(&record));
    }
    pairs
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_history_is_bounded_and_paged_in_both_directions() {
    let (_cluster, _client, keys) = start(1, 1, &[VERSIONED]).await;
    // Together, the values are larger than a page.
    let large = "x".repeat(300_000);
    for _ in 0..7 {
        keys.append(put("a", &large).put("ab", "other")).await.unwrap();
    }
    let history = || keys.history("a");
    assert_eq!(versions(history()).await, [1, 2, 3, 4, 5, 6, 7]);
    assert_eq!(versions(history().backward().page_records(2)).await, [7, 6, 5, 4, 3, 2, 1]);
    assert_eq!(versions(history().versions(3..6).page_records(1)).await, [3, 4, 5]);
    assert_eq!(versions(history().versions(..=2).backward()).await, [2, 1]);
    assert_eq!(versions(history().offsets(Offset(1)..Offset(6))).await, [2, 3]);
    assert_eq!(versions(history().times(..Timestamp(1))).await, [0; 0]);
    assert_eq!(versions(history().times(Timestamp(1)..).versions(7..)).await, [7]);
    assert_eq!(versions(history().versions(..0)).await, [0; 0]);
    assert_eq!(versions(keys.history("missing")).await, [0; 0]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_scan_merges_the_partitions_of_a_topic_that_was_indexed_later() {
    let (_cluster, client, keys) = start(3, 5, &[]).await;
    let producer = client.producer().compression(Compression::Lz4).build().await.unwrap();
    let records = (0..6_000)
        .map(|it| Record::to("t").key(format!("k{:04}", it % 3_000)).value(it.to_string()));
    let deletions = (100..2_990).map(|it| Record::to("t").key(format!("k{it:04}")));
    let mut deliveries = Vec::new();
    for record in records.chain(deletions).chain([Record::to("t").value("no key")]) {
        deliveries.push(producer.enqueue(record).await.unwrap());
    }
    futures_util::future::try_join_all(deliveries).await.unwrap();
    let index = [(INDEXED.0.to_owned(), Some(INDEXED.1.to_owned()))];
    client.admin().alter_configs(&"t".parse().unwrap(), index).await.unwrap();

    let expected =
        Vec::from_iter((0..100).chain(2_990..3_000).map(|it| format!("k{it:04}={}", it + 3_000)));
    assert_eq!(pairs(keys.scan("").page_records(7)).await, expected);
    assert_eq!(pairs(keys.scan("k001")).await, expected[10..20]);
    assert_eq!(pairs(keys.scan("k0001")).await, expected[1..2]);

    let (long, mut found) = ("k".repeat(2_000), 0);
    let written = producer.send(Record::to("t").key(long.clone()).value("placed")).await.unwrap();
    for partition in (0..5).map(PartitionId) {
        found += value(&keys.in_partition(partition), &long).await.iter().count();
    }
    assert_eq!(
        (found, keys.find(long).await.unwrap().record.unwrap().partition),
        (1, written.partition)
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_read_skips_aborted_records_and_waits_for_an_open_transaction() {
    let (_cluster, client, keys) = start(1, 1, &[INDEXED]).await;
    let mut producer = client.producer().build_transactional("teller").await.unwrap();
    for (text, commits) in [("committed", true), ("aborted", false)] {
        let mut transaction = producer.begin().await.unwrap();
        transaction.send(Record::to("t").key("a").value(text)).await.unwrap().await.unwrap();
        let end = async {
            tokio::time::sleep(std::time::Duration::from_millis(200)).await;
            if commits {
                transaction.commit().await.unwrap()
            } else {
                transaction.abort().await.unwrap()
            }
        };
        assert_eq!(tokio::join!(value(&keys, "a"), end).0.as_deref(), Some("committed"));
    }
    assert_eq!(versions(keys.history("a")).await.len(), 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_read_succeeds_although_some_transaction_is_always_open() {
    let (_cluster, client, keys) = start(1, 1, &[INDEXED]).await;
    let mut even = client.producer().build_transactional("even").await.unwrap();
    let mut odd = client.producer().build_transactional("odd").await.unwrap();
    let record = || Record::to("t").key("a").value("1");
    let mut first = even.begin().await.unwrap();
    first.send(record()).await.unwrap().await.unwrap();

    let overlap = async {
        let mut second = odd.begin().await.unwrap();
        second.send(record()).await.unwrap().await.unwrap();
        first.commit().await.unwrap();
        let mut third = client.producer().build_transactional("third").await.unwrap();
        let mut open = third.begin().await.unwrap();
        open.send(record()).await.unwrap().await.unwrap();
        second.commit().await.unwrap();
        std::future::pending::<()>().await;
    };
    let read = value(&keys, "a");
    tokio::pin!(read);
    // The read starts while only the first transaction is open.
    assert!(tokio::time::timeout(std::time::Duration::from_millis(300), &mut read).await.is_err());
    tokio::select! {
        () = overlap => {}
        found = read => assert_eq!(found.unwrap(), "1"),
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_scan_skips_no_key_when_one_partition_holds_most_of_them() {
    let (_cluster, _client, keys) = start(1, 16, &[INDEXED]).await;
    let (mut candidates, mut names) = ((0..).map(|number| format!("k{number:05}")), Vec::new());
    for number in 0..30 {
        let partition = if number % 10 == 5 { number / 2 } else { 0 };
        let belongs = |name: &String| partition_for_key(name.as_bytes(), 16) == partition;
        let chunk = Vec::from_iter(candidates.by_ref().filter(belongs).take(10));
        let append = chunk.iter().fold(Append::new(), |append, name| append.put(name.clone(), "v"));
        keys.append(append).await.unwrap();
        names.extend(chunk);
    }
    let expected = Vec::from_iter(names.iter().map(|name| format!("{name}=v")));
    assert_eq!(pairs(keys.scan("").page_records(100)).await, expected);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn compaction_leaves_the_latest_value_of_each_key() {
    let (_cluster, client, keys) = start_compacted(&[]).await;
    keys.append(put("a", "old").put("b", "old")).await.unwrap();
    keys.append(put("a", "new")).await.unwrap();
    keys.append(Append::new().delete("b")).await.unwrap();
    eventually("the old values are compacted", async || {
        keys.append(put("filler", "")).await.unwrap();
        let mut reader =
            client.reader().topic("t", Position::Earliest).until(Until::End).build().await.unwrap();
        reader.recv().await.unwrap().unwrap().offset >= Offset(2)
    })
    .await;
    assert_eq!(versions(keys.history("a")).await.len(), 1);
    assert_eq!(pairs(keys.scan("")).await, ["a=new", "filler="]);
}
