//! The `tidelog` binary: the broker, the admin commands and a local cluster.
//!
//! [`args`] defines the command line, [`help`] groups it and adds examples, and [`main`] dispatches it.
//! Most commands are in the `tidelog-admin-*` crates, and `dev`, `demo` and `bench` are in `tidelog-lab`.
//! This crate has the commands that need a broker's code:
//!
//! - `server` and `standalone` run a broker in this process.
//! - `doctor`, `dump` and `debug` inspect the local machine and its data directory.
//! - `version` lists the formats that this build reads.
//!
//! # Invariants
//!
//! - Every command follows the rules in `tidelog-terminal`. It returns an exit code or a [`Failure`], and
//!   only [`main`] prints that failure.
//! - Only this crate embeds the id of the commit, so a new commit rebuilds no other.

pub mod args;
mod cgroup;
mod cluster;
mod configuration;
mod debug;
mod doctor;
mod dump;
pub mod help;
mod man;
mod server;
mod standalone;
mod topic;
mod version;

use std::io::{self, Write};
use std::process::ExitCode;

use clap::FromArgMatches;
use clap::error::{ContextKind, ContextValue};
use tidelog_admin_access::{acl, context, quota, security, token, user};
use tidelog_admin_apply::{apply, exchange, route};
use tidelog_admin_cluster::connections;
use tidelog_admin_records::{consume, key, produce, queue, tail};
use tidelog_admin_topics::{group, partition, schema, transaction, why};
use tidelog_admin_transfer::{mirror, remote};
use tidelog_broker::config::{UnknownVariable, unknown_variables};
use tidelog_lab::bench;
pub use tidelog_lab::{audit, demo, local};
use tidelog_terminal::redaction::hide_tokens;
pub use tidelog_terminal::{Failure, Zone, with_sources};
use tidelog_terminal::{block_on, report, warn};
use tidelog_text::escape_controls;

use self::args::{Cli, Command};

/// Parses this process's arguments, runs the command, and returns its exit code.
pub fn main() -> ExitCode {
    let cli = parse().unwrap_or_else(|error| escape_arguments(suggest_from(error)).exit());
    let color = cli.globals.color();
    // Warn about unknown `TIDELOG_*` environment variables, except when starting a broker. A broker
    // reports them in its own log, which may be JSON.
    let starts_broker = match &cli.command {
        Command::Server(args) => args.starts_broker(),
        command => matches!(command, Command::Standalone(_)),
    };
    if !starts_broker {
        ignored_variables().iter().for_each(|variable| warn(color, &variable.to_string()));
    }
    match run(cli) {
        Ok(exit) => exit,
        Err(failure) => {
            report(&failure, color);
            failure.exit_code()
        }
    }
}

/// Returns the `TIDELOG_*` environment variables that are set but that Tidelog does not use.
fn ignored_variables() -> Vec<UnknownVariable> {
    let names = std::env::vars_os().filter_map(|(name, _)| name.into_string().ok());
    unknown_variables(names)
}

fn parse() -> Result<Cli, clap::Error> {
    let mut command = help::command();
    let mut matches = command.try_get_matches_from_mut(std::env::args_os())?;
    Cli::from_arg_matches_mut(&mut matches).map_err(|error| error.format(&mut command))
}

fn run(cli: Cli) -> Result<ExitCode, Failure> {
    let globals = &cli.globals;
    match cli.command {
        Command::Server(args) => server::run(globals, &args),
        Command::Doctor(args) => doctor::run(globals, &args),
        Command::Dev(command) => command.run(globals),
        Command::Standalone(args) => standalone::run(globals, &args),
        Command::Demo(args) => demo::run(globals, args),
        Command::Bench(command) => bench::run(globals, command),
        Command::Topic(command) => topic::run(globals, command),
        Command::Apply(args) => apply::apply(globals, &args),
        Command::Diff(args) => apply::diff(globals, &args),
        Command::Produce(args) => block_on(produce::run(globals, &args)),
        Command::Consume(args) => block_on(consume::run(globals, &args)),
        Command::Tail(args) => block_on(tail::run(globals, &args)),
        Command::Queue(command) => queue::run(globals, command),
        Command::Exchange(command) => block_on(exchange::run(globals, command)),
        Command::Route(command) => block_on(route::run(globals, command)),
        Command::Connection(command) => block_on(connections::run(globals, command)),
        Command::Key(command) => block_on(key::run(globals, command)),
        Command::Schema(command) => block_on(schema::run(globals, command)),
        Command::Why(args) => block_on(why::run(globals, &args)),
        Command::Transaction(command) => block_on(transaction::run(globals, command)),
        Command::Remote(command) => block_on(remote::run(globals, command)),
        Command::Mirror(command) => block_on(mirror::run(globals, command)),
        Command::Group(command) => group::run(globals, command),
        Command::Cluster(command) => cluster::run(globals, command),
        Command::Partition(command) => partition::run(globals, command),
        Command::Security(command) => security::run(globals, command),
        Command::User(command) => block_on(user::run(globals, command)),
        Command::Token(command) => block_on(token::run(globals, command)),
        Command::Acl(command) => block_on(acl::run(globals, command)),
        Command::Quota(command) => block_on(quota::run(globals, command)),
        Command::Context(command) => context::run(globals, command),
        Command::Debug(command) => debug::run(globals, command),
        Command::Dump(command) => dump::run(globals, command),
        Command::Version => version::run(globals),
        Command::Completion { shell } => completion(shell),
        Command::Man(args) => man::run(&args, help::command()),
    }
}

fn completion(shell: clap_complete::Shell) -> Result<ExitCode, Failure> {
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut help::command(), "tidelog", &mut script);
    io::stdout().write_all(&script)?;
    Ok(ExitCode::SUCCESS)
}

/// Escapes control characters and hides tokens in the arguments that a usage error quotes.
fn escape_arguments(mut error: clap::Error) -> clap::Error {
    let quoted = error.context().filter_map(|(kind, value)| match value {
        ContextValue::String(text) => Some((kind, hide_tokens(&escape_controls(text)))),
        _ => None,
    });
    for (kind, text) in quoted.collect::<Vec<_>>() {
        error.insert(kind, ContextValue::String(text));
    }
    error
}

/// In rpk and kcat, `-o` is the offset to consume from.
fn suggest_from(mut error: clap::Error) -> clap::Error {
    let quoted = |kind| error.get(kind).map(ToString::to_string).unwrap_or_default();
    let is_consume = std::env::args_os().any(|argument| argument == "consume");
    if is_consume && quoted(ContextKind::InvalidArg).starts_with("--output") {
        let tip = "-o is the output format; to choose the offset, use --from, as in --from start";
        error.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![tip.into()]));
    }
    error
}
