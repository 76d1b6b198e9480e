//! A coordinator records that a transaction is complete only after it has responded.

use tidelog_client::admin::TransactionState;
use tidelog_client::{Client, Record, TransactionalProducer};

use crate::cluster::{Cluster, eventually};

const PROPOSALS: &str = "tidelog_raft_proposals_total";

async fn start() -> (Cluster, Client, TransactionalProducer) {
    let mut cluster = Cluster::start(1).await;
    cluster.create_topic(1, "orders", 1, 1).await;
    let address = cluster.seat(1).config.listener.client.bind.to_string();
    let client = Client::builder([address]).connect().await.unwrap();
    let producer = client.producer().build_transactional("teller").await.unwrap();
    (cluster, client, producer)
}

async fn transact(producer: &mut TransactionalProducer, commits: bool) {
    let mut transaction = producer.begin().await.unwrap();
    transaction.send(Record::to("orders").value("order")).await.unwrap().await.unwrap();
    if commits { transaction.commit().await.unwrap() } else { transaction.abort().await.unwrap() }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_transaction_is_shown_as_complete_once_its_markers_are_written() {
    let (mut cluster, client, mut producer) = start().await;
    let admin = client.admin();
    for count in 1..=3 {
        for (commits, result, state) in [
            (true, "commit", TransactionState::CompleteCommit),
            (false, "abort", TransactionState::CompleteAbort),
        ] {
            transact(&mut producer, commits).await;
            let ended = format!("tidelog_transactions_total{{result=\"{result}\"}}");
            eventually("it has its marker", async || cluster.metric(1, &ended).await == count)
                .await;
            let described = admin.describe_transaction("teller").await.unwrap();
            assert_eq!((described.summary.state, described.summary.started), (state, None));
            assert_eq!(described.partitions, []);
            assert!(admin.list_unfinished_transactions().await.unwrap().is_empty());
            assert_eq!(cluster.metric(1, "tidelog_transactions_unfinished").await, 0);
        }
    }
    drop((producer, admin, client));
    cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_completion_is_recorded_although_no_command_follows() {
    let (mut cluster, client, mut producer) = start().await;
    let before = cluster.metric(1, PROPOSALS).await;
    transact(&mut producer, true).await;
    // The entries add the partition, write the record, decide, mark and complete.
    eventually("it is recorded", async || cluster.metric(1, PROPOSALS).await >= before + 5).await;
    drop((producer, client));
    cluster.stop_all().await;
}
