//! `tidelog partition transfer-leader`.

use std::process::ExitCode;

use serde::Serialize;
use tidelog_client::Client;
use tidelog_terminal::connection::connect;
use tidelog_terminal::{Failure, Globals, Page, ids, warn};
use tidelog_types::BrokerId;

use super::args::TransferArgs;

/// The partition's leader after the transfer.
#[derive(Debug, Serialize)]
struct Transferred {
    topic: String,
    partition: u32,
    leader: u32,
}

pub(super) async fn run(globals: &Globals, args: &TransferArgs) -> Result<ExitCode, Failure> {
    let client = connect(globals).await?;
    let item = (args.partition.clone(), Some(BrokerId(args.to)));
    let mut responses = client.admin().transfer_leaders([item]).await;
    let Some((_, response)) = responses.pop() else {
        return Err(Failure::new(format!(
            "the broker's response has no result for {}",
            args.partition
        )));
    };
    let leader = response?.broker;
    let done = Transferred {
        topic: args.partition.topic.to_string(),
        partition: args.partition.partition.0,
        leader: leader.0,
    };
    let sentence = format!("broker {leader} leads {}", args.partition);
    globals.output().item("partition.transfer-leader", &done, |_| {
        Page::new().verdict(leader.0 == args.to, sentence)
    })?;
    if leader.0 == args.to {
        warn_if_temporary(globals, &client, args).await;
        return Ok(ExitCode::SUCCESS);
    }
    let missed = format!("broker {} did not become leader; the leader is broker {leader}", args.to);
    Err(Failure::new(missed).next_step(format!(
        "check whether the target replica has caught up: tidelog partition raft {}",
        args.partition
    )))
}

/// The brokers return each leadership to the partition's preferred leader.
async fn warn_if_temporary(globals: &Globals, client: &Client, args: &TransferArgs) {
    let name = &args.partition;
    let Ok(topic) = client.admin().describe_topic(&name.topic).await else { return };
    let Some(partition) = topic.partitions.get(name.partition.0 as usize) else { return };
    let mut replicas = Vec::from_iter(partition.replicas.iter().map(|id| id.0));
    let warning = if topic.config("leader.racks").is_some_and(|racks| !racks.is_empty()) {
        "the leadership returns within seconds, unless leader.racks prefers this broker".to_owned()
    } else if replicas.first() != Some(&args.to) {
        replicas.sort_by_key(|id| *id != args.to);
        format!(
            "the leadership returns to the preferred leader within seconds; to keep it: tidelog \
             partition move {name}:{}",
            ids(&replicas)
        )
    } else {
        return;
    };
    warn(globals.color(), &warning);
}
