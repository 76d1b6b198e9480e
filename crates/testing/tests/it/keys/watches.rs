use std::collections::BTreeMap;

use tidelog_client::keys::{Append, Change, Watch};
use tidelog_client::{PartitionId, TopicPartition};

use super::{INDEXED, VERSIONED, pair, put, start};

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
