//! `tidelog dump`: reads files of a data directory, without a broker.

mod segment;
mod votes;

use std::path::PathBuf;
use std::process::ExitCode;

use clap::{Args, Subcommand};
use tidelog_log::OpenError;
use tidelog_terminal::{Exit, Failure, Globals};

pub(crate) use votes::views as votes;

/// Inspect the files in a data directory without a running broker.
#[derive(Debug, Subcommand)]
pub(crate) enum DumpCommand {
    /// Print the entries of a segment file (*.log) and verify their checksums
    Segment(SegmentArgs),
    /// Print a broker's stored Raft votes and commit indexes (votes.log)
    Votes {
        /// Path of the votes.log file
        file: PathBuf,
    },
}

/// Arguments of `dump segment`.
#[derive(Args, Debug)]
pub(crate) struct SegmentArgs {
    /// Path of the segment file
    file: PathBuf,
    /// Only verify the file, without printing its entries
    #[arg(long)]
    verify: bool,
}

/// Runs a `dump` subcommand.
pub(crate) fn run(globals: &Globals, command: DumpCommand) -> Result<ExitCode, Failure> {
    match command {
        DumpCommand::Segment(args) => segment::run(globals, &args.file, args.verify),
        DumpCommand::Votes { file } => votes::run(globals, &file),
    }
}

fn not_opened(error: &OpenError) -> Failure {
    let failure = Failure::because("cannot dump the file", error);
    match error {
        OpenError::Io { source, .. } if source.kind() == std::io::ErrorKind::NotFound => {
            failure.exit(Exit::Usage)
        }
        _ => failure,
    }
}
