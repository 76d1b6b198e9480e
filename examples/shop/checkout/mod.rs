//! The checkout: stock and payments are event-sourced, and each order is a saga over them.
//!
//! `stock` and `payment` are aggregates, `order` is the saga, and `orchestrator` performs its steps.
//! `drill` places orders while it kills the orchestrator at every step, and `audit` checks the result.

mod audit;
pub(crate) mod drill;
pub(crate) mod orchestrator;
mod order;
mod payment;
mod stock;

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use serde::Serialize;
use serde_json::Value;
use tidelog_client::admin::NewTopic;
use tidelog_client::events::{Aggregates, BoxError, Event, Sagas, TopicView};
use tidelog_client::keys::{Keys, Token};
use tidelog_client::{Client, ErrorCode, ReadRecord, Runner};

use self::order::{Order, Placement};
use self::payment::{Card, Payment};
use self::stock::Stock;
use crate::Error;

const ORDERS: &str = "checkout.orders";
const STOCK: &str = "checkout.stock";
const STOCK_SNAPSHOTS: &str = "checkout.stock.snapshots";
const PAYMENTS: &str = "checkout.payments";

/// The view with each order's latest event, and the consumer group that builds it.
const STATUS: &str = "checkout.status";

const PARTITIONS: u32 = 3;

/// How soon another orchestrator takes over the steps of one that has died.
const LEASE: Duration = Duration::from_secs(1);

/// After this many orders, the shop offers new products.
const ORDERS_PER_CATALOG: u32 = 100;

/// How many units each order asks for.
const QUANTITY: u32 = 2;

/// The handles on the checkout's topics.
#[derive(Clone, Debug)]
pub(crate) struct Checkout {
    client: Client,
    orders: Sagas<Order>,
    stock: Aggregates<Stock>,
    payments: Aggregates<Payment>,
    status: Keys,
}

impl Checkout {
    pub(crate) fn new(client: &Client) -> Self {
        Self {
            client: client.clone(),
            orders: client.sagas(ORDERS),
            stock: client.aggregates(STOCK).snapshots(STOCK_SNAPSHOTS, 20),
            payments: client.aggregates(PAYMENTS),
            status: client.keys(STATUS),
        }
    }

    /// Creates the topics unless they exist, and starts the projection of the status view.
    pub(crate) async fn open(&self) -> Result<Runner, Error> {
        let policies = [
            (STOCK, "delete"),
            (PAYMENTS, "delete"),
            (STOCK_SNAPSHOTS, "compact"),
            (STATUS, "compact"),
        ];
        for (name, policy) in policies {
            let topic = NewTopic::new(name.parse()?).partitions(PARTITIONS);
            let topic = topic.config("key.versions", "true").config("cleanup.policy", policy);
            match self.client.admin().create_topics([topic]).await?.remove(0).1 {
                Err(error) if error.code() != Some(ErrorCode::TopicAlreadyExists) => {
                    return Err(error.into());
                }
                _ => {}
            }
        }
        self.orders.create(PARTITIONS, LEASE).await?;
        let latest =
            |_, record: &ReadRecord| Ok(record.event().map(|it| it.event_type().to_owned().into()));
        let view = TopicView::new(self.status.clone(), |record| record.key.clone(), latest);
        Ok(self.client.project(STATUS, [ORDERS], view).build().await?)
    }

    /// Places the order with this number, and stocks the products of a new catalog. One card in ten
    /// is declined, and for one in fifty the bank never responds.
    pub(crate) async fn place(&self, number: u32, timeout: Duration) -> Result<Token, Error> {
        if number.is_multiple_of(ORDERS_PER_CATALOG) {
            for (product, units) in catalog(number) {
                self.stock.execute(product, &stock::Command::Introduce(units)).await?;
            }
        }
        let (product, _) = product(number);
        let card = match (number % 10, number % 50) {
            (0, _) => Card::Declined,
            (_, 7) => Card::Unreachable,
            _ => Card::Good,
        };
        let placement =
            Placement { product, quantity: QUANTITY, card, timeout_ms: timeout.as_millis() as u64 };
        Ok(self.orders.execute(order_id(number), &order::Command::Place(placement)).await?.token)
    }

    /// Returns an order's status from the view, which reflects at least the writes of `token`.
    async fn status(&self, number: u32, token: &Token) -> Result<Option<Bytes>, Error> {
        Ok(self.status.after_group(STATUS, token).get(order_id(number)).await?.value().cloned())
    }
}

fn order_id(number: u32) -> String {
    format!("order-{number}")
}

/// An order's product, and that product's initial stock. A tenth of the orders compete for a limited
/// product, which suffices for half of them. The others are spread over several products, because
/// the commands of one product run one after another.
fn product(order_number: u32) -> (String, u32) {
    let catalog = order_number / ORDERS_PER_CATALOG;
    match order_number % 10 {
        5 => (format!("product-{catalog}-limited"), ORDERS_PER_CATALOG / 20 * QUANTITY),
        _ => (format!("product-{catalog}-{}", order_number % 7), ORDERS_PER_CATALOG / 5 * QUANTITY),
    }
}

/// The products of the catalog that starts with this order, and their initial stock.
fn catalog(first_order: u32) -> BTreeMap<String, u32> {
    (first_order..first_order + ORDERS_PER_CATALOG).map(product).collect()
}

/// Encodes a variant of an enum that has `#[serde(tag = "type")]`, as an event of that type.
fn encode(source: &str, event: &impl Serialize) -> Result<Event, BoxError> {
    let json = serde_json::to_value(event)?;
    Ok(Event::new(source, json.get("type").and_then(Value::as_str).ok_or("the event has no type")?)
        .with_json(&json)?)
}
