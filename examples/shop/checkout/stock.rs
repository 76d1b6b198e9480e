//! The stock of one product. Every command is idempotent, because the orchestrator can repeat it.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use tidelog_client::events::{Aggregate, BoxError, DomainEvent, Event};

#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Stock {
    is_introduced: bool,
    pub(super) available: u32,
    pub(super) orders: BTreeMap<String, Claim>,
}

/// What an order has of the stock.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Claim {
    Reserved(u32),
    Shipped(u32),
    /// Kept, so that a reservation that arrives after its release is refused.
    Released,
}

#[derive(Debug)]
pub(crate) enum Command {
    Introduce(u32),
    Reserve { order: String, quantity: u32 },
    Ship { order: String },
    Release { order: String },
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(tag = "type")]
pub(crate) enum Change {
    ProductIntroduced { quantity: u32 },
    StockReserved { order: String, quantity: u32 },
    StockShipped { order: String, quantity: u32 },
    StockReleased { order: String, quantity: u32 },
}

#[derive(Debug, thiserror::Error)]
#[error("the stock is not available for this order")]
pub(crate) struct Unavailable;

impl Aggregate for Stock {
    type Command = Command;
    type Event = Change;
    type Rejection = Unavailable;

    fn decide(&self, command: &Command) -> Result<Vec<Change>, Unavailable> {
        let change = match command {
            Command::Introduce(quantity) => {
                (!self.is_introduced).then_some(Change::ProductIntroduced { quantity: *quantity })
            }
            Command::Reserve { order, quantity } => match self.orders.get(order) {
                Some(Claim::Reserved(_) | Claim::Shipped(_)) => None,
                None if *quantity <= self.available => {
                    Some(Change::StockReserved { order: order.clone(), quantity: *quantity })
                }
                _ => return Err(Unavailable),
            },
            Command::Ship { order } => match self.orders.get(order) {
                Some(Claim::Reserved(quantity)) => {
                    Some(Change::StockShipped { order: order.clone(), quantity: *quantity })
                }
                Some(Claim::Shipped(_)) => None,
                _ => return Err(Unavailable),
            },
            Command::Release { order } => match self.orders.get(order) {
                Some(Claim::Reserved(quantity)) => {
                    Some(Change::StockReleased { order: order.clone(), quantity: *quantity })
                }
                None => Some(Change::StockReleased { order: order.clone(), quantity: 0 }),
                Some(Claim::Released) => None,
                Some(Claim::Shipped(_)) => return Err(Unavailable),
            },
        };
        Ok(Vec::from_iter(change))
    }

    fn evolve(&mut self, change: &Change) {
        match change {
            Change::ProductIntroduced { quantity } => {
                (self.is_introduced, self.available) = (true, *quantity)
            }
            Change::StockReserved { order, quantity } => {
                self.available -= quantity;
                self.orders.insert(order.clone(), Claim::Reserved(*quantity));
            }
            Change::StockShipped { order, quantity } => {
                _ = self.orders.insert(order.clone(), Claim::Shipped(*quantity))
            }
            Change::StockReleased { order, quantity } => {
                self.available += quantity;
                self.orders.insert(order.clone(), Claim::Released);
            }
        }
    }

    fn to_snapshot(&self) -> Option<Vec<u8>> {
        serde_json::to_vec(self).ok()
    }

    fn from_snapshot(snapshot: &[u8]) -> Option<Self> {
        serde_json::from_slice(snapshot).ok()
    }
}

impl DomainEvent for Change {
    fn encode(&self) -> Result<Event, BoxError> {
        super::encode("/shop/stock", self)
    }

    fn decode(event: &Event) -> Result<Self, BoxError> {
        Ok(event.json()?)
    }
}
