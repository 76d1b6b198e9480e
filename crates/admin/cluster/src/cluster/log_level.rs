//! `tidelog cluster log-level`.

use std::process::ExitCode;

use clap::Args;
use serde::Serialize;
use tidelog_client::Client;
use tidelog_client::admin::BrokerDescription;
use tidelog_terminal::connection::connect;
use tidelog_terminal::{Column, Failure, Globals, Outcomes};

/// Arguments of `cluster log-level`.
#[derive(Args, Debug)]
#[command(
    after_help = "The filter applies until the broker restarts. The configuration file is not \
        changed."
)]
pub struct LogLevelArgs {
    /// Log filter: error, warn, info, debug, trace, or a list such as info,tidelog_raft=debug
    filter: String,
    /// Change only these brokers; repeatable or comma-separated
    #[arg(long = "broker", value_name = "ID", value_delimiter = ',')]
    brokers: Vec<u32>,
}

/// A broker whose log filter was changed.
#[derive(Debug, Serialize)]
struct Changed {
    broker: u32,
    filter: String,
    previous: String,
}

const COLUMNS: &[Column] =
    &[Column::number("BROKER"), Column::text("FILTER"), Column::text("PREVIOUS-FILTER")];

/// Changes the log filter of each selected broker in turn.
pub async fn run(globals: &Globals, args: &LogLevelArgs) -> Result<ExitCode, Failure> {
    let client = connect(globals).await?;
    let cluster = client.admin().cluster().await?;
    for id in &args.brokers {
        if !cluster.brokers.iter().any(|broker| broker.id.0 == *id) {
            return Err(Failure::usage(format!("there is no broker {id}"))
                .next_step("see the brokers: tidelog cluster brokers"));
        }
    }
    let (mut changed, mut outcomes) = (Vec::new(), Outcomes::default());
    for broker in &cluster.brokers {
        let id = broker.id.0;
        if !args.brokers.is_empty() && !args.brokers.contains(&id) {
            continue;
        }
        let result = change(&client, broker, &args.filter).await;
        let result = result.map_err(|failure| failure.at(|why| format!("broker {id}: {why}")));
        if let Some(previous) = outcomes.record(result) {
            changed.push(Changed { broker: id, filter: args.filter.clone(), previous });
        }
    }
    let row = |changed: &Changed| {
        vec![changed.broker.to_string(), changed.filter.clone(), changed.previous.clone()]
    };
    globals.output().table("cluster.log-level", &changed, COLUMNS, row)?;
    outcomes.finish()
}

async fn change(
    client: &Client,
    broker: &BrokerDescription,
    filter: &str,
) -> Result<String, Failure> {
    if broker.address.is_empty() {
        return Err(Failure::new("the broker has not registered an address on this network"));
    }
    Ok(client.admin().set_log_level(&broker.address, filter).await?)
}
