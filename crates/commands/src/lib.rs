//! The commands of the `tidelog` binary: the broker, the admin tools and a local cluster. Programs
//! use them through the crate `tidelog`.
//!
//! # Layout
//!
//! - [`args`] defines the top-level command line, `help` groups it and adds examples, and [`main`]
//!   dispatches it.
//! - `commands` has one module per command. `server` and `standalone` run a broker in this process,
//!   and `doctor` and `dump` inspect the local machine. The admin commands reach the cluster only
//!   through the public `tidelog-client` API, so any program can do what they do.
//! - `lab` drives clusters instead of administering them: `dev`, `demo` and `bench`. The end-to-end
//!   tests reuse its [`local`] cluster, [`demo`] workload and [`audit`].
//! - `certificates` manages the directory of CAs and certificates for `security` and `dev`.
//! - `connection` connects to the cluster, adds a suggested next step to client errors, and has the
//!   topic and offset lookups that several commands need.
//! - `terminal` has what all commands share: global options, the choice of cluster (flag, then
//!   environment, then context), output formats, prompts, errors, signals, and the parsers for
//!   times, positions and records.
//!
//! Imports only point down this list. `repository_tests` checks the documentation and the crate
//! layering against the code.
//!
//! # How a command runs
//!
//! An admin command connects, validates its request (with a dry run on the broker where there is
//! one), asks for confirmation if it is destructive, and then applies it. It builds a serializable
//! result and passes it to [`Output`], which prints JSON or a human-readable [`Page`].
//!
//! # Rules
//!
//! - Results go to stdout. Progress, prompts, warnings and errors go to stderr.
//! - Scripts depend on the JSON fields, the tab-separated columns and the [`Exit`] codes, so these
//!   stay compatible across releases.
//! - A command returns an exit code or a [`Failure`], which [`main`] prints. A command on several
//!   items continues after an item fails, and exits with 3 if only some succeeded.
//! - Text from users and clients has its control characters escaped, so that it cannot forge a row
//!   or an error line. `consume` and `tail` don't escape record contents.
//! - No option takes a secret, and no message quotes one.
//! - Without a terminal, a command that needs confirmation fails unless `-y` is set.

pub mod args;
mod certificates;
mod commands;
mod connection;
mod help;
mod lab;
#[cfg(test)]
mod repository_tests;
mod terminal;

use std::io::{self, Write};
use std::process::ExitCode;

use clap::FromArgMatches;
use clap::error::{ContextKind, ContextValue};
use tidelog_text::escape_controls;

pub use commands::backup;
pub use lab::{audit, demo, local};
pub use terminal::{Color, Column, Exit, Failure, Format, Output, Page, Zone, chain, parse_duration};
use args::{Cli, Command, TopicSubcommand};
use commands::{acl, apply, cluster, connections, consume, context, debug, doctor, dump, exchange, group, key, man, mirror, partition, produce, queue, quota, remote, route, schema, security, server, standalone, tail, token, topic, transaction, user, version, why};
use lab::bench;
use terminal::secret::hide_tokens;
use terminal::{block_on, ignored_variables, report, warn};

/// Parses this process's arguments, runs the command, and returns its exit code. `commit` identifies
/// the build.
pub fn main(commit: &'static str) -> ExitCode {
    version::set_commit(commit);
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
        Command::Demo(args) => demo::run_command(globals, args),
        Command::Bench(command) => bench::run(globals, command),
        Command::Topic(TopicSubcommand::Admin(command)) => topic::run(globals, command),
        Command::Apply(args) => apply::apply(globals, &args),
        Command::Diff(args) => apply::diff(globals, &args),
        Command::Produce(args) | Command::Topic(TopicSubcommand::Produce(args)) => {
            block_on(produce::run(globals, &args))
        }
        Command::Consume(args) | Command::Topic(TopicSubcommand::Consume(args)) => {
            block_on(consume::run(globals, &args))
        }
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
