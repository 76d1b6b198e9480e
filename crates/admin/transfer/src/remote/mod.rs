//! `tidelog remote`, and the commands that restore from the object store.

mod check;
mod claim;
mod flush;
pub mod restore;
mod status;

use std::process::ExitCode;
use std::time::Duration;

use clap::{Args, Subcommand};
use tidelog_client::remote::{RemotePartition, RemoteTopic};
use tidelog_terminal::connection::connect;
use tidelog_terminal::{Failure, Globals};
use tidelog_types::{TopicName, TopicPartition};
use tokio::time::timeout;

const ELECTION_TIMEOUT: Duration = Duration::from_secs(30);

/// The subcommands of `remote`.
#[derive(Debug, Subcommand)]
pub enum RemoteCommand {
    /// Show what is uploaded, what waits, and which deleted topics can be restored
    Status(status::StatusArgs),
    /// Check that the cluster can be restored, and up to when; exits with 10 if not
    Check(check::CheckArgs),
    /// Upload all records, the metadata and the committed offsets now
    Flush(Selection),
    /// Continue the backup from these disks, and give up newer uploads that they do not know
    Claim,
}

/// The topics of a subcommand.
#[derive(Args, Debug)]
pub struct Selection {
    /// The topics; the default is all tiered topics
    #[arg(value_name = "TOPIC")]
    topics: Vec<TopicName>,
}

/// Runs a subcommand.
pub async fn run(globals: &Globals, command: RemoteCommand) -> Result<ExitCode, Failure> {
    let remote = &connect(globals).await?.remote();
    match command {
        RemoteCommand::Status(args) => status::run(globals, remote, &args).await,
        RemoteCommand::Check(args) => check::run(globals, remote, &args).await,
        RemoteCommand::Claim => claim::run(globals, remote).await,
        RemoteCommand::Flush(args) => flush::run(globals, remote, &args).await,
    }
}

fn partitions(topics: &[RemoteTopic]) -> impl Iterator<Item = (TopicPartition, &RemotePartition)> {
    topics.iter().flat_map(|topic| {
        topic.partitions.iter().map(|partition| {
            (
                TopicPartition { topic: topic.name.clone(), partition: partition.partition },
                partition,
            )
        })
    })
}

/// Runs a call to a partition's leader. Such calls may take minutes, but not for a partition that is offline.
async fn at_leader<T>(
    name: &TopicPartition,
    status: &RemotePartition,
    call: impl Future<Output = Result<T, tidelog_client::Error>>,
) -> Result<T, Failure> {
    let limit = if status.remote.is_some() { Duration::MAX } else { ELECTION_TIMEOUT };
    let offline =
        |_| Failure::new(format!("{name} has no leader")).next_step("see `tidelog cluster health`");
    timeout(limit, call)
        .await
        .map_err(offline)?
        .map_err(|err| Failure::from(err).at(|text| format!("{name}: {text}")))
}

fn size(bytes: u64) -> String {
    indicatif::BinaryBytes(bytes).to_string()
}
