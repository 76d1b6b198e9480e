use tidelog_client::events::{Aggregate, BoxError, DomainEvent, Event, ExecuteError};

use crate::keys::{VERSIONED, create, start};

#[derive(Debug, Default)]
pub(crate) struct Account {
    pub(crate) cents: i64,
}

pub(crate) enum Command {
    Deposit(i64),
    Withdraw(i64),
}

#[derive(Debug)]
pub(crate) struct Booked(i64);

impl Aggregate for Account {
    type Command = Command;
    type Event = Booked;
    type Rejection = &'static str;

    fn decide(&self, command: &Command) -> Result<Vec<Booked>, &'static str> {
        match *command {
            Command::Deposit(cents) => Ok(vec![Booked(cents)]),
            Command::Withdraw(cents) if cents <= self.cents => Ok(vec![Booked(-cents)]),
            Command::Withdraw(_) => Err("insufficient funds"),
        }
    }

    fn evolve(&mut self, Booked(cents): &Booked) {
        self.cents += cents;
    }

    fn to_snapshot(&self) -> Option<Vec<u8>> {
        Some(self.cents.to_be_bytes().into())
    }

    fn from_snapshot(snapshot: &[u8]) -> Option<Self> {
        Some(Self { cents: i64::from_be_bytes(snapshot.try_into().ok()?) })
    }
}

impl DomainEvent for Booked {
    fn encode(&self) -> Result<Event, BoxError> {
        Ok(Event::new("/accounts", "Booked").with_schema_version(2).with_json(&self.0)?)
    }

    fn decode(event: &Event) -> Result<Self, BoxError> {
        // Version 1 of the event had whole dollars.
        let factor = if event.schema_version() == 1 { 100 } else { 1 };
        Ok(Self(event.json::<i64>()? * factor))
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_account_is_never_overdrawn() -> super::Result {
    let (_cluster, client, _) = start(1, 1, &[]).await;
    create(&client, "accounts", 3, &[VERSIONED]).await;

    let accounts = client.aggregates::<Account>("accounts");
    accounts.execute("ada", &Command::Deposit(500)).await?;
    let refused = accounts.execute("ada", &Command::Withdraw(800)).await;
    assert!(matches!(refused, Err(ExecuteError::Rejected("insufficient funds"))));
    assert_eq!(accounts.load("ada").await?.state.cents, 500);
    Ok(())
}
