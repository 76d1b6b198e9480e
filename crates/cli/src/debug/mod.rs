//! `tidelog debug`: collects diagnostics for a bug report.

mod archive;
mod bundle;
mod cluster;
mod contents;
mod data;

use std::process::ExitCode;

use clap::Subcommand;
use tidelog_terminal::{Failure, Globals, block_on};

/// Collect diagnostics for a bug report.
#[derive(Debug, Subcommand)]
pub(crate) enum DebugCommand {
    /// Write cluster state, configuration and metrics to a .tar.gz file. No record data is included
    Bundle(bundle::BundleArgs),
}

/// Runs a `debug` subcommand.
pub(crate) fn run(globals: &Globals, command: DebugCommand) -> Result<ExitCode, Failure> {
    match command {
        DebugCommand::Bundle(args) => block_on(bundle::run(globals, &args)),
    }
}
