//! The top-level command-line definition. Each command defines its own arguments.

use std::time::Duration;

use clap::{Args, Parser, Subcommand};

use crate::commands::{
    apply, cluster, consume, context, debug, doctor, dump, group, man, partition, produce, server,
    tail, topic,
};
use crate::lab::{bench, demo, local};
use crate::terminal::moment::{Zone, parse_duration};
use crate::terminal::output::{Color, Format, Output};

/// A replicated, partitioned log: server, admin tool and local cluster
#[derive(Debug, Parser)]
#[command(
    name = "tidelog",
    version,
    subcommand_required = true,
    arg_required_else_help = true,
    max_term_width = 100,
    after_help = "Exit codes: 0 ok, 1 failure, 2 usage error, 3 partial failure, 4 diff found \
        differences, 10 the cluster is unhealthy or doctor found a problem that prevents a broker \
        from running."
)]
pub(crate) struct Cli {
    /// The command to run.
    #[command(subcommand)]
    pub(crate) command: Command,
    /// Options that apply to every command.
    #[command(flatten)]
    pub(crate) globals: Globals,
}

/// Options that apply to every command.
#[derive(Args, Clone, Debug)]
pub struct Globals {
    /// Comma-separated bootstrap brokers; the port defaults to 7071. Falls back to
    /// TIDELOG_BOOTSTRAP, then the context, then 127.0.0.1:7071
    #[arg(
        short,
        long,
        global = true,
        visible_aliases = ["brokers", "bootstrap-server"],
        value_name = "HOST:PORT",
        value_delimiter = ',',
        help_heading = "Global options"
    )]
    pub bootstrap: Vec<String>,
    /// Named cluster to use (see `context add`). Falls back to TIDELOG_CONTEXT, then the current
    /// context
    #[arg(long, global = true, value_name = "NAME", help_heading = "Global options")]
    pub context: Option<String>,
    /// Output format; the default is a table on a terminal and tab-separated values otherwise
    #[arg(short, long, global = true, value_name = "FORMAT", help_heading = "Global options")]
    pub output: Option<Format>,
    /// Request timeout (default 10s). Also sets the delivery timeout of produce (2m), and how long
    /// consume waits for a partition without a leader (1m)
    #[arg(
        long,
        global = true,
        value_name = "DURATION",
        value_parser = parse_duration,
        help_heading = "Global options"
    )]
    pub timeout: Option<Duration>,
    /// Skip confirmation prompts
    #[arg(short, long, global = true, help_heading = "Global options")]
    pub yes: bool,
    /// Disable colored output
    #[arg(long, global = true, help_heading = "Global options")]
    pub no_color: bool,
    /// Print and parse times in the local time zone instead of UTC
    #[arg(long, global = true, help_heading = "Global options")]
    pub local: bool,
}

/// The default for `--timeout`.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

impl Globals {
    /// Returns the timeout of a single request.
    #[must_use]
    pub fn request_timeout(&self) -> Duration {
        self.timeout.unwrap_or(REQUEST_TIMEOUT)
    }

    /// Returns the flags that select the same cluster, with a leading space, for suggested
    /// commands.
    #[must_use]
    pub fn place(&self) -> String {
        match (&self.bootstrap[..], &self.context) {
            ([], None) => String::new(),
            ([], Some(context)) => format!(" --context {context}"),
            (brokers, _) => format!(" -b {}", brokers.join(",")),
        }
    }

    /// Returns the writer for results, in the selected format.
    #[must_use]
    pub fn output(&self) -> Output {
        Output::new(self.output, self.color(), self.zone())
    }

    /// Returns the time zone for printing and parsing times.
    #[must_use]
    pub const fn zone(&self) -> Zone {
        if self.local { Zone::Local } else { Zone::Utc }
    }

    /// Returns whether terminal output may be colored.
    #[must_use]
    pub const fn color(&self) -> Color {
        if self.no_color { Color::Never } else { Color::Auto }
    }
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
    /// Kill brokers under load and verify that no acknowledged record is lost
    Demo(demo::Args),
    /// Measure a cluster's throughput and latency
    #[command(subcommand)]
    Bench(bench::BenchCommand),
    /// Create, list, describe, configure and delete topics
    #[command(subcommand)]
    Topic(TopicSubcommand),
    /// Create and update topics to match a file
    Apply(apply::ApplyArgs),
    /// Show how topics differ from a file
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
    /// Inspect the cluster and manage its brokers
    #[command(subcommand)]
    Cluster(cluster::ClusterCommand),
    /// Inspect, move and repair partitions
    #[command(subcommand)]
    Partition(partition::PartitionCommand),
    /// Save clusters under names and switch between them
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

/// The commands under `topic`. rpk users expect `produce` and `consume` here too.
#[derive(Debug, Subcommand)]
pub(crate) enum TopicSubcommand {
    #[command(flatten)]
    Admin(topic::TopicCommand),
    /// Produce records from stdin, like `tidelog produce`
    #[command(hide = true)]
    Produce(produce::ProduceArgs),
    /// Print the records of topics, like `tidelog consume`
    #[command(hide = true)]
    Consume(consume::ConsumeArgs),
}

#[cfg(test)]
impl Globals {
    /// Returns the default options.
    pub(crate) fn for_tests() -> Self {
        Cli::parse_from(["tidelog", "version"]).globals
    }
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;

    #[test]
    fn the_command_line_is_consistent() {
        Cli::command().debug_assert();
    }

    #[test]
    fn positions_that_begin_with_a_hyphen_are_no_flags() {
        let cli = Cli::try_parse_from(["tidelog", "consume", "orders", "--from", "-5", "-n", "3"]);
        assert!(cli.is_ok(), "{cli:?}");
    }

    #[test]
    fn globals_may_stand_behind_the_command() {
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
