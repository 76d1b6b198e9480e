//! Places orders, and kills their orchestrator before and after each kind of step.

use std::os::unix::process::ExitStatusExt;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use tidelog_client::Client;
use tokio::time::sleep;

use super::Checkout;
use super::audit::Audit;
use super::orchestrator::STEPS;
use crate::Error;

const POLL: Duration = Duration::from_millis(20);

/// The orchestrator's process, which is killed when this is dropped.
struct Orchestrator(Child);

/// Runs `orders` checkouts, and returns whether the audit passed.
pub(crate) async fn run(client: &Client, bootstrap: &str, orders: u32) -> Result<bool, Error> {
    let checkout = Checkout::new(client);
    let projection = checkout.open().await?;
    // Long enough that few orders time out only because their orchestrator was dead.
    let timeout = Duration::from_secs(10) + Duration::from_millis(40) * orders;
    let (wait_max, points) = (timeout * 5 + Duration::from_secs(60), STEPS.len() as u32 * 2);
    let boundaries =
        STEPS.iter().flat_map(|step| ["before", "after"].map(|when| format!("{when}-{step}")));
    for (wave, boundary) in (0..).zip(boundaries) {
        for number in orders * wave / points..orders * (wave + 1) / points {
            let token = checkout.place(number, timeout).await?;
            if number.is_multiple_of(10) && checkout.status(number, &token).await?.is_none() {
                return Err(
                    format!("the status view lacks order {number}, despite its token").into()
                );
            }
        }
        Orchestrator::start(bootstrap, Some(&boundary))?.killed(wait_max).await?;
        println!("== the orchestrator was killed {}", boundary.replacen('-', " step ", 1));
    }
    let (_orchestrator, deadline) =
        (Orchestrator::start(bootstrap, None)?, Instant::now() + wait_max);
    while checkout.orders.queue().describe().await?.unfinished() > 0
        || !Audit::is_final(&checkout, orders).await?
    {
        if Instant::now() >= deadline {
            return Err(format!("some orders are unfinished after {wait_max:?}").into());
        }
        sleep(POLL * 10).await;
    }
    projection.stop().await?;
    let audit = Audit::read(&checkout, orders).await?;
    println!("\n{audit}");
    Ok(audit.passed())
}

impl Orchestrator {
    fn start(bootstrap: &str, die_at: Option<&str>) -> Result<Self, Error> {
        let mut command = Command::new(std::env::current_exe()?);
        command
            .args(["orchestrator", "--bootstrap", bootstrap])
            .args(die_at.map(|at| format!("--die-at={at}")));
        // The process exits when this pipe closes, so it cannot outlive the shop.
        Ok(Self(command.stdin(Stdio::piped()).spawn()?))
    }

    async fn killed(mut self, within: Duration) -> Result<(), Error> {
        let deadline = Instant::now() + within;
        while Instant::now() < deadline {
            match self.0.try_wait()? {
                Some(status) if status.signal().is_some() => return Ok(()),
                Some(status) => return Err(format!("the orchestrator failed: {status}").into()),
                None => sleep(POLL).await,
            }
        }
        Err(format!("no order reached the step within {within:?}").into())
    }
}

impl Drop for Orchestrator {
    fn drop(&mut self) {
        // The process may have ended already.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}
