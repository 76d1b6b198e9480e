//! `tidelog acl`: edits and evaluates the access control lists.

mod change;
mod check;
mod list;
mod rights;
mod view;

use std::process::ExitCode;

use clap::Subcommand;
use tidelog_terminal::{Failure, Globals};
use tidelog_types::acl::Permission;

/// Grant, revoke, list and check permissions.
#[derive(Debug, Subcommand)]
pub enum AclCommand {
    /// Allow operations on resources
    #[command(after_help = "Examples:\n  tidelog acl grant alice --produce orders\n  \
        tidelog acl grant CN=billing --consume orders --group billing\n  \
        tidelog acl grant alice --operation all --topic team-a. --group team-a. --prefix\n  \
        tidelog acl grant prometheus --operation describe --cluster")]
    Grant(change::RuleArgs),
    /// Deny operations on resources, whatever other rules allow
    #[command(after_help = "Example:\n  tidelog acl deny '*' --consume payroll --host 10.0.0.7")]
    Deny(change::RuleArgs),
    /// Delete the rules that `acl grant` or `acl deny` added with the same flags
    #[command(
        after_help = "Other rules may still allow the operation: `acl check` shows which.\n\n\
        Examples:\n  tidelog acl revoke alice --produce orders\n  tidelog acl revoke alice --all"
    )]
    Revoke(change::RevokeArgs),
    /// List the rules
    #[command(visible_alias = "ls")]
    List(list::ListArgs),
    /// Show whether a principal may do something, and which rule decides; exit with 6 if it may not
    #[command(after_help = "Without --host, only the rules for all hosts apply.\n\n\
        Example:\n  tidelog acl check alice --consume orders --group billing")]
    Check(check::CheckArgs),
}

/// Runs an `acl` subcommand.
pub async fn run(globals: &Globals, command: AclCommand) -> Result<ExitCode, Failure> {
    match command {
        AclCommand::Grant(args) => change::add(globals, &args, Permission::Allow).await,
        AclCommand::Deny(args) => change::add(globals, &args, Permission::Deny).await,
        AclCommand::Revoke(args) => change::revoke(globals, &args).await,
        AclCommand::List(args) => list::run(globals, args).await,
        AclCommand::Check(args) => check::run(globals, &args).await,
    }
}
