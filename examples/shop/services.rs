//! The Rust implementations of the four services.

use std::path::PathBuf;
use std::pin::pin;
use std::time::Duration;

use tidelog_client::typed::Json;
use tidelog_client::{Client, StartPolicy, shutdown_signal};
use tokio::task::block_in_place;

use crate::Error;
use crate::event::{Event, ORDER_CREATED};
use crate::journal::{Entry, Journal};

/// The initial stock of each product.
pub(crate) const INITIAL_STOCK: i64 = 100;
/// The quantity in each order.
pub(crate) const QUANTITY: i64 = 2;
/// The number in the first product id, `product456`.
const FIRST_PRODUCT: u32 = 456;

/// A service.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Kind {
    Order,
    Inventory,
    Shipping,
    Notification,
}

impl Kind {
    /// Returns the service's name, which is also the name of its consumer group and journal.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Order => "order",
            Self::Inventory => "inventory",
            Self::Shipping => "shipping",
            Self::Notification => "notification",
        }
    }
}

/// The arguments that every service accepts, in every language.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// Bootstrap broker addresses, separated by commas
    #[arg(long, value_delimiter = ',')]
    bootstrap: Vec<String>,
    /// Topic for the order events
    #[arg(long)]
    topic: String,
    /// Consumer group (not used by the order service)
    #[arg(long, default_value = "")]
    group: String,
    /// Path of the service's journal
    #[arg(long)]
    journal: PathBuf,
    /// Number of orders to create
    #[arg(long, default_value_t = 1)]
    orders: u32,
    /// Number of distinct products
    #[arg(long, default_value_t = 1)]
    products: u32,
    /// Seconds between orders
    #[arg(long, default_value_t = 0.0)]
    pause: f64,
}

/// Runs a service. The order service exits after its last order, and the others on SIGTERM or
/// Ctrl-C.
pub(crate) async fn run(kind: Kind, args: &Args) -> Result<(), Error> {
    tidelog::local::parent_watch();
    let mut journal = Journal::open(&args.journal)?;
    let client = Client::builder(&args.bootstrap).client_id(kind.name()).connect().await?;
    match kind {
        Kind::Order => create_orders(&client, args, &mut journal).await,
        Kind::Inventory => {
            println!("Inventory Service is waiting for order events. To exit press CTRL+C");
            consume(&client, args, |event| update_inventory(&mut journal, event)).await
        }
        Kind::Shipping => consume(&client, args, |event| ship(&mut journal, event)).await,
        Kind::Notification => consume(&client, args, |event| notify(&mut journal, event)).await,
    }
}

async fn create_orders(client: &Client, args: &Args, journal: &mut Journal) -> Result<(), Error> {
    let producer = client.producer().build().await?;
    let orders = producer.typed(args.topic.as_str(), Json)?;
    for number in 0..args.orders {
        let product = format!("product{}", FIRST_PRODUCT + number % args.products);
        let event = Event::order_created("user123", product, QUANTITY);
        let order = &event.data;
        // Key by product, so that one consumer applies all stock changes of a product in order.
        orders.send(&order.product_id, &event).await?;
        let (product_id, quantity) = (Some(order.product_id.clone()), Some(order.quantity));
        let entry = |_: &_| Entry { product_id, quantity, ..Entry::default() };
        block_in_place(|| journal.record(&event.event_id, entry))?;
        println!("Order created and event published: {}", order.order_id);
        tokio::time::sleep(Duration::from_secs_f64(args.pause)).await;
    }
    Ok(producer.close(Duration::from_secs(10)).await?)
}

/// Passes each event to `handle` until the process receives SIGTERM or SIGINT.
async fn consume(
    client: &Client,
    args: &Args,
    mut handle: impl FnMut(&Event) -> std::io::Result<()>,
) -> Result<(), Error> {
    let mut stop = pin!(shutdown_signal()?);
    let topics = [args.topic.as_str()];
    let consumer = client.consumer(&args.group).topics(topics).start(StartPolicy::Earliest);
    let mut events = consumer.build().await?.typed::<Event, _>(Json);
    loop {
        let received = tokio::select! {
            biased;
            () = &mut stop => break,
            received = events.recv() => received,
        };
        match received {
            Ok(Some(event)) => {
                if event.kind == ORDER_CREATED {
                    block_in_place(|| handle(&event))?;
                }
                // The record is redelivered only if this process crashes before the next commit.
                event.mark();
            }
            Ok(None) => return Err("the consumer has ended".into()),
            Err(err) if err.is_retriable() => {
                eprintln!("retrying: {}", tidelog::with_sources(&err))
            }
            Err(err) => return Err(err.into()),
        }
    }
    Ok(events.close().await?)
}

fn update_inventory(journal: &mut Journal, event: &Event) -> std::io::Result<()> {
    let order = &event.data;
    let entry = journal.record(&event.event_id, |stock| Entry {
        product_id: Some(order.product_id.clone()),
        quantity: Some(order.quantity),
        stock: Some(stock.get(&order.product_id).unwrap_or(&INITIAL_STOCK) - order.quantity),
        ..Entry::default()
    })?;
    match entry.stock {
        Some(stock) => {
            let product = &order.product_id;
            println!("Inventory updated for product {product}. New stock: {stock}");
        }
        None => print_replay(event),
    }
    Ok(())
}

fn ship(journal: &mut Journal, event: &Event) -> std::io::Result<()> {
    let line = |order_id: &str| println!("Shipment prepared for order {order_id}");
    once(journal, event, line)
}

fn notify(journal: &mut Journal, event: &Event) -> std::io::Result<()> {
    let user = &event.data.user_id;
    once(journal, event, |order_id| println!("Notification sent to {user} for order {order_id}"))
}

fn once(journal: &mut Journal, event: &Event, act: impl FnOnce(&str)) -> std::io::Result<()> {
    let entry = journal.record(&event.event_id, |_| Entry::default())?;
    if entry.replay {
        print_replay(event);
    } else {
        act(&event.data.order_id);
    }
    Ok(())
}

fn print_replay(event: &Event) {
    println!("Replay of event {} left alone", event.event_id);
}
