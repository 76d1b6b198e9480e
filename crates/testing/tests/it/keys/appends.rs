use futures_util::future::join_all;
use tidelog_client::keys::{Append, AppendError, Expect};
use tidelog_client::{ErrorCode, Offset, PartitionId, Record, TopicPartition};

use super::{INDEXED, VERSIONED, assert_refused, create, put, start, value};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_append_is_atomic_and_a_conflict_lists_every_failed_condition() {
    let (_cluster, _client, keys) =
        start(1, 4, &[VERSIONED, ("key.partition.delimiter", "/")]).await;
    let first =
        put("a/1", "x").put("a/2", "y").version(10).put("a/1", "z").expect("a/3", Expect::Absent);
    assert_eq!(keys.append(first).await.unwrap().versions, [1, 10, 2]);

    let second = put("a/3", "lost").expect("a/1", Expect::Version(1)).expect("a/2", Expect::Exists);
    let second = second.expect("a/2", Expect::VersionBelow(10)).expect_end(Offset(0));
    let Err(AppendError::Conflict(conflict)) = keys.append(second).await else { panic!() };
    let failed =
        Vec::from_iter(conflict.failed.iter().map(|it| (it.key.as_deref(), it.version, it.end.0)));
    assert_eq!(failed, [(Some(&b"a/1"[..]), 2, 3), (Some(b"a/2"), 10, 3), (None, 0, 3)]);
    assert_eq!(value(&keys, "a/3").await, None);

    let deleted = keys.append(Append::new().delete("a/1").expect_end(Offset(3))).await.unwrap();
    assert_eq!((deleted.offset, deleted.versions), (Offset(3), vec![3]));
    assert_eq!(
        keys.append(put("a/1", "new").expect("a/1", Expect::Absent)).await.unwrap().versions,
        [4]
    );
    let apart = (0..9).fold(Append::new(), |append, it| append.put(format!("{it}/1"), "v"));
    assert_refused(
        keys.append(apart).await,
        ErrorCode::InvalidRequest,
        "but key \"0/1\" is in partition",
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn fifty_clients_never_get_more_than_twenty_seats() {
    let (_cluster, _client, keys) = start(3, 1, &[VERSIONED]).await;
    let book = async |customer: u32| loop {
        let taken = keys.get("flight").await.unwrap().version;
        if taken >= 20 {
            return false;
        }
        match keys
            .append(put("flight", &customer.to_string()).expect("flight", Expect::Version(taken)))
            .await
        {
            Err(AppendError::Conflict(_)) => {}
            result => return result.is_ok_and(|it| it.versions == [taken + 1]),
        }
    };
    let booked = join_all((0..50).map(book)).await;
    assert_eq!(booked.iter().filter(|it| **it).count(), 20);
    assert_eq!(keys.get("flight").await.unwrap().version, 20);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_retry_gets_its_first_result_from_any_leader_and_any_index() {
    let (mut cluster, _client, keys) = start(3, 1, &[VERSIONED]).await;
    let append = put("a", "1").put("b", "2").expect("a", Expect::Version(0)).id("once");
    let [first, twin] =
        join_all([0; 2].map(|_| keys.append(append.clone()))).await.try_into().unwrap();
    let (first, twin) = (first.unwrap(), twin.unwrap());
    assert!(first.token == twin.token && first.is_duplicate != twin.is_duplicate);
    keys.append(put("a", "later")).await.unwrap();
    for id in 1..=3 {
        cluster.stop_broker(id).await;
        let _ = std::fs::remove_dir_all(cluster.data_dir(id).join("index"));
        let again = keys.append(append.clone()).await.unwrap();
        assert_eq!(
            (again.offset, &again.versions, again.is_duplicate),
            (first.offset, &first.versions, true)
        );
        cluster.restart(id).await.unwrap();
    }
    assert_refused(
        keys.append(put("c", "3").id("once")).await,
        ErrorCode::InvalidRequest,
        "same id",
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_end_offset_guards_a_topic_without_an_index() {
    let (_cluster, client, keys) = start(1, 1, &[]).await;
    let producer = client.producer().build().await.unwrap();
    let append = put("a", "1").expect_end(Offset(0)).id("once");
    assert!(!keys.append(append.clone()).await.unwrap().is_duplicate);
    producer.send(Record::to("t").value("from a producer")).await.unwrap();
    assert!(keys.append(append.clone()).await.unwrap().is_duplicate);
    let Err(AppendError::Conflict(conflict)) = keys.append(append.id("other")).await else {
        panic!()
    };
    assert_eq!(
        conflict.to_string(),
        "CONDITION_FAILED: the partition ends at offset 2, expected 0"
    );
    assert_refused(
        keys.append(put("a", "1")).await,
        ErrorCode::InvalidRequest,
        "needs an expected end offset",
    );
    assert_refused(keys.get("a").await, ErrorCode::InvalidRequest, "set key.index=true");
    let indexed = create(&client, "indexed", 1, &[INDEXED]).await;
    let conditional = put("a", "1").expect("a", Expect::Absent);
    assert_refused(
        indexed.append(conditional).await,
        ErrorCode::InvalidRequest,
        "key.versions=true",
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nothing_bypasses_the_versions() {
    let (_cluster, client, keys) = start(1, 1, &[VERSIONED, ("max.message.bytes", "2000")]).await;
    let (admin, topic) = (client.admin(), "t".parse().unwrap());
    let forged = put("a", "1").header("tidelog-version", "99");
    assert_eq!(keys.append(forged).await.unwrap().versions, [1]);
    assert_eq!(keys.get("a").await.unwrap().version, 1);
    let refused =
        client.producer().build().await.unwrap().send(Record::to("t").key("a")).await.unwrap_err();
    assert!(format!("{refused:?}").contains("has key.versions"), "{refused:?}");
    assert_refused(
        keys.append(Append::new().record(None, None)).await,
        ErrorCode::InvalidRecord,
        "no key",
    );
    assert_refused(
        keys.append(put("a", &"x".repeat(2_000))).await,
        ErrorCode::MessageTooLarge,
        "is 2000",
    );
    for (key, value) in
        [("key.versions", "false"), ("retention.ms", "1"), ("key.partition.delimiter", ":")]
    {
        let changed = admin.alter_configs(&topic, [(key.to_owned(), Some(value.to_owned()))]).await;
        assert_refused(changed, ErrorCode::InvalidConfig, key);
    }
    assert_eq!(admin.describe_topic(&topic).await.unwrap().config("retention.ms"), Some("-1"));
    assert_refused(
        admin.create_partitions(&topic, 2).await,
        ErrorCode::InvalidPartitions,
        "key.versions",
    );
    let all = [(TopicPartition { topic, partition: PartitionId(0) }, None)];
    assert_refused(
        admin.trim_partitions(all.clone()).await.remove(0).1,
        ErrorCode::InvalidRequest,
        "--force",
    );
    admin.force_trim_partitions(all).await.remove(0).1.unwrap();
    assert_eq!(
        keys.append(put("a", "2").expect("a", Expect::Version(0))).await.unwrap().versions,
        [1]
    );
}
