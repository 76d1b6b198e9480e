//! `tidelog partition`: inspects partitions, moves their leaders and replicas, and repairs them.

mod args;
mod list;
mod moves;
mod raft;
mod recover;
mod scrub;
mod transfer;

use std::process::ExitCode;

pub(crate) use args::{PartitionCommand, topic_partition};
pub(crate) use raft::describe_all as rafts;

use crate::terminal::{Failure, Globals};

/// Runs a `partition` subcommand.
pub(crate) async fn run(globals: &Globals, command: PartitionCommand) -> Result<ExitCode, Failure> {
    match command {
        PartitionCommand::List(args) => list::run(globals, &args).await,
        PartitionCommand::TransferLeader(args) => transfer::run(globals, &args).await,
        PartitionCommand::Move(args) => moves::run(globals, &args).await,
        PartitionCommand::Raft(args) => raft::run(globals, &args).await,
        PartitionCommand::Scrub(args) => scrub::run(globals, &args).await,
        PartitionCommand::UnsafeRecover(args) => recover::run(globals, &args).await,
    }
}
