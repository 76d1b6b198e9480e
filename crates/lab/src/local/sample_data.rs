//! `tidelog dev --sample-data`: a small shop that keeps running, so that the console has something to show.

use std::time::Duration;

use rand::RngExt;
use serde_json::json;
use tidelog_client::admin::NewTopic;
use tidelog_client::events::Event;
use tidelog_client::queue::{Action, Binding, Destination, ExchangeSettings, Message, QueueChange};
use tidelog_client::schemas::{Schema, SchemaFormat};
use tidelog_client::{Client, ReadRecord, Record, StartPolicy};
use tidelog_schema::Encoder;
use tidelog_terminal::with_sources;
use tidelog_types::{ErrorCode, TopicName};
use tokio::time::sleep;

type Outcome = Result<(), Box<dyn std::error::Error>>;

const ORDERS: &str = "shop.orders";
const CUSTOMERS: &str = "shop.customers";
const INVOICES: &str = "shop.invoices";
const EMAILS: &str = "shop.emails";
const ITEMS: [&str; 5] = ["anchor", "compass", "lantern", "rope", "sail"];
const RETRY_PAUSE: Duration = Duration::from_secs(5);
const ORDER_SCHEMA: &str = r#"{"type": "record", "name": "Order", "namespace": "shop", "fields": [
    {"name": "customer", "type": "string"},
    {"name": "item", "type": "string"},
    {"name": "quantity", "type": "int", "default": 1}]}"#;

/// Runs until it is dropped. It starts again after an error, because users try out failures.
pub(super) async fn run(bootstrap: Vec<String>) {
    loop {
        if let Err(error) = run_shop(&bootstrap).await {
            eprintln!("the sample data paused: {}", with_sources(&*error));
        }
        sleep(RETRY_PAUSE).await;
    }
}

async fn run_shop(bootstrap: &[String]) -> Outcome {
    let connect = |name| Client::builder(bootstrap).client_id(name).connect();
    let checkout = connect("checkout").await?;
    create(&checkout).await?;
    tokio::try_join!(
        place_orders(checkout),
        issue_invoices(connect("billing").await?),
        analyze(connect("analytics").await?),
        send_emails(connect("mailer").await?),
    )?;
    Ok(())
}

async fn create(client: &Client) -> Outcome {
    let topics = [
        NewTopic::new(TopicName::new(ORDERS)?).partitions(3).config("retention.ms", "86400000"),
        NewTopic::new(TopicName::new(INVOICES)?).config("retention.ms", "86400000"),
        NewTopic::new(TopicName::new(CUSTOMERS)?)
            .config("cleanup.policy", "compact")
            .config("key.index", "true"),
    ];
    for (_, created) in client.admin().create_topics(topics).await? {
        if let Err(error) = created
            && error.code() != Some(ErrorCode::TopicAlreadyExists)
        {
            return Err(error.into());
        }
    }
    client.queue(EMAILS).configure(QueueChange::default().or_create(1)).await?;
    let exchange = client.exchange("shop.notifications");
    exchange.create(ExchangeSettings::new("topic")).await?;
    Ok(exchange.bind(Binding::new(Destination::Queue(EMAILS.to_owned()), "order.*")).await?)
}

async fn place_orders(client: Client) -> Outcome {
    let (id, _) = client
        .schemas()
        .register(&format!("{ORDERS}-value"), &Schema::new(SchemaFormat::Avro, ORDER_SCHEMA))
        .await?;
    let encoder = Encoder::new(SchemaFormat::Avro, ORDER_SCHEMA, &[], None)?;
    let producer = client.producer().build().await?;
    let emails = client.queue(EMAILS);
    for number in 0_u64.. {
        let customer = format!("c{}", rand::rng().random_range(1..=50));
        let item = ITEMS[rand::rng().random_range(0..ITEMS.len())];
        let order =
            json!({"customer": customer, "item": item, "quantity": number % 3 + 1}).to_string();
        let placed = Event::new("/checkout", "OrderPlaced")
            .with_data("application/avro", id.prefix(&encoder.encode(order.as_bytes())?));
        producer.send(Record::to(ORDERS).key(customer.clone()).event(placed)).await?;
        if number % 5 == 0 {
            emails.send(Message::new(order)).await?;
            producer
                .send(
                    Record::to(CUSTOMERS)
                        .key(customer)
                        .value(json!({"last_item": item}).to_string()),
                )
                .await?;
        }
        let is_rush = number % 800 < 500;
        sleep(Duration::from_millis(if is_rush { 30 } else { 160 })).await;
    }
    Ok(())
}

/// Each invoice is an effect of its order, which the console's Events page shows.
async fn issue_invoices(client: Client) -> Outcome {
    let producer = client.producer().build().await?;
    consume(&client, "shop.billing", async |order| {
        let invoice = json!({"partition": order.partition.0, "order": order.offset.0});
        let issued = Event::new("/billing", "InvoiceIssued").with_json(&invoice)?.caused_by(order);
        producer.send(Record::to(INVOICES).event(issued)).await?;
        Ok(())
    })
    .await
}

/// This is slower than the orders in a rush, so that its lag rises and falls.
async fn analyze(client: Client) -> Outcome {
    consume(&client, "shop.analytics", async |_| {
        sleep(Duration::from_millis(70)).await;
        Ok(())
    })
    .await
}

async fn consume(
    client: &Client,
    group: &str,
    handle: impl AsyncFn(&ReadRecord) -> Outcome,
) -> Outcome {
    let mut consumer =
        client.consumer(group).topics([ORDERS]).start(StartPolicy::Earliest).build().await?;
    while let Some(record) = consumer.recv().await? {
        handle(&record).await?;
        consumer.mark(&record);
    }
    Ok(())
}

async fn send_emails(client: Client) -> Outcome {
    let emails = client.queue(EMAILS);
    loop {
        for job in emails.receive(10, RETRY_PAUSE).await? {
            let bounces = job.record.offset.0 % 100 == 3;
            emails
                .settle(
                    job.receipt,
                    if bounces {
                        Action::Reject("the mailbox does not exist".to_owned())
                    } else {
                        Action::Ack
                    },
                )
                .await?;
        }
    }
}
