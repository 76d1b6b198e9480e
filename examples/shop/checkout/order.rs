//! The saga of one order: reserve, charge and ship, or cancel and compensate.

use std::convert::Infallible;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tidelog_client::events::{Aggregate, BoxError, DomainEvent, Event, Saga, Schedule};

use super::payment::Card;

#[derive(Debug, Default)]
pub(crate) struct Order {
    pub(super) placement: Option<Placement>,
    /// The latest event, apart from the timer.
    pub(super) progress: Option<Progress>,
    pub(super) cancelled_for: Option<Reason>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Placement {
    pub(super) product: String,
    pub(super) quantity: u32,
    pub(super) card: Card,
    /// How long the order may take to be paid.
    pub(super) timeout_ms: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum Reason {
    OutOfStock,
    Declined,
    TimedOut,
}

#[derive(Debug)]
pub(crate) enum Command {
    Place(Placement),
    /// Reports that a step has succeeded.
    Advance(Progress),
    Cancel(Reason),
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "type")]
pub(crate) enum Progress {
    OrderPlaced(Placement),
    DeadlineSet { after_ms: u64 },
    OrderReserved,
    OrderPaid,
    OrderShipped,
    OrderCancelled { reason: Reason },
    OrderCompensated,
}

impl Aggregate for Order {
    type Command = Command;
    type Event = Progress;
    type Rejection = Infallible;

    fn decide(&self, command: &Command) -> Result<Vec<Progress>, Infallible> {
        use Progress::*;
        Ok(match (&self.progress, command) {
            (None, Command::Place(it)) => {
                vec![DeadlineSet { after_ms: it.timeout_ms }, OrderPlaced(it.clone())]
            }
            (Some(OrderPlaced(_)), Command::Advance(next @ OrderReserved))
            | (Some(OrderReserved), Command::Advance(next @ OrderPaid))
            | (Some(OrderPaid), Command::Advance(next @ OrderShipped))
            | (Some(OrderCancelled { .. }), Command::Advance(next @ OrderCompensated)) => {
                vec![next.clone()]
            }
            (Some(OrderPlaced(_) | OrderReserved), Command::Cancel(reason)) => {
                vec![OrderCancelled { reason: *reason }]
            }
            // The timer of a paid order, or the late result of a step that the compensation undoes.
            _ => vec![],
        })
    }

    fn evolve(&mut self, event: &Progress) {
        match event {
            Progress::DeadlineSet { .. } => return,
            Progress::OrderPlaced(placement) => self.placement = Some(placement.clone()),
            Progress::OrderCancelled { reason } => self.cancelled_for = Some(*reason),
            _ => {}
        }
        self.progress = Some(event.clone());
    }
}

impl Saga for Order {
    fn schedule(event: &Progress) -> Schedule {
        match event {
            Progress::DeadlineSet { after_ms } => Schedule::After(Duration::from_millis(*after_ms)),
            Progress::OrderShipped | Progress::OrderCompensated => Schedule::Never,
            _ => Schedule::Now,
        }
    }
}

impl DomainEvent for Progress {
    fn encode(&self) -> Result<Event, BoxError> {
        super::encode("/shop/orders", self)
    }

    fn decode(event: &Event) -> Result<Self, BoxError> {
        Ok(event.json()?)
    }
}
