//! Adds to the derived command line what clap cannot derive: headings for the commands, and examples.

mod examples;
mod groups;

use clap::{Command, CommandFactory};

pub use self::examples::HEADING as EXAMPLES_HEADING;
pub use self::groups::GROUPS;
use crate::args::Cli;

/// The command line as users see it.
pub fn command() -> Command {
    groups::add(examples::add(Cli::command(), ""))
}
