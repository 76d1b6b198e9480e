//! `tidelog queue create`.

use std::time::Duration;

use clap::Args;
use tidelog_client::Client;
use tidelog_client::queue::NewQueue;
use tidelog_terminal::position::position;
use tidelog_terminal::{Failure, Globals, Page, parse_duration};
use tidelog_text::positions::To;

use super::show::Definition;

/// Arguments of `queue create`.
#[derive(Args, Debug)]
pub struct CreateArgs {
    /// Name of the queue
    queue: String,
    /// Topic that holds the records [default: the queue's name]
    #[arg(long)]
    topic: Option<String>,
    /// Number of partitions of a new topic. It does not limit the number of workers [default: 1]
    #[arg(short, long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    partitions: Option<u32>,
    /// Replication factor of a new topic [default: the cluster's]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    replication_factor: Option<u32>,
    /// Where the queue starts in an existing topic: start, end or @TIME [default: start]
    #[arg(long, value_name = "POSITION")]
    from: Option<To>,
    /// How long a lease lasts unless it is renewed [default: 30s]
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    lease: Option<Duration>,
    /// Dead-letter a record after this many failed deliveries; 0 means never [default: 5]
    #[arg(long, value_name = "N")]
    delivery_limit: Option<u64>,
    /// Delay after the first failure, which doubles with each further one [default: 1s]
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    backoff_min: Option<Duration>,
    /// Longest delay after a failure [default: 60s]
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    backoff_max: Option<Duration>,
    /// Deliver a record only after all earlier records of its key are finished
    #[arg(long)]
    ordered: bool,
    /// Deliver higher priorities first, from 0 up to this one (at most 255)
    #[arg(long, value_name = "N", conflicts_with = "ordered")]
    priority_max: Option<u8>,
    /// Dead-letter a record that has been ready for this long
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    ttl: Option<Duration>,
    /// Queue that gets the dead letters; it is created if it is missing [default: QUEUE.dlq]
    #[arg(long, value_name = "QUEUE")]
    dead_letter_queue: Option<String>,
    /// Discard dead letters
    #[arg(long, conflicts_with = "dead_letter_queue")]
    no_dead_letter_queue: bool,
    /// Recognize a repeated message id for this long, at most 7d
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    dedup_window: Option<Duration>,
}

pub(super) async fn run(
    globals: &Globals,
    client: &Client,
    args: CreateArgs,
) -> Result<(), Failure> {
    let start = args.from.map(|to| position(&to, globals.zone())).transpose()?;
    let mut new = NewQueue::new().ordered(args.ordered);
    set(&mut new, args.topic, NewQueue::topic);
    set(&mut new, args.partitions, NewQueue::partitions);
    set(&mut new, args.replication_factor, NewQueue::replication_factor);
    set(&mut new, start, NewQueue::start);
    set(&mut new, args.lease, NewQueue::lease);
    set(&mut new, args.delivery_limit, NewQueue::delivery_limit);
    set(&mut new, args.backoff_min, NewQueue::backoff_min);
    set(&mut new, args.backoff_max, NewQueue::backoff_max);
    set(&mut new, args.priority_max, NewQueue::priority_max);
    set(&mut new, args.ttl, NewQueue::ttl);
    set(&mut new, args.dead_letter_queue, NewQueue::dead_letter_queue);
    set(&mut new, args.dedup_window, NewQueue::dedup_window);
    if args.no_dead_letter_queue {
        new = new.discard_dead_letters();
    }
    let definition = Definition::from(client.queue(&args.queue).create(new).await?);
    let page = |_| {
        Page::new()
            .sentence(format!("queue {} is ready", args.queue))
            .properties(definition.properties())
    };
    Ok(globals.output().item("queue.create", &definition, page)?)
}

fn set<T>(new: &mut NewQueue, value: Option<T>, setter: impl FnOnce(NewQueue, T) -> NewQueue) {
    if let Some(value) = value {
        *new = setter(std::mem::take(new), value);
    }
}
