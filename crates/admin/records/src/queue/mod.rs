//! `tidelog queue`: manages queues, and sends and receives their records.

mod change;
mod config;
mod create;
mod receive;
mod send;
mod show;

use std::process::ExitCode;

use clap::{Args, Subcommand};
use tidelog_client::Client;
use tidelog_client::queue::Queue;
use tidelog_terminal::connection::connect;
use tidelog_terminal::{Failure, Globals, block_on};

/// Manage queues, and send and receive their records.
#[derive(Debug, Subcommand)]
pub enum QueueCommand {
    /// Create a queue, and its topic unless that exists
    Create(create::CreateArgs),
    /// List the queues and their counts
    #[command(visible_alias = "ls")]
    List,
    /// Show a queue's settings, and its counts in each partition
    Describe(Target),
    /// Show or change all settings of a queue
    Config(config::ConfigArgs),
    /// Send records from the arguments, or from stdin, one value per line
    Send(send::SendArgs),
    /// Lease records, print them and ack them
    Receive(receive::ReceiveArgs),
    /// Finish all ready and delayed records
    Purge(Target),
    /// Deliver the records from a position on, whether or not they are finished
    Seek(change::SeekArgs),
    /// Move a queue's dead letters back to it
    Redrive(Target),
    /// Delete a queue, and its topic if that was created for it
    #[command(visible_alias = "rm")]
    Delete(Target),
}

/// Names an existing queue.
#[derive(Args, Debug)]
pub struct Target {
    /// Name of the queue
    queue: String,
    /// Namespace of the queue: vhost:NAME for an AMQP virtual host, or share:GROUP for a Kafka share
    /// group
    #[arg(long, value_name = "NAME")]
    namespace: Option<String>,
}

impl Target {
    fn open(&self, client: &Client) -> Queue {
        client.queue(&self.queue).in_namespace(self.namespace.clone().unwrap_or_default())
    }
}

/// Runs a `queue` subcommand.
pub fn run(globals: &Globals, command: QueueCommand) -> Result<ExitCode, Failure> {
    block_on(async {
        let client = connect(globals).await?;
        match command {
            QueueCommand::Create(args) => create::run(globals, &client, args).await,
            QueueCommand::Config(args) => config::run(globals, &client, args).await,
            QueueCommand::List => show::list(globals, &client).await,
            QueueCommand::Describe(target) => show::describe(globals, &target.open(&client)).await,
            QueueCommand::Send(args) => send::run(globals, &client, args).await,
            QueueCommand::Receive(args) => receive::run(globals, &client, args).await,
            QueueCommand::Purge(target) => change::purge(globals, &target.open(&client)).await,
            QueueCommand::Seek(args) => change::seek(globals, &client, args).await,
            QueueCommand::Redrive(target) => change::redrive(globals, &target.open(&client)).await,
            QueueCommand::Delete(target) => change::delete(globals, &client, &target).await,
        }?;
        Ok(ExitCode::SUCCESS)
    })
}
