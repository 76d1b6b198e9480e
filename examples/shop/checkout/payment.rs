//! The payment of one order. It stands in for a bank that takes idempotency keys.

use std::convert::Infallible;

use serde::{Deserialize, Serialize};
use tidelog_client::events::{Aggregate, BoxError, DomainEvent, Event};

/// How the bank treats a customer's card.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Card {
    Good,
    Declined,
    Unreachable,
}

/// The payment's latest event.
#[derive(Debug, Default)]
pub(crate) struct Payment(pub(super) Option<Outcome>);

#[derive(Debug)]
pub(crate) enum Command {
    Charge(Card),
    Cancel,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "type")]
pub(crate) enum Outcome {
    CardCharged,
    CardDeclined,
    ChargeRefunded,
    /// The order was cancelled first, so a charge that arrives late does nothing.
    PaymentVoided,
}

impl Aggregate for Payment {
    type Command = Command;
    type Event = Outcome;
    type Rejection = Infallible;

    fn decide(&self, command: &Command) -> Result<Vec<Outcome>, Infallible> {
        Ok(match (self.0, command) {
            (None, Command::Charge(Card::Good)) => vec![Outcome::CardCharged],
            (None, Command::Charge(Card::Declined)) => vec![Outcome::CardDeclined],
            (None, Command::Cancel) => vec![Outcome::PaymentVoided],
            (Some(Outcome::CardCharged), Command::Cancel) => vec![Outcome::ChargeRefunded],
            _ => vec![],
        })
    }

    fn evolve(&mut self, outcome: &Outcome) {
        self.0 = Some(*outcome);
    }
}

impl DomainEvent for Outcome {
    fn encode(&self) -> Result<Event, BoxError> {
        super::encode("/shop/payments", self)
    }

    fn decode(event: &Event) -> Result<Self, BoxError> {
        Ok(event.json()?)
    }
}
