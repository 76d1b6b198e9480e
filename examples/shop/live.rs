//! Runs the shop on an existing cluster until Ctrl-C, so that its console has something to show.
//!
//! Beside the four services, a queue on the same topic sends receipts. Some of them fail, and become
//! dead letters. The checkout takes an order per second.

use std::time::Duration;

use tidelog::demo::connect;
use tidelog_client::keys::Token;
use tidelog_client::queue::NewQueue;
use tidelog_client::{Client, HandlerError, ReadRecord};
use tokio::time::sleep;

use crate::checkout::Checkout;
use crate::process::{Launcher, Process};
use crate::scenario::{CONSUMERS, TOPIC, create_topic};
use crate::services::Kind;
use crate::{Error, Language};

const QUEUE: &str = "receipts";
const ORDERS_PER_SECOND: u32 = 10;

/// The shop closes after this many orders, which take almost three hours.
const ORDERS: u32 = 100_000;

/// One receipt in this many cannot be sent.
const RECEIPTS_PER_FAILURE: u64 = 40;

pub(crate) async fn run(bootstrap: &[String]) -> Result<(), Error> {
    let (client, dir) = (
        connect(bootstrap, "shop").await?,
        tempfile::Builder::new().prefix("tidelog-shop-").tempdir()?,
    );
    create_topic(&client).await?;
    client
        .queue(QUEUE)
        .create(NewQueue::new().topic(TOPIC).start(tidelog_client::Position::Earliest))
        .await?;
    let launcher = Launcher {
        bootstrap: bootstrap.join(","),
        topic: TOPIC.to_owned(),
        dir: dir.path().to_owned(),
    };
    let consumers = CONSUMERS.into_iter().chain([Kind::Inventory]);
    let mut services = consumers
        .map(|kind| launcher.start(kind, Language::Rust, &[]))
        .collect::<Result<Vec<_>, _>>()?;
    let pause = 1.0 / f64::from(ORDERS_PER_SECOND);
    let arguments = [
        format!("--orders={ORDERS}"),
        format!("--products={}", ORDERS / 40),
        format!("--pause={pause}"),
    ];
    let mut order = launcher.start(Kind::Order, Language::Rust, &arguments)?;
    println!("== the shop is open, with {ORDERS_PER_SECOND} orders per second; Ctrl-C closes it");
    tokio::select! {
        biased;
        interrupted = tokio::signal::ctrl_c() => interrupted?,
        ended = order.ended(Duration::from_secs(ORDERS.into())) => ended?,
        failed = watch(&mut services) => return Err(failed),
        ended = send_receipts(&client) => ended?,
        ended = check_out(&client) => ended?,
    }
    Ok(())
}

/// Places orders and performs their steps. After a restart, the orders that exist change nothing.
async fn check_out(client: &Client) -> Result<(), Error> {
    let checkout = Checkout::new(client);
    let _projection = checkout.open().await?;
    let place = async {
        for number in 0..ORDERS {
            let is_new = checkout.place(number, Duration::from_secs(10)).await? != Token::default();
            sleep(Duration::from_secs(is_new.into())).await;
        }
        Ok(())
    };
    tokio::try_join!(place, checkout.orchestrate(None)).map(drop)
}

/// Returns the error of the first service that exits.
async fn watch(services: &mut [Process]) -> Error {
    loop {
        sleep(Duration::from_secs(1)).await;
        if let Err(error) = services.iter_mut().try_for_each(Process::check_running) {
            return error;
        }
    }
}

/// A dead letter succeeds when it is redriven, like an email after the mailbox was emptied.
async fn send_receipts(client: &Client) -> Result<(), Error> {
    let failed = std::sync::Mutex::new(std::collections::HashSet::new());
    let handler = move |record: ReadRecord| {
        let is_unlucky = (record.offset.0 + 1).is_multiple_of(RECEIPTS_PER_FAILURE);
        let fails = is_unlucky
            && failed.lock().is_ok_and(|mut it| it.insert((record.partition, record.offset)));
        std::future::ready(if fails {
            Err(HandlerError::poison("the customer's mailbox is full"))
        } else {
            Ok(())
        })
    };
    client.queue(QUEUE).worker(handler).run_until(std::future::pending()).await?;
    Ok(())
}
