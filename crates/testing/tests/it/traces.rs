//! Checks that traces propagate through topics, from producers to handlers and on to the records
//! that those send.

use std::sync::Arc;
use std::time::Duration;

use opentelemetry::trace::{SpanKind, TracerProvider};
use opentelemetry_sdk::trace::{InMemorySpanExporter, SdkTracerProvider, SpanData};
use tidelog_client::{
    Client, HandlerError, Producer, ReadRecord, Record, StartPolicy, TRACESTATE, TraceContext,
};
use tidelog_testing::Cluster;
use tokio::sync::mpsc;
use tracing::Instrument;
use tracing_subscriber::layer::SubscriberExt;

use crate::create;

fn attribute(span: &SpanData, key: &str) -> Option<String> {
    let found = span.attributes.iter().find(|attribute| attribute.key.as_str() == key)?;
    Some(found.value.to_string())
}

/// Sends a mail record for each order, and reports every handled record to `given`.
async fn pass_on(
    record: ReadRecord,
    producer: Producer,
    given: mpsc::UnboundedSender<ReadRecord>,
) -> Result<(), HandlerError> {
    if record.topic.as_str() == "orders" {
        producer.send(Record::to("mails").value("sent")).await?;
    }
    given.send(record)?;
    Ok(())
}

#[test]
fn a_trace_goes_through_topics() {
    let exporter = InMemorySpanExporter::default();
    let provider = SdkTracerProvider::builder().with_simple_exporter(exporter.clone()).build();
    let layer = tracing_opentelemetry::layer().with_tracer(provider.tracer("test"));
    let subscriber = Arc::new(tracing_subscriber::registry().with(layer));
    // Use a single thread, so that the thread-local subscriber applies to all tasks.
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let told =
        tracing::subscriber::with_default(subscriber, || runtime.block_on(orders_and_mails()));
    provider.force_flush().unwrap();

    let spans = exporter.get_finished_spans().unwrap();
    let named = |name: &str| {
        let found: Vec<_> = spans.iter().filter(|span| span.name == name).collect();
        assert_eq!(found.len(), 1, "{name}: {found:#?}");
        found[0]
    };
    // Each span is a child of the previous one, across two topics.
    let chain =
        ["checkout", "send orders", "process orders", "send mails", "process mails"].map(named);
    let trace = chain[0].span_context.trace_id();
    for pair in chain.windows(2) {
        assert_eq!(pair[1].parent_span_id, pair[0].span_context.span_id(), "{}", pair[1].name);
        assert_eq!(pair[1].span_context.trace_id(), trace);
    }
    assert_eq!(chain[1].span_kind, SpanKind::Producer);
    assert_eq!(chain[2].span_kind, SpanKind::Consumer);
    for (key, value) in [
        ("messaging.system", "tidelog"),
        ("messaging.operation.name", "process"),
        ("messaging.destination.name", "orders"),
        ("messaging.consumer.group.name", "mailer"),
    ] {
        assert_eq!(attribute(chain[2], key).as_deref(), Some(value), "{key}");
    }
    // A trace context that the application set explicitly is not overwritten.
    assert_eq!(told.trace().unwrap().trace_id(), 7);
}

#[test]
fn tracestate_goes_through_topics() {
    let provider = SdkTracerProvider::builder().build();
    let layer = tracing_opentelemetry::layer().with_tracer(provider.tracer("test"));
    let _subscriber = tracing::subscriber::set_default(tracing_subscriber::registry().with(layer));
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(async {
        let cluster = Cluster::start(1).await.unwrap();
        let client = Client::builder(cluster.bootstrap()).connect().await.unwrap();
        create(&client, "orders").await;
        create(&client, "mails").await;
        let producer = client.producer().build().await.unwrap();
        let (given, mut handled) = mpsc::unbounded_channel();
        let sender = producer.clone();
        let handler = move |record| pass_on(record, sender.clone(), given.clone());
        let runner = client.run("mailer", ["orders", "mails"], handler);
        let runner = runner.start(StartPolicy::Earliest).build().await.unwrap();

        let order = Record::to("orders").trace(TraceContext::new(7, 8, true).unwrap());
        for (order, expected) in [
            (order.clone().trace_state("a=1,b=2"), Some("a=1,b=2")),
            (order.clone().trace_state("a=1").header(TRACESTATE, " b=2"), Some("a=1,b=2")),
            (order.clone().trace_state("malformed"), None),
            (order, None),
        ] {
            producer.send(order).await.unwrap();
            let mail = loop {
                let next = tokio::time::timeout(Duration::from_secs(30), handled.recv());
                let record = next.await.unwrap().unwrap();
                if record.topic.as_str() == "mails" {
                    break record;
                }
            };
            assert_eq!(mail.trace().unwrap().trace_id(), 7);
            assert_eq!(mail.trace_state().as_deref(), expected);
        }
        runner.stop().await.unwrap();
        cluster.stop().await;
    });
}

/// Sends an order within a span, and a receipt with an explicit trace context. Returns the receipt
/// as the handler saw it.
async fn orders_and_mails() -> ReadRecord {
    let cluster = Cluster::start(1).await.unwrap();
    let client = Client::builder(cluster.bootstrap()).connect().await.unwrap();
    create(&client, "orders").await;
    create(&client, "mails").await;
    create(&client, "receipts").await;
    let producer = client.producer().build().await.unwrap();
    let (given, mut handled) = mpsc::unbounded_channel();
    let sender = producer.clone();
    let handler = move |record| pass_on(record, sender.clone(), given.clone());
    let topics = ["orders", "mails", "receipts"];
    let runner = client.run("mailer", topics, handler).start(StartPolicy::Earliest);
    let runner = runner.build().await.unwrap();

    let checkout = tracing::info_span!("checkout");
    let order = Record::to("orders").value("an order");
    producer.send(order).instrument(checkout).await.unwrap();
    let mut next = async || {
        let next = tokio::time::timeout(Duration::from_secs(30), handled.recv());
        next.await.expect("a record is handled in time").unwrap()
    };
    let mut both = [next().await, next().await];
    // The order's handler may finish after the handler of the mail that it sent.
    both.sort_by_key(|record| record.topic.as_str() == "mails");
    let [order, mail] = both;
    assert_eq!((order.topic.as_str(), mail.topic.as_str()), ("orders", "mails"));
    assert_eq!(order.trace().unwrap().trace_id(), mail.trace().unwrap().trace_id());

    let own = TraceContext::new(7, 8, true).unwrap();
    producer.send(Record::to("receipts").value("a receipt").trace(own)).await.unwrap();
    let told = next().await;
    runner.stop().await.unwrap();
    tokio::time::timeout(Duration::from_secs(30), cluster.stop()).await.unwrap();
    told
}
