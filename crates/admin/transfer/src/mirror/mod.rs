//! `tidelog mirror`: copies another cluster's topics, and promotes the copies.

mod args;
mod change;
mod promote;
mod recopy;
mod rejoin;
mod status;
mod verify;

use std::process::ExitCode;

use tidelog_terminal::connection::connect;
use tidelog_terminal::{Failure, Globals};

pub use self::args::MirrorCommand;

/// Runs a subcommand.
pub async fn run(globals: &Globals, command: MirrorCommand) -> Result<ExitCode, Failure> {
    let client = &connect(globals).await?;
    match command {
        MirrorCommand::Create(args) => change::create(globals, client, args).await,
        MirrorCommand::Status(args) => status::run(globals, client, &args).await,
        MirrorCommand::Verify(args) => verify::run(globals, client, &args).await,
        MirrorCommand::Promote(args) => promote::promote(globals, client, &args).await,
        MirrorCommand::Failover(args) => promote::fail_over(globals, client, &args).await,
        MirrorCommand::Rejoin(args) => rejoin::run(globals, client, &args).await,
        MirrorCommand::Accept(args) => change::accept(globals, client, &args).await,
        MirrorCommand::Pause(args) => change::pause(globals, client, &args).await,
        MirrorCommand::Resume(args) => change::resume(globals, client, &args).await,
        MirrorCommand::Delete(args) => change::delete(globals, client, &args).await,
    }?;
    Ok(ExitCode::SUCCESS)
}
