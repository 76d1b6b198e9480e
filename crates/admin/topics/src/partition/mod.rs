//! `tidelog partition`: inspects partitions, moves their leaders and replicas, and repairs them.

mod args;
mod list;
mod moves;
mod raft;
mod recover;
mod scrub;
mod transfer;

use std::process::ExitCode;

use tidelog_terminal::{Failure, Globals, block_on};

pub use args::PartitionCommand;
pub use raft::describe_all as rafts;

/// Runs a `partition` subcommand.
pub fn run(globals: &Globals, command: PartitionCommand) -> Result<ExitCode, Failure> {
    match command {
        PartitionCommand::List(args) => block_on(list::run(globals, &args)),
        PartitionCommand::TransferLeader(args) => block_on(transfer::run(globals, &args)),
        PartitionCommand::Move(args) => block_on(moves::run(globals, &args)),
        PartitionCommand::Raft(args) => block_on(raft::run(globals, &args)),
        PartitionCommand::Scrub(args) => block_on(scrub::run(globals, &args)),
        PartitionCommand::UnsafeRecover(args) => block_on(recover::run(globals, &args)),
    }
}
