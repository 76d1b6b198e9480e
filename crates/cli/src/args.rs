//! The top-level command-line definition. Each command defines its own arguments.

use clap::{Parser, Subcommand};
use tidelog_admin_access::{acl, context, quota, security, token, user};
use tidelog_admin_apply::{apply, exchange, route};
use tidelog_admin_cluster::connections;
use tidelog_admin_records::{consume, key, produce, queue, tail};
use tidelog_admin_topics::{group, partition, schema, transaction, why};
use tidelog_admin_transfer::{mirror, remote};
use tidelog_lab::{bench, demo, local};
use tidelog_terminal::Globals;

use crate::{cluster, debug, doctor, dump, man, server, standalone, topic};

/// A replicated, partitioned log: server, admin tool and local cluster
#[derive(Debug, Parser)]
#[command(
    name = "tidelog",
    version,
    subcommand_required = true,
    arg_required_else_help = true,
    max_term_width = 100,
    after_help = "Exit codes: 0 ok, 1 failure, 2 usage error, 3 partial failure, 4 diff found \
        differences, 5 authentication failed, 6 permission denied, 7 a condition of an append failed, 10 the cluster is unhealthy or \
        doctor found a problem that prevents a broker from running."
)]
pub struct Cli {
    /// The command to run.
    #[command(subcommand)]
    pub(crate) command: Command,
    /// Options that apply to every command.
    #[command(flatten)]
    pub(crate) globals: Globals,
}

/// The top-level commands.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Run a broker
    Server(server::ServerArgs),
    /// Check whether this machine and configuration can run a broker
    Doctor(doctor::DoctorArgs),
    /// Run a local cluster for development
    Dev(local::DevArgs),
    /// Run one broker with every protocol, for an application's tests
    Standalone(standalone::StandaloneArgs),
    /// Kill brokers under load and verify that no acknowledged record is lost
    Demo(demo::Args),
    /// Measure a cluster's throughput and latency
    #[command(subcommand)]
    Bench(bench::BenchCommand),
    /// Create, list, describe, configure and delete topics
    #[command(subcommand)]
    Topic(topic::TopicCommand),
    /// Create and update topics, queues, schemas, users and more to match TOML files
    Apply(apply::ApplyArgs),
    /// Show how the cluster differs from TOML files
    Diff(apply::DiffArgs),
    /// Produce records from stdin, one value per line
    Produce(produce::ProduceArgs),
    /// Print the records of topics, one value per line
    Consume(consume::ConsumeArgs),
    /// Print the last records of a topic, then follow new ones
    Tail(tail::TailArgs),
    /// Inspect and delete consumer groups, and reset their offsets
    #[command(subcommand)]
    Group(group::GroupCommand),
    /// Manage queues, and send and receive their records
    #[command(subcommand)]
    Queue(queue::QueueCommand),
    /// Manage AMQP exchanges and their bindings
    #[command(subcommand)]
    Exchange(exchange::ExchangeCommand),
    /// List the users of bindings and dead-letter targets, and adopt suspended ones
    #[command(subcommand)]
    Route(route::RouteCommand),
    /// List clients' connections and consumers, and close a connection
    #[command(subcommand)]
    Connection(connections::ConnectionCommand),
    /// Read a topic by key, and append on a condition
    #[command(subcommand)]
    Key(key::KeyCommand),
    /// Register, compare and delete schemas
    #[command(subcommand)]
    Schema(schema::SchemaCommand),
    /// Show the causes and effects of an event across topics
    Why(why::WhyArgs),
    /// Inspect and abort transactions
    #[command(subcommand)]
    Transaction(transaction::TransactionCommand),
    /// Copy topics from Kafka or another Tidelog cluster, with the same offsets
    #[command(subcommand)]
    Mirror(mirror::MirrorCommand),
    /// Inspect and verify what tiered topics keep in the object store
    #[command(subcommand)]
    Remote(remote::RemoteCommand),
    /// Inspect the cluster and manage its brokers
    #[command(subcommand)]
    Cluster(cluster::ClusterCommand),
    /// Inspect, move and repair partitions
    #[command(subcommand)]
    Partition(partition::PartitionCommand),
    /// Create certificates and admin tokens, and show the cluster's security state
    #[command(subcommand)]
    Security(security::SecurityCommand),
    /// Manage users and their passwords, and show who you are
    #[command(subcommand)]
    User(user::UserCommand),
    /// Create, list and revoke API tokens
    #[command(subcommand)]
    Token(token::TokenCommand),
    /// Grant, revoke, list and check permissions
    #[command(subcommand)]
    Acl(acl::AclCommand),
    /// Limit each user's throughput and connections
    #[command(subcommand)]
    Quota(quota::QuotaCommand),
    /// Save cluster addresses as named contexts, and switch between them
    #[command(subcommand)]
    Context(context::ContextCommand),
    /// Collect diagnostics for a bug report
    #[command(subcommand)]
    Debug(debug::DebugCommand),
    /// Inspect the files of a data directory without running a broker
    #[command(subcommand)]
    Dump(dump::DumpCommand),
    /// Print the version, commit, feature levels and file format versions
    Version,
    /// Print a completion script for a shell
    Completion {
        /// Shell to generate the script for
        shell: clap_complete::Shell,
    },
    /// Write man pages for all commands to a directory
    Man(man::ManArgs),
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use clap::CommandFactory;

    use super::*;
    use tidelog_terminal::Format;

    #[test]
    fn the_command_line_is_consistent() {
        Cli::command().debug_assert();
    }

    #[test]
    fn negative_positions_are_not_parsed_as_flags() {
        let cli = Cli::try_parse_from(["tidelog", "consume", "orders", "--from", "-5", "-n", "3"]);
        assert!(cli.is_ok(), "{cli:?}");
    }

    #[test]
    fn global_options_may_follow_the_command() {
        let cli = ["tidelog", "topic", "list", "-b", "a:1,b:2", "-o", "json", "--timeout", "2s"];
        let cli = Cli::try_parse_from(cli).unwrap();
        assert_eq!(cli.globals.bootstrap, ["a:1", "b:2"]);
        assert_eq!(cli.globals.output, Some(Format::Json));
        assert_eq!(cli.globals.timeout, Some(Duration::from_secs(2)));
    }

    #[test]
    fn help_lines_are_imperative_without_full_stop() {
        fn walk(command: &clap::Command) {
            let about = command.get_about().map(ToString::to_string).unwrap_or_default();
            assert!(!about.is_empty() && !about.ends_with('.'), "{}", command.get_name());
            for argument in command.get_arguments() {
                let help = argument.get_help().map(ToString::to_string).unwrap_or_default();
                let full_stop = help.ends_with('.') && !help.ends_with("..");
                assert!(!help.is_empty() && !full_stop, "{}", argument.get_id());
            }
            command.get_subcommands().filter(|sub| sub.get_name() != "help").for_each(walk);
        }
        walk(&Cli::command());
    }
}
