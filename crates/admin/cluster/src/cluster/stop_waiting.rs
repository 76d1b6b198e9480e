//! `tidelog cluster stop-waiting`: lets partitions elect leaders without a broker that may hold the
//! only copy of acked records.

use std::process::ExitCode;

use clap::Args;
use serde::Serialize;
use tidelog_terminal::connection::{connect, require_broker};
use tidelog_terminal::{Failure, Globals, Page, confirm};
use tidelog_types::{BrokerId, plural};

use super::health::abbreviate;

/// Arguments of `cluster stop-waiting`.
#[derive(Args, Debug)]
pub struct StopWaitingArgs {
    /// ID of the broker that `cluster health` names
    #[arg(value_name = "ID")]
    broker: u32,
}

#[derive(Debug, Serialize)]
struct Ended {
    broker: u32,
    /// How many Raft groups waited for the broker.
    raft_groups: u32,
}

/// Runs `cluster stop-waiting`.
pub async fn run(globals: &Globals, args: &StopWaitingArgs) -> Result<ExitCode, Failure> {
    let (admin, broker) = (connect(globals).await?.admin(), BrokerId(args.broker));
    let health = admin.health().await?;
    let mut ended = Ended { broker: broker.0, raft_groups: 0 };
    if let Some(awaited) = health.awaited_brokers.iter().find(|awaited| awaited.broker == broker) {
        let names = abbreviate(&awaited.names, awaited.raft_groups);
        let effect = "which loses any acked records that only it has";
        confirm(globals, &format!("this resumes {names} without broker {broker}, {effect}"))?;
        ended.raft_groups = admin.stop_waiting(broker).await?;
    } else {
        require_broker(&admin, broker).await?;
    }
    let sentence = match ended.raft_groups {
        0 => format!("no Raft group waits for broker {broker}"),
        count => format!("{} stopped waiting for broker {broker}", plural(count, "Raft group")),
    };
    globals.output().item("cluster.stop-waiting", &ended, |_| Page::new().sentence(sentence))?;
    Ok(ExitCode::SUCCESS)
}
