//! Commits, aborts, fencing and timeouts.

use std::time::Duration;

use tidelog_client::admin::{NewTopic, TransactionState};
use tidelog_client::{ErrorCode, Isolation, Offset, Recovery};
use tidelog_testing::Cluster;

use super::{connect, create, partition, producer, read, read_with, record, settle, start, write};

const BOTH: [&str; 2] = ["input", "output"];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn readers_see_committed_transactions_and_skip_aborted_and_dropped_ones() {
    let (_cluster, client) = start().await;
    let mut producer = producer(&client, "teller").await;
    write(&mut producer, &BOTH, "committed").await.commit().await.unwrap();
    write(&mut producer, &BOTH, "aborted").await.abort().await.unwrap();
    drop(write(&mut producer, &BOTH, "dropped").await);
    producer.begin().await.unwrap().commit().await.unwrap();
    write(&mut producer, &BOTH, "last").await.commit().await.unwrap();
    settle(&client).await;
    for topic in BOTH {
        assert_eq!(read(&client, topic).await, ["committed", "last"]);
        let all = read_with(&client, topic, Isolation::ReadUncommitted).await;
        assert_eq!(all, ["committed", "aborted", "dropped", "last"]);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_open_transaction_holds_back_later_records_until_an_operator_aborts_it() {
    let (_cluster, client) = start().await;
    let (mut producer, admin) = (producer(&client, "teller").await, client.admin());
    let open = write(&mut producer, &["output"], "open").await;
    client.producer().build().await.unwrap().send(record("output", "plain")).await.unwrap();
    assert!(read(&client, "output").await.is_empty());

    let described = admin.describe_transaction("teller").await.unwrap();
    assert_eq!(described.summary.state, TransactionState::Ongoing);
    assert_eq!(described.partitions, [partition("output")]);
    let holding = admin.list_open_transactions(&partition("output")).await.unwrap();
    assert_eq!(Vec::from_iter(holding.iter().map(|it| it.first_offset)), [Offset::ZERO]);
    let not_orphaned =
        admin.abort_orphaned_transaction(&partition("output"), holding[0].producer.id).await;
    assert!(not_orphaned.is_err(), "only the coordinator may abort a transaction it knows");

    admin.abort_transaction("teller").await.unwrap();
    assert_eq!(open.commit().await.unwrap_err().recovery(), Recovery::Abort);
    settle(&client).await;
    assert_eq!(read(&client, "output").await, ["plain"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_fenced_producer_must_stop() {
    let (_cluster, client) = start().await;
    let mut zombie = producer(&client, "teller").await;
    let open = write(&mut zombie, &["output"], "zombie").await;
    let mut successor = producer(&client, "teller").await;
    let error = open.commit().await.unwrap_err();
    assert_eq!((error.recovery(), error.code()), (Recovery::Stop, Some(ErrorCode::ProducerFenced)));
    assert_eq!(zombie.begin().await.unwrap_err().recovery(), Recovery::Stop);
    write(&mut successor, &["output"], "successor").await.commit().await.unwrap();
    settle(&client).await;
    assert_eq!(read(&client, "output").await, ["successor"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_transaction_times_out_and_its_producer_carries_on() {
    let (_cluster, client) = start().await;
    let builder = client.producer().transaction_timeout(Duration::from_secs(3));
    let mut producer = builder.build_transactional("teller").await.unwrap();
    let open = write(&mut producer, &["output"], "late").await;
    settle(&client).await;
    assert_eq!(open.commit().await.unwrap_err().recovery(), Recovery::Abort);
    write(&mut producer, &["output"], "in time").await.commit().await.unwrap();
    settle(&client).await;
    assert_eq!(read(&client, "output").await, ["in time"]);

    let builder = client.producer().transaction_timeout(Duration::from_secs(7_200));
    let refused = builder.build_transactional("patient").await.unwrap_err();
    assert_eq!(refused.code(), Some(ErrorCode::InvalidTransactionTimeout));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_record_that_fails_aborts_its_transaction() {
    let (_cluster, client) = start().await;
    create(&client, "volatile", &[("durability", "replicated")]).await;
    let mut producer = producer(&client, "teller").await;
    let mut transaction = write(&mut producer, &["output"], "half").await;
    drop(transaction.send(record("volatile", "refused")).await.unwrap());
    assert_eq!(transaction.commit().await.unwrap_err().recovery(), Recovery::Abort);
    write(&mut producer, &["output"], "next").await.commit().await.unwrap();
    settle(&client).await;
    assert_eq!(read(&client, "output").await, ["next"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_deleted_topic_does_not_keep_a_transaction_from_ending() {
    let (_cluster, client) = start().await;
    let mut producer = producer(&client, "teller").await;
    let open = write(&mut producer, &BOTH, "kept").await;
    client.admin().delete_topics(["input".parse().unwrap()]).await.unwrap();
    open.commit().await.unwrap();
    settle(&client).await;
    assert_eq!(read(&client, "output").await, ["kept"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_open_transaction_survives_the_kill_of_each_broker() {
    let mut cluster = Cluster::start(3).await.unwrap();
    let client = connect(&cluster).await;
    create(&client, "output", &[]).await;
    let mut producer = producer(&client, "teller").await;
    for broker in 1..=3 {
        write(&mut producer, &["output"], "aborted").await.abort().await.unwrap();
        let open = write(&mut producer, &["output"], &broker.to_string()).await;
        cluster.kill(broker);
        open.commit().await.unwrap();
        cluster.restart(broker).await.unwrap();
    }
    settle(&client).await;
    assert_eq!(read(&client, "output").await, ["1", "2", "3"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_coordinator_finishes_the_commit_of_a_producer_that_is_gone() {
    let mut cluster = Cluster::start(3).await.unwrap();
    let client = connect(&cluster).await;
    let new = NewTopic::new("output".parse().unwrap()).partitions(1).replication_factor(1);
    client.admin().create_topics([new]).await.unwrap();
    let described = client.admin().describe_topic(&"output".parse().unwrap()).await.unwrap();
    let mut producer = producer(&client, "teller").await;
    let open = write(&mut producer, &["output"], "decided").await;
    // The partition's only replica is down, so the commit is decided but gets no marker.
    cluster.kill(described.partitions[0].replicas[0].0);
    open.commit().await.unwrap();
    cluster.running().into_iter().for_each(|broker| cluster.kill(broker));
    cluster.restart_all().await.unwrap();
    settle(&client).await;
    assert_eq!(read(&client, "output").await, ["decided"]);
}
