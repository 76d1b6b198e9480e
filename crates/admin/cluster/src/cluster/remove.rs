//! `tidelog cluster remove`.

use std::process::ExitCode;

use clap::Args;
use serde::Serialize;
use tidelog_client::admin::BrokerDescription;
use tidelog_terminal::connection::{connect, require_broker};
use tidelog_terminal::{Failure, Globals, Page, confirm};
use tidelog_types::BrokerId;

/// Arguments of `cluster remove`.
#[derive(Args, Debug)]
pub struct RemoveArgs {
    /// ID of the broker, which must be drained first, unless it is down and has no replicas
    #[arg(value_name = "ID")]
    broker: u32,
}

#[derive(Debug, Serialize)]
struct Removed {
    broker: u32,
}

/// Runs `cluster remove`.
pub async fn run(globals: &Globals, args: &RemoveArgs) -> Result<ExitCode, Failure> {
    let client = connect(globals).await?;
    let id = args.broker;
    let (admin, broker) = (client.admin(), BrokerId(id));
    // With --yes, the controller decides, because the responding broker's metadata may be stale.
    if !globals.yes {
        require_broker(&admin, broker).await?;
    }
    let effect = "its data directory can never rejoin the cluster";
    confirm(globals, &format!("this permanently removes broker {id}, and {effect}"))?;
    let is_rebuilt =
        |known: &BrokerDescription| !known.alive && !known.draining && known.replicas == 0;
    if admin.cluster().await?.brokers.iter().any(|known| known.id == broker && is_rebuilt(known)) {
        admin.drain_broker(broker).await?;
    }
    admin.remove_broker(broker).await?;
    let removed = Removed { broker: id };
    let sentence = format!("removed broker {id} from the cluster; its process will exit");
    globals.output().item("cluster.remove", &removed, |_| Page::new().sentence(sentence))?;
    Ok(ExitCode::SUCCESS)
}
