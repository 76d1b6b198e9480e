//! `tidelog consume`: prints records.

mod args;
mod begin;
mod decoder;
mod goal;
mod member;
mod membership;
mod sink;
mod stream;

use std::process::ExitCode;

use tidelog_terminal::connection::connect_streaming;
use tidelog_terminal::{Failure, Globals, Interrupt};

pub use args::ConsumeArgs;
pub(crate) use args::RecordFormat;
use membership::Membership;
pub(crate) use sink::Sink;
pub(crate) use stream::print_records;

/// Prints the records of topics.
pub async fn run(globals: &Globals, args: &ConsumeArgs) -> Result<ExitCode, Failure> {
    let membership = Membership::of(args, globals.zone())?;
    let client = connect_streaming(globals, args.rack.as_deref().unwrap_or_default()).await?;
    // Without `--until`, treat a closed stdout like Ctrl-C, so that `consume | head` exits even if
    // no more records arrive. With `--until`, listen only for signals. The exit code must then say
    // whether all records were read, so any interrupt would make the command fail.
    let mut interrupt = match args.until {
        None => Interrupt::listen_with_stdout()?,
        Some(_) => Interrupt::listen()?,
    };
    let sink = Sink::stdout(globals, &client, &args.record_format);
    match membership {
        Some(membership) => {
            member::run(&client, args, membership, sink, globals.zone(), &mut interrupt).await?;
            Ok(ExitCode::SUCCESS)
        }
        None => {
            let reader = begin::reader(&client, args, globals).await?;
            print_records(reader, sink, args.number, args.until.is_some(), &mut interrupt).await
        }
    }
}
