//! `tidelog topic`: creates, lists, describes, configures and deletes topics. Export, import and
//! copy are in the `backup` module.

mod add_partitions;
mod args;
mod config;
mod config_value;
mod create;
mod defaults;
mod delete;
mod describe;
pub(crate) mod key_hash;
mod list;
mod load;
pub(crate) mod mode;
mod planned_move;
mod replication_factor;
mod selector;
mod trim;
mod view;

use std::process::ExitCode;

use tidelog_terminal::{Failure, Globals, block_on};

use crate::backup;
use crate::remote::restore;
pub use args::TopicCommand;
pub(crate) use config_value::{normalize, warn_if_ignored};
pub(crate) use load::describe;
pub use load::describe_with_offsets;
pub(crate) use planned_move::{MOVES, Move};
pub(crate) use view::PartitionView;
pub use view::TopicView;

/// Runs a `topic` subcommand.
pub fn run(globals: &Globals, command: TopicCommand) -> Result<ExitCode, Failure> {
    match command {
        TopicCommand::Create(args) => block_on(create::run(globals, &args)),
        TopicCommand::List(args) => block_on(list::run(globals, &args)),
        TopicCommand::Describe(args) => block_on(describe::run(globals, &args)),
        TopicCommand::Delete(args) => block_on(delete::run(globals, &args)),
        TopicCommand::AddPartitions(args) => block_on(add_partitions::run(globals, &args)),
        TopicCommand::SetReplicationFactor(args) => {
            block_on(replication_factor::run(globals, &args))
        }
        TopicCommand::Copy(args) => block_on(backup::copy(globals, &args)),
        TopicCommand::Mode(args) => block_on(mode::run(globals, &args)),
        TopicCommand::Restore(args) => block_on(restore::topic(globals, args)),
        TopicCommand::Trim(args) => block_on(trim::run(globals, &args)),
        TopicCommand::Config(args) => block_on(config::run(globals, &args)),
        TopicCommand::Defaults(args) => block_on(defaults::run(globals, &args)),
        TopicCommand::Export(args) => block_on(backup::export(globals, &args)),
        TopicCommand::Import(args) => block_on(backup::import(globals, &args)),
    }
}
