//! Committed, aborted and open transactions, with records and with offsets. Each sample holds them
//! twice: in snapshots under the name [`IN_SNAPSHOT`], and in log entries under [`IN_LOG`].

use std::time::Duration;

use tidelog_client::{Client, PartitionId, Record, TopicPartition, Transaction};
use tidelog_kafka_wire::code;
use tidelog_kafka_wire::messages::txn_offset_commit::{
    TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
};
use tidelog_kafka_wire::messages::{
    EndTxnRequest, InitProducerIdRequest, OffsetFetchRequest, TxnOffsetCommitRequest,
};

use super::ask;
use crate::kafka_client::KafkaClient;
use crate::stage::{Stage, until};

/// The topic, the group and the prefix of the ids that are written before the last snapshots.
pub(super) const IN_SNAPSHOT: &str = "transactions-in-snapshot";
/// The same for those that are written after them.
pub(super) const IN_LOG: &str = "transactions-in-log";

const TIMEOUT_MS: i32 = 3_600_000;

/// Creates the topic and the group `name`, and leaves a transaction open in each.
pub(super) async fn write(stage: &Stage, address: &str, name: &str) {
    ask(
        stage,
        &["topic", "create", name, "-c", "segment.bytes=4096", "-c", "retention.ms=-1"],
        b"",
    );
    write_records(stage, name).await;
    write_offsets(&mut KafkaClient::connect(address), name).await;
}

/// Checks what [`write`] has stored under both names, after aborting the open transactions.
pub(super) async fn check(stage: &Stage, address: &str) {
    let admin = connect(stage).await.admin();
    until("the open transactions are aborted", async || {
        let Ok(open) = admin.list_unfinished_transactions().await else { return false };
        for transaction in &open {
            // This fails if the transaction has just timed out.
            drop(admin.abort_transaction(&transaction.transactional_id).await);
        }
        open.is_empty()
    })
    .await;
    assert_eq!(admin.list_transactions().await.unwrap().len(), 6);
    for name in [IN_SNAPSHOT, IN_LOG] {
        assert_eq!(
            ask(stage, &["consume", name, "--until", "end"], b"").stdout,
            "committed\nplain\n"
        );
        let fetch = OffsetFetchRequest {
            group_id: name.to_owned(),
            topics: None,
            require_stable: true,
            ..Default::default()
        };
        let fetched = KafkaClient::connect(address).call(7, &fetch);
        assert_eq!(fetched.topics[0].partitions[0].committed_offset, 1, "{fetched:?}");
    }
}

async fn connect(stage: &Stage) -> Client {
    Client::builder(stage.cluster.bootstrap()).connect().await.unwrap()
}

/// The open transaction begins in a deleted segment, so the partition's snapshot has it.
async fn write_records(stage: &Stage, topic: &str) {
    let client = connect(stage).await;
    let producer = async |suffix: &str| {
        let builder =
            client.producer().transaction_timeout(Duration::from_millis(TIMEOUT_MS as u64));
        builder.build_transactional(&format!("{topic}-{suffix}")).await.unwrap()
    };
    let send = async |transaction: &mut Transaction<'_>, value: String| {
        transaction.send(Record::to(topic).value(value)).await.unwrap().await.unwrap();
    };
    let (mut slow, mut quick) = (producer("open").await, producer("ended").await);
    let mut open = slow.begin().await.unwrap();
    for _ in 0..4 {
        send(&mut open, "trimmed ".repeat(400)).await;
    }
    let partition = TopicPartition { topic: topic.parse().unwrap(), partition: PartitionId(0) };
    client.admin().trim_partitions([(partition, None)]).await.remove(0).1.unwrap();
    send(&mut open, "open".into()).await;
    for value in ["aborted", "committed"] {
        let mut ended = quick.begin().await.unwrap();
        send(&mut ended, value.into()).await;
        if value == "aborted" { ended.abort().await } else { ended.commit().await }.unwrap();
    }
    ask(stage, &["produce", topic], b"plain\n");
    std::mem::forget(open);
}

/// Commits offset 1 in one transaction, and stages offset 2 in the next.
async fn write_offsets(client: &mut KafkaClient, name: &str) {
    let transactional_id = format!("{name}-offsets");
    let init = InitProducerIdRequest {
        transactional_id: Some(transactional_id.clone()),
        transaction_timeout_ms: TIMEOUT_MS,
        ..Default::default()
    };
    let producer_id = client.call(4, &init).producer_id;
    let stage = async |client: &mut KafkaClient, producer_epoch, committed_offset| {
        let partitions =
            vec![TxnOffsetCommitRequestPartition { committed_offset, ..Default::default() }];
        let request = TxnOffsetCommitRequest {
            transactional_id: transactional_id.clone(),
            group_id: name.to_owned(),
            producer_id,
            producer_epoch,
            topics: vec![TxnOffsetCommitRequestTopic { name: name.to_owned(), partitions }],
            ..Default::default()
        };
        let is_staged =
            async || client.call(5, &request).topics[0].partitions[0].error_code == code::NONE;
        until("the offset is staged", is_staged).await;
    };
    stage(client, 0, 1).await;
    let end = EndTxnRequest {
        transactional_id: transactional_id.clone(),
        producer_id,
        producer_epoch: 0,
        committed: true,
    };
    let ended = client.call(5, &end);
    assert_eq!(ended.error_code, code::NONE);
    stage(client, ended.producer_epoch, 2).await;
}
