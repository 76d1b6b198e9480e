//! Transactions that commit a consumer's offsets.

use std::sync::atomic::{AtomicBool, Ordering};

use tidelog_client::{
    AbortCause, Client, Consumer, ConsumerRecord, HandlerError, Offset, ReadRecord, Record,
    StartPolicy, TransactionError,
};
use tokio::time::timeout;

use super::{WAIT_MAX, eventually, producer, read, record, settle, start, write};

async fn fill(client: &Client, values: impl IntoIterator<Item = u32>) {
    let producer = client.producer().build().await.unwrap();
    for value in values {
        producer.send(record("input", &value.to_string())).await.unwrap();
    }
}

async fn consumer(client: &Client) -> Consumer {
    client.consumer("bank").topics(["input"]).start(StartPolicy::Earliest).build().await.unwrap()
}

async fn receive(consumer: &mut Consumer) -> ConsumerRecord {
    timeout(WAIT_MAX, consumer.recv()).await.unwrap().unwrap().unwrap()
}

/// The group's committed offset and its lag in `input`.
async fn progress(client: &Client) -> Option<(u64, u64)> {
    let partition = client.admin().describe_group("bank").await.unwrap().partitions.pop()?;
    Some((partition.committed?.offset.0, partition.lag?.ok()?.records))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_abort_delivers_the_input_again_and_a_commit_stores_its_offset() {
    let (_cluster, client) = start().await;
    fill(&client, 0..2).await;
    let (mut consumer, mut producer) = (consumer(&client).await, producer(&client, "teller").await);
    for commits in [false, true] {
        let input = receive(&mut consumer).await;
        assert_eq!(input.offset, Offset::ZERO);
        let mut transaction = write(&mut producer, &["output"], "copy").await;
        transaction.mark(&consumer, &input);
        if commits { transaction.commit().await } else { transaction.abort().await }.unwrap();
    }
    assert_eq!(receive(&mut consumer).await.offset, Offset(1));
    settle(&client).await;
    assert_eq!(read(&client, "output").await, ["copy"]);
    assert_eq!(progress(&client).await, Some((1, 1)));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_transaction_that_skips_a_record_is_aborted() {
    let (_cluster, client) = start().await;
    fill(&client, 0..2).await;
    let (mut consumer, mut producer) = (consumer(&client).await, producer(&client, "teller").await);
    let (_skipped, second) = (receive(&mut consumer).await, receive(&mut consumer).await);
    let mut transaction = producer.begin().await.unwrap();
    transaction.mark(&consumer, &second);
    let error = transaction.commit().await.unwrap_err();
    assert!(matches!(error, TransactionError::Aborted(AbortCause::Unmarked { .. })), "{error:?}");
    assert_eq!(receive(&mut consumer).await.offset, Offset::ZERO);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn markers_and_aborted_records_at_the_end_are_no_lag() {
    let (_cluster, client) = start().await;
    let mut producer = producer(&client, "teller").await;
    write(&mut producer, &["input"], "committed").await.commit().await.unwrap();
    write(&mut producer, &["input"], "aborted").await.abort().await.unwrap();
    settle(&client).await;
    let mut consumer = consumer(&client).await;
    let input = receive(&mut consumer).await;
    consumer.mark(&input);
    consumer.commit().await.unwrap();
    assert_eq!(progress(&client).await.map(|(_, lag)| lag), Some(0));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_runner_writes_each_output_once_although_it_is_fenced_on_the_way() {
    static IS_STUCK: AtomicBool = AtomicBool::new(true);
    async fn copy(input: ReadRecord) -> Result<Vec<Record>, HandlerError> {
        if input.offset == Offset(20) {
            eventually("the successor runs", async || !IS_STUCK.load(Ordering::SeqCst)).await;
        }
        Ok(vec![Record::to("output").value(input.value.unwrap())])
    }
    let (_cluster, client) = start().await;
    fill(&client, 0..40).await;
    let run =
        || client.run_exactly_once("bank", ["input"], "teller", copy).start(StartPolicy::Earliest);
    let zombie = run().build().await.unwrap();
    eventually("there is output", async || !read(&client, "output").await.is_empty()).await;
    let successor = run().build().await.unwrap();
    IS_STUCK.store(false, Ordering::SeqCst);
    // The zombie fails only if it still owns the partition when it has more output.
    drop(zombie.stop().await);
    eventually("all input is committed", async || progress(&client).await == Some((40, 0))).await;
    successor.stop().await.unwrap();
    settle(&client).await;
    let mut copies: Vec<u32> =
        read(&client, "output").await.iter().map(|it| it.parse().unwrap()).collect();
    copies.sort_unstable();
    assert_eq!(copies, Vec::from_iter(0..40));
}
