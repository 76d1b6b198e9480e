//! `tidelog topic`, whose subcommands come from several crates.

use std::process::ExitCode;

use clap::Subcommand;
use tidelog_admin_records::{consume, produce};
use tidelog_admin_topics::topic::{
    AddPartitionsArgs, ConfigArgs, ConfigChanges, CreateArgs, DeleteArgs, DescribeArgs, ListArgs,
    ModeArgs, SetReplicationFactorArgs, TrimArgs, add_partitions, config, create, defaults, delete,
    describe, list, mode, replication_factor, trim,
};
use tidelog_admin_transfer::backup::{self, CopyArgs, ExportArgs, ImportArgs};
use tidelog_admin_transfer::remote::restore;
use tidelog_terminal::{Failure, Globals, block_on};

/// Create, list, describe, configure and delete topics.
#[derive(Debug, Subcommand)]
pub(crate) enum TopicCommand {
    /// Create topics
    Create(CreateArgs),
    /// List topics with their size and write mode
    #[command(visible_alias = "ls", after_help = LIST_HELP)]
    List(ListArgs),
    /// Describe topics with their partitions and configuration
    Describe(DescribeArgs),
    /// Delete topics and all their records
    #[command(visible_alias = "rm")]
    Delete(DeleteArgs),
    /// Add partitions to a topic
    AddPartitions(AddPartitionsArgs),
    /// Copy a topic to a new one with any number of partitions, keeping each key's order
    Copy(CopyArgs),
    /// Make topics read-only, or writable again
    Mode(ModeArgs),
    /// Restore a deleted tiered topic from the object store
    Restore(restore::TopicArgs),
    /// Change the number of replicas of every partition of a topic
    SetReplicationFactor(SetReplicationFactorArgs),
    /// Delete the oldest records of a topic
    Trim(TrimArgs),
    /// Show or change the configuration of topics
    #[command(alias = "alter-config")]
    Config(ConfigArgs),
    /// Show or change the configuration that topics inherit from the cluster
    #[command(after_help = DEFAULTS_HELP)]
    Defaults(ConfigChanges),
    /// Export topics to files, with their records and configs
    Export(ExportArgs),
    /// Create a topic from an exported file, and verify it against the file
    Import(ImportArgs),
    // Users of rpk, Redpanda's CLI, are used to `topic produce` and `topic consume`.
    /// Produce records from stdin, like `tidelog produce`
    #[command(hide = true)]
    Produce(produce::ProduceArgs),
    /// Print the records of topics, like `tidelog consume`
    #[command(hide = true)]
    Consume(consume::ConsumeArgs),
}

const LIST_HELP: &str = "\
SIZE is the size of one copy of the topic; -o wide adds the total of all replicas. Piped output \
has only the first four columns: pass -o table or -o json to get sizes there.";

const DEFAULTS_HELP: &str = "\
A default applies to every topic, existing or future, that does not set the config itself. The \
command asks before it changes existing topics.";

/// Runs a `topic` subcommand.
pub(crate) fn run(globals: &Globals, command: TopicCommand) -> Result<ExitCode, Failure> {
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
        TopicCommand::Produce(args) => block_on(produce::run(globals, &args)),
        TopicCommand::Consume(args) => block_on(consume::run(globals, &args)),
    }
}
