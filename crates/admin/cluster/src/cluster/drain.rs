//! `tidelog cluster drain`: moves all replicas off a broker and shows the progress.

use std::process::ExitCode;
use std::time::Duration;

use clap::Args;
use serde::Serialize;
use tidelog_client::admin::Admin;
use tidelog_terminal::connection::connect;
use tidelog_terminal::progress::Step;
use tidelog_terminal::{Failure, Globals, Interrupt, Page, parse_duration, plural};
use tidelog_types::BrokerId;
use tokio::time::{Instant, sleep};

/// How often to poll the drain's progress.
const POLL_INTERVAL: Duration = Duration::from_millis(300);
/// How many of the balancer's warnings a timeout repeats.
const CAUSES_MAX: usize = 3;
const KIND: &str = "cluster.drain";

/// Arguments of `cluster drain`.
#[derive(Args, Debug)]
pub struct DrainArgs {
    /// ID of the broker
    #[arg(value_name = "ID")]
    broker: u32,
    /// Cancel the drain: the broker keeps its remaining replicas and can receive new ones
    #[arg(long, conflicts_with_all = ["wait", "detach"])]
    cancel: bool,
    /// Wait at most this long for the drain to finish; the default is no limit
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    wait: Option<Duration>,
    /// Return immediately while the drain continues in the background
    #[arg(long, conflicts_with = "wait")]
    detach: bool,
}

/// The drain's status.
#[derive(Debug, Serialize)]
struct DrainStatus {
    broker: u32,
    draining: bool,
    /// The number of replicas still on the broker.
    replicas: u32,
    drained: bool,
}

/// Runs `cluster drain`.
pub async fn run(globals: &Globals, args: &DrainArgs) -> Result<ExitCode, Failure> {
    let client = connect(globals).await?;
    let (admin, broker) = (client.admin(), BrokerId(args.broker));
    let id = args.broker;
    if args.cancel {
        let replicas = admin.cancel_drain(broker).await?;
        let response = DrainStatus { broker: id, draining: false, replicas, drained: false };
        let hosted = plural(replicas, "partition");
        let sentence = format!("cancelled the drain of broker {id}, which still hosts {hosted}");
        let mut page = Page::new().sentence(sentence);
        // The drain is cancelled, whether or not this call succeeds.
        let brokers = admin.cluster().await.map(|cluster| cluster.brokers).unwrap_or_default();
        let held = brokers.iter().find(|known| known.id == broker).map_or(0, |it| it.replicas);
        if held > replicas {
            let moving = plural(held - replicas, "more partition");
            page = page.sentence(format!(
                "it has the data of {moving}, whose moves continue; to revert them: tidelog cluster \
                 rebalance --cancel"
            ));
        }
        globals.output().item(KIND, &response, |_| page)?;
        return Ok(ExitCode::SUCCESS);
    }
    let mut replicas = admin.drain_broker(broker).await?;
    if !args.detach {
        replicas = wait(&admin, args, replicas).await?;
    }
    let drained = replicas == 0 && !args.detach;
    let response = DrainStatus { broker: id, draining: true, replicas, drained };
    let page = match drained {
        true => Page::new()
            .verdict(true, format!("broker {id} is drained"))
            .sentence(format!("remove it from the cluster: tidelog cluster remove {id}")),
        false => Page::new()
            .sentence(format!("broker {id} is draining: {} left", plural(replicas, "partition")))
            .sentence("follow the progress: tidelog cluster brokers"),
    };
    globals.output().item(KIND, &response, |_| page)?;
    Ok(ExitCode::SUCCESS)
}

/// Waits until the broker has no replicas left, and returns the number left, which is always 0.
/// `replicas` is the initial count, for the progress report.
async fn wait(admin: &Admin, args: &DrainArgs, replicas: u32) -> Result<u32, Failure> {
    let id = args.broker;
    let mut interrupt = Interrupt::listen()?;
    let deadline = args.wait.map(|wait| Instant::now() + wait);
    let mut step = Step::new("draining", replicas.into());
    let mut left = replicas;
    // A response that doesn't show the drain may come from a broker with stale metadata. So treat
    // the drain as cancelled only if it disappears after an earlier response showed it.
    let mut was_seen = false;
    loop {
        match admin.cluster().await {
            Ok(cluster) => {
                let known = cluster.brokers.iter().find(|known| known.id == BrokerId(id));
                let draining = known.filter(|known| known.draining);
                if was_seen && draining.is_none() {
                    return Err(Failure::new(format!("the drain of broker {id} was cancelled")));
                }
                if let Some(draining) = draining {
                    was_seen = true;
                    left = draining.replicas;
                }
            }
            Err(error) if error.is_retriable() => step.say(&error.to_string()),
            Err(error) => return Err(error.into()),
        }
        step.reach(replicas.saturating_sub(left).into());
        if was_seen && left == 0 {
            step.end(replicas.into());
            return Ok(0);
        }
        let rest = format!("{} left on broker {id}", plural(left, "partition"));
        if deadline.is_some_and(|deadline| Instant::now() + POLL_INTERVAL >= deadline) {
            let warnings = admin.balancer_status().await.map(|status| status.warnings);
            let causes = warnings.unwrap_or_default().into_iter().take(CAUSES_MAX);
            let causes = String::from_iter(causes.map(|cause| format!("; {cause}")));
            return Err(with_resume_hint(
                Failure::new(format!("timed out with {rest}{causes}")),
                id,
            ));
        }
        if interrupt.race(sleep(POLL_INTERVAL)).await.is_none() {
            return Err(with_resume_hint(Failure::new(format!("interrupted with {rest}")), id));
        }
    }
}

fn with_resume_hint(failure: Failure, id: u32) -> Failure {
    failure.next_step(format!(
        "the drain continues: run this again to wait, or cancel it: tidelog cluster drain {id} \
         --cancel"
    ))
}
