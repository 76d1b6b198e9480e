//! The least permissions suffice, and a missing one is reported instead of retried.

use std::time::Duration;

use tidelog_client::acl::{AclOperation, ResourceType};
use tidelog_client::{
    ConsumeError, Consumer, DeadLetters, ErrorCode, HandlerError, Position, ReadRecord, Record,
    StartPolicy,
};

use super::{GROUP, Secure, TOPIC, allow, consumer, join, read, reader, send, soon, until, write};

const TOPIC_DENIED: Option<ErrorCode> = Some(ErrorCode::TopicAuthorizationFailed);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn write_on_a_topic_allows_producing_and_nothing_else() {
    let secure = Secure::start(1).await;
    let client = secure.user([write(TOPIC)]).await;
    let producer = client.producer().build().await.unwrap();
    send(&producer, "a").await.unwrap();

    let error = producer.send(Record::to("other").value("b")).await.unwrap_err();
    assert_eq!((error.code(), error.maybe_written()), (TOPIC_DENIED, false), "{error}");
    assert_eq!(soon(reader(&client).await.recv()).await.unwrap_err().code(), TOPIC_DENIED);
    let error = client.reader().topic("other", Position::Earliest).build().await.unwrap_err();
    assert_eq!(error.code(), TOPIC_DENIED);
    let error = soon(consumer(&client).await.recv()).await.unwrap_err();
    assert_eq!(error.code(), Some(ErrorCode::GroupAuthorizationFailed));
    let error = client.security().users().await.unwrap_err();
    assert_eq!(error.code(), Some(ErrorCode::ClusterAuthorizationFailed));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn read_on_a_topic_and_group_allows_consuming_but_not_producing() {
    let secure = Secure::start(1).await;
    let client = secure.user([read(TOPIC), join()]).await;
    let producer = secure.admin.producer().build().await.unwrap();
    send(&producer, "a").await.unwrap();
    let mut consumer = consumer(&client).await;
    let record = soon(consumer.recv()).await.unwrap().unwrap();
    consumer.mark(&record);
    consumer.close().await.unwrap();
    assert!(client.producer().build().await.unwrap_err().is_access_denied());

    let handler = |_: ReadRecord| async { Ok::<_, HandlerError>(()) };
    let builder = || client.run(GROUP, [TOPIC], handler).start(StartPolicy::Earliest);
    let error = builder().build().await.unwrap_err();
    assert!(error.is_access_denied() && error.to_string().contains("orders.dlq"), "{error}");
    let runner = builder().dead_letters(DeadLetters::nowhere()).build().await.unwrap();
    send(&producer, "b").await.unwrap();
    until(|| runner.stats().handled == 1).await;

    secure.security.delete_acls([read(TOPIC)]).await.unwrap();
    let error = soon(runner.wait()).await.unwrap_err();
    assert!(error.is_access_denied(), "{error:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_consumer_reports_a_topic_that_it_may_describe_but_not_read() {
    let secure = Secure::start(1).await;
    let describe = allow(AclOperation::Describe, ResourceType::Topic, TOPIC);
    let client = secure.user([describe, join()]).await;
    let named = client.consumer(GROUP).topics([TOPIC]);
    for builder in [named, client.consumer(GROUP).topic_pattern("ord.*")] {
        let mut consumer = builder.start(StartPolicy::Earliest).build().await.unwrap();
        assert_eq!(soon(consumer.recv()).await.unwrap_err().code(), TOPIC_DENIED);
        consumer.close().await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_pattern_subscription_follows_the_acls() {
    let secure = Secure::start(1).await;
    crate::create(&secure.admin, "offers").await;
    let client = secure.user([read("offers"), join()]).await;
    let producer = secure.admin.producer().build().await.unwrap();
    let builder = client.consumer(GROUP).topic_pattern("o.*").start(StartPolicy::Earliest);
    // The consumer learns of each change with its next heartbeat, after a third of this timeout.
    let builder = builder.session_timeout(Duration::from_millis(4_500));
    let mut consumer = builder.build().await.unwrap();
    until(|| consumer.assignment().len() == 3).await;
    for value in ["a", "b"] {
        send(&producer, value).await.unwrap();
        secure.security.create_acls([read(TOPIC)]).await.unwrap();
        until(|| consumer.assignment().len() == 6).await;
        let record = soon(consumer.recv()).await.unwrap().unwrap();
        assert_eq!(record.value.as_ref().unwrap(), value);
        consumer.mark(&record);
        consumer.commit().await.unwrap();

        secure.security.delete_acls([read(TOPIC)]).await.unwrap();
        until(|| consumer.assignment().len() == 3).await;
        producer.send(Record::to("offers").value(value)).await.unwrap();
        assert_eq!(next_topic(&mut consumer).await.unwrap(), "offers");
    }
}

/// Skips the errors of partitions whose fetch was denied before the assignment changed.
async fn next_topic(consumer: &mut Consumer) -> Result<String, ConsumeError> {
    loop {
        match soon(consumer.recv()).await {
            Err(error) if error.is_access_denied() && !error.is_fatal() => {}
            result => return result.map(|record| record.unwrap().topic.to_string()),
        }
    }
}
