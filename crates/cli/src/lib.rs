//! The `tidelog` binary: the broker, the admin command line and a local cluster for development.
//!
//! The code is in `tidelog-commands`. This crate only adds the id of the commit, so that a new commit
//! rebuilds almost nothing.

use std::process::ExitCode;

pub use tidelog_commands::{
    Color, Column, Exit, Failure, Format, Output, Page, Zone, args, audit, backup, chain, demo,
    local, parse_duration,
};

/// Parses this process's arguments, runs the command, and returns its exit code.
pub fn main() -> ExitCode {
    tidelog_commands::main(env!("TIDELOG_COMMIT"))
}
