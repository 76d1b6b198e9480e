//! `tidelog key`: reads a topic by key, and appends on a condition.

mod append;
mod read;

use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt;
use std::process::ExitCode;

use bytes::Bytes;
use clap::Subcommand;
use tidelog_terminal::connection::connect;
use tidelog_terminal::{Failure, Globals};

/// Read a topic by key, and append on a condition.
#[derive(Debug, Subcommand)]
pub enum KeyCommand {
    /// Print the latest value of a key
    Get(read::GetArgs),
    /// Print the records of a key, each with its version
    History(read::HistoryArgs),
    /// Print the keys and their latest values, sorted by key
    Scan(read::ScanArgs),
    /// Print the keys and their latest values, then follow their changes
    Watch(read::WatchArgs),
    /// Write records atomically, if their conditions hold
    Append(append::AppendArgs),
}

/// Runs a `key` subcommand.
pub async fn run(globals: &Globals, command: KeyCommand) -> Result<ExitCode, Failure> {
    let client = connect(globals).await?;
    match command {
        KeyCommand::Get(args) => read::get(globals, &client, args).await,
        KeyCommand::History(args) => read::history(globals, &client, args).await,
        KeyCommand::Scan(args) => read::scan(globals, &client, args).await,
        KeyCommand::Watch(args) => read::watch(globals, &client, args).await,
        KeyCommand::Append(args) => append::run(globals, &client, args).await,
    }?;
    Ok(ExitCode::SUCCESS)
}

fn bytes(argument: &OsString) -> Bytes {
    argument.clone().into_vec().into()
}
