//! `tidelog topic`: creates, lists, describes, configures and deletes topics. Export and import are
//! in the `backup` module.

mod add_partitions;
mod args;
mod config;
mod config_value;
mod create;
mod defaults;
mod delete;
mod describe;
mod list;
mod load;
mod planned_move;
mod replication_factor;
mod trim;
mod view;

use std::process::ExitCode;

pub(crate) use args::TopicCommand;
pub(crate) use config_value::{normalize, warn_if_ignored};
pub(crate) use load::{describe, describe_with_offsets};
pub(crate) use planned_move::{MOVES, Move};
pub(crate) use view::{PartitionView, TopicView};

use crate::commands::backup;
use crate::terminal::{Failure, Globals};

/// Runs a `topic` subcommand.
pub(crate) async fn run(globals: &Globals, command: TopicCommand) -> Result<ExitCode, Failure> {
    match command {
        TopicCommand::Create(args) => create::run(globals, &args).await,
        TopicCommand::List => list::run(globals).await,
        TopicCommand::Describe(args) => describe::run(globals, &args).await,
        TopicCommand::Delete(args) => delete::run(globals, &args).await,
        TopicCommand::AddPartitions(args) => add_partitions::run(globals, &args).await,
        TopicCommand::SetReplicationFactor(args) => replication_factor::run(globals, &args).await,
        TopicCommand::Trim(args) => trim::run(globals, &args).await,
        TopicCommand::Config(args) => config::run(globals, &args).await,
        TopicCommand::Defaults(args) => defaults::run(globals, &args).await,
        TopicCommand::Export(args) => backup::export(globals, &args).await,
        TopicCommand::Import(args) => backup::import(globals, &args).await,
    }
}
