//! Performs the steps of the orders' sagas.

use rustix::process::{Signal, getpid, kill_process};
use tidelog_client::events::{Effect, ExecuteError};
use tidelog_client::{Client, HandlerError};

use super::order::{Command, Order, Progress, Reason};
use super::payment::Outcome;
use super::{Checkout, payment, stock};
use crate::Error;

/// The steps of an order.
pub(super) const STEPS: [&str; 5] = ["reserve", "charge", "ship", "compensate", "time-out"];

/// The arguments of the orchestrator's process.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// Bootstrap broker addresses, separated by commas
    #[arg(long, value_delimiter = ',')]
    bootstrap: Vec<String>,
    /// Kill this process when an order reaches this point, such as before-ship or after-ship
    #[arg(long)]
    die_at: Option<String>,
}

/// Runs the orchestrator as a process of its own.
pub(crate) async fn run(args: Args) -> Result<(), Error> {
    tidelog::local::parent_watch();
    let client = Client::builder(&args.bootstrap).client_id("orchestrator").connect().await?;
    Checkout::new(&client).orchestrate(args.die_at).await
}

impl Checkout {
    /// Performs steps until the process ends.
    pub(crate) async fn orchestrate(&self, die_at: Option<String>) -> Result<(), Error> {
        let checkout = self.clone();
        let worker = self.orders.worker(move |effect: Effect<Order>| {
            let (checkout, die_at, step) = (checkout.clone(), die_at.clone(), step(&effect.event));
            async move {
                die_if(die_at.as_deref(), &format!("before-{step}"))?;
                let next = checkout.perform(effect).await?;
                // The step has had its effect, but the saga does not know that yet.
                die_if(die_at.as_deref(), &format!("after-{step}"))?;
                Ok(next)
            }
        });
        worker.concurrency(8).run_until(std::future::pending()).await?;
        Ok(())
    }

    async fn perform(
        &self,
        Effect { key, event, state, .. }: Effect<Order>,
    ) -> Result<Option<Command>, HandlerError> {
        let placement =
            state.placement.ok_or_else(|| HandlerError::poison("the order was never placed"))?;
        let (order, product, quantity) =
            (String::from_utf8_lossy(&key).into_owned(), placement.product, placement.quantity);
        Ok(match event {
            Progress::OrderPlaced(_) => match self
                .stock
                .execute(product, &stock::Command::Reserve { order, quantity })
                .await
            {
                Err(ExecuteError::Rejected(_)) => Some(Command::Cancel(Reason::OutOfStock)),
                reserved => reserved.map(|_| Some(Command::Advance(Progress::OrderReserved)))?,
            },
            Progress::OrderReserved => match self
                .payments
                .execute(key, &payment::Command::Charge(placement.card))
                .await?
                .state
                .0
            {
                Some(Outcome::CardCharged) => Some(Command::Advance(Progress::OrderPaid)),
                Some(Outcome::CardDeclined) => Some(Command::Cancel(Reason::Declined)),
                _ => None,
            },
            Progress::OrderPaid => {
                self.stock.execute(product, &stock::Command::Ship { order }).await?;
                Some(Command::Advance(Progress::OrderShipped))
            }
            Progress::OrderCancelled { .. } => {
                self.payments.execute(key, &payment::Command::Cancel).await?;
                self.stock.execute(product, &stock::Command::Release { order }).await?;
                Some(Command::Advance(Progress::OrderCompensated))
            }
            Progress::DeadlineSet { .. } => Some(Command::Cancel(Reason::TimedOut)),
            Progress::OrderShipped | Progress::OrderCompensated => None,
        })
    }
}

fn step(event: &Progress) -> &'static str {
    STEPS[match event {
        Progress::OrderPlaced(_) => 0,
        Progress::OrderReserved => 1,
        Progress::OrderPaid => 2,
        Progress::OrderCancelled { .. } => 3,
        _ => 4,
    }]
}

fn die_if(die_at: Option<&str>, here: &str) -> std::io::Result<()> {
    if die_at == Some(here) { Ok(kill_process(getpid(), Signal::KILL)?) } else { Ok(()) }
}
