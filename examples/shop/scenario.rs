//! The scenario: starts the cluster and the services, injects failures, and runs the audit.

use std::path::Path;
use std::time::{Duration, Instant};

use tidelog::demo::{connect, leader_now};
use tidelog::local::{LocalCluster, Setup};
use tidelog_client::admin::NewTopic;
use tidelog_client::{Client, ErrorCode};
use tokio::time::sleep;

use crate::audit::Audit;
use crate::process::{Launcher, Process};
use crate::services::Kind;
use crate::{Error, ScenarioArgs, checkout, journal};

const BROKERS: u32 = 3;
const PARTITIONS: u32 = 6;
pub(crate) const TOPIC: &str = "order_events";
/// The partition whose leader is killed.
const VICTIM: u32 = 0;
pub(crate) const CONSUMERS: [Kind; 3] = [Kind::Inventory, Kind::Shipping, Kind::Notification];
/// The number of orders per product, chosen so that the stock never runs out.
const ORDERS_PER_PRODUCT: u32 = 40;
/// A generous timeout for steps that normally take a second or two.
const TIMEOUT: Duration = Duration::from_secs(60);
const POLL: Duration = Duration::from_millis(20);

/// Runs the scenario, and returns whether its audits passed. All child processes are stopped when it
/// ends or is interrupted.
pub(crate) async fn run(args: &ScenarioArgs) -> Result<bool, Error> {
    let temporary = tempfile::Builder::new().prefix("tidelog-shop-").tempdir()?;
    let dir = match &args.dir {
        Some(dir) => std::path::absolute(dir)?,
        None => temporary.path().to_owned(),
    };
    std::fs::create_dir_all(&dir)?;
    if std::fs::read_dir(&dir)?.next().is_some() {
        return Err(format!("{} is not empty", dir.display()).into());
    }
    let result = tokio::select! {
        biased;
        interrupted = tokio::signal::ctrl_c() => {
            interrupted?;
            return Err("interrupted before the audit".into());
        }
        result = run_in(args, &dir) => result,
    };
    if !matches!(result, Ok(true)) && args.dir.is_none() {
        println!("logs and journals are kept in {}", temporary.keep().display());
    }
    result
}

async fn run_in(args: &ScenarioArgs, dir: &Path) -> Result<bool, Error> {
    let started = Instant::now();
    let say = |what: &str| println!("== {:>5.1} s  {what}", started.elapsed().as_secs_f64());
    let mut cluster = LocalCluster::create(&Setup::new(dir, BROKERS)?)?;
    cluster.start_all()?;
    cluster.ready(TIMEOUT).await?;
    let client = connect(&cluster.bootstrap(), "shop").await?;
    create_topic(&client).await?;
    say(&format!(
        "started {BROKERS} brokers and created topic {TOPIC} with {PARTITIONS} partitions"
    ));

    let languages = args.languages();
    let bootstrap = cluster.bootstrap().join(",");
    let launcher = Launcher { bootstrap, topic: TOPIC.to_owned(), dir: dir.to_owned() };
    launcher.prepare(&languages)?;
    let [first, second] = languages.inventory;
    let inventory = launcher.start(Kind::Inventory, first, &[])?;
    let mut services = vec![
        launcher.start(Kind::Inventory, second, &[])?,
        launcher.start(Kind::Shipping, crate::Language::Rust, &[])?,
        launcher.start(Kind::Notification, languages.notification, &[])?,
    ];
    let pause = f64::from(args.seconds) / f64::from(args.orders);
    let products = args.orders.div_ceil(ORDERS_PER_PRODUCT);
    let more = [
        format!("--orders={}", args.orders),
        format!("--products={products}"),
        format!("--pause={pause}"),
    ];
    let mut order = launcher.start(Kind::Order, languages.order, &more)?;

    until_done(&launcher, Kind::Inventory, args.orders / 4, &mut services).await?;
    let pid = inventory.kill()?;
    say(&format!("killed inventory process {pid}: the other one takes over"));
    until_done(&launcher, Kind::Inventory, args.orders / 2, &mut services).await?;
    services.push(launcher.start(Kind::Inventory, first, &[])?);
    say("started another inventory process");

    let broker = leader(&client, |_| true).await?;
    cluster.broker_mut(broker).kill()?;
    say(&format!("killed broker {broker}, leader of {TOPIC}/{VICTIM}"));
    let next = leader(&client, |leader| leader != broker).await?;
    say(&format!("broker {next} leads {TOPIC}/{VICTIM}"));
    until_done(&launcher, Kind::Inventory, args.orders * 3 / 4, &mut services).await?;
    cluster.broker_mut(broker).start()?;
    say(&format!("started broker {broker} again"));

    order.ended(TIMEOUT + Duration::from_secs(args.seconds.into())).await?;
    for kind in CONSUMERS {
        until_done(&launcher, kind, args.orders, &mut services).await?;
    }
    say("all services have processed all orders");
    for service in services {
        service.stop(TIMEOUT).await?;
    }
    say("every service has left its group");
    let audit = Audit::read(&launcher, &CONSUMERS)?;
    println!("\n{audit}\n");
    say(&format!("checking out {} orders, each as a saga", args.checkouts));
    Ok(audit.passed() && checkout::drill::run(&client, &launcher.bootstrap, args.checkouts).await?)
}

/// Creates the topic with the cluster's default of three replicas, unless it exists.
pub(crate) async fn create_topic(client: &Client) -> Result<(), Error> {
    let topic = NewTopic::new(TOPIC.parse()?).partitions(PARTITIONS);
    for (_, created) in client.admin().create_topics([topic]).await? {
        match created {
            Err(error) if error.code() != Some(ErrorCode::TopicAlreadyExists) => {
                return Err(error.into());
            }
            _ => {}
        }
    }
    Ok(())
}

/// Waits until a service has applied at least `events` events.
async fn until_done(
    launcher: &Launcher,
    kind: Kind,
    events: u32,
    services: &mut [Process],
) -> Result<(), Error> {
    let deadline = Instant::now() + TIMEOUT;
    let path = launcher.journal(kind);
    loop {
        let entries = journal::read(&path)?;
        let done = entries.iter().filter(|entry| !entry.replay).count();
        if done >= events as usize {
            return Ok(());
        }
        services.iter_mut().try_for_each(Process::check_running)?;
        if Instant::now() >= deadline {
            let name = kind.name();
            return Err(
                format!("{name} applied only {done} of {events} events in {TIMEOUT:?}").into()
            );
        }
        sleep(POLL).await;
    }
}

/// Polls until the `VICTIM` partition has a leader that satisfies `wanted`, and returns it.
async fn leader(client: &Client, wanted: impl Fn(u32) -> bool) -> Result<u32, Error> {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        // A broker that is being killed may return an error, so retry until the deadline.
        match leader_now(client, TOPIC, VICTIM).await {
            Ok(Some(leader)) if wanted(leader) => return Ok(leader),
            Err(err) if Instant::now() >= deadline => return Err(err.into()),
            Ok(_) if Instant::now() >= deadline => {
                return Err("timed out waiting for a leader".into());
            }
            Ok(_) | Err(_) => sleep(POLL).await,
        }
    }
}
