//! `tidelog queue purge`, `seek`, `redrive` and `delete`.

use clap::Args;
use serde::Serialize;
use tidelog_client::Client;
use tidelog_client::queue::Queue;
use tidelog_terminal::connection::describe_current;
use tidelog_terminal::position::position;
use tidelog_terminal::{Failure, Globals, Page, confirm, plural};
use tidelog_text::positions::To;
use tidelog_types::PartitionId;

use super::Target;

/// Arguments of `queue seek`.
#[derive(Args, Debug)]
pub struct SeekArgs {
    #[command(flatten)]
    target: Target,
    /// The first record to deliver: start, end, an offset, @TIME or @-1h
    #[arg(long, value_name = "POSITION")]
    to: To,
    /// Move only this partition
    #[arg(short, long, value_name = "N")]
    partition: Option<u32>,
}

#[derive(Debug, Serialize)]
struct Changed<'a> {
    queue: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    records: Option<u64>,
}

pub(super) async fn purge(globals: &Globals, queue: &Queue) -> Result<(), Failure> {
    let waiting =
        queue.describe().await?.partitions.iter().map(|it| it.ready + it.delayed).sum::<u64>();
    let name = queue.name();
    confirm(
        globals,
        &format!("this finishes {} of queue {name} without delivery", plural(waiting, "record")),
    )?;
    let purged = queue.purge().await?;
    let sentence = format!("purged {} from queue {name}", plural(purged, "record"));
    report(globals, "queue.purge", queue, Some(purged), sentence)
}

pub(super) async fn seek(
    globals: &Globals,
    client: &Client,
    args: SeekArgs,
) -> Result<(), Failure> {
    let (queue, to) = (args.target.open(client), position(&args.to, globals.zone())?);
    let name = queue.describe().await?.summary.name;
    let consequence =
        "ends its leases, finishes the earlier records and delivers the later ones again";
    confirm(globals, &format!("this moves queue {name}: it {consequence}"))?;
    queue.seek(args.partition.map(PartitionId), to).await?;
    report(globals, "queue.seek", &queue, None, format!("moved queue {name}"))
}

pub(super) async fn redrive(globals: &Globals, queue: &Queue) -> Result<(), Failure> {
    let moved = queue.redrive().await?;
    let sentence = format!("moved {} back to queue {}", plural(moved, "dead letter"), queue.name());
    report(globals, "queue.redrive", queue, Some(moved), sentence)
}

pub(super) async fn delete(
    globals: &Globals,
    client: &Client,
    target: &Target,
) -> Result<(), Failure> {
    let queue = target.open(client);
    let description = queue.describe().await?;
    let (name, summary) = (queue.name(), &description.summary);
    let mut consequence = format!(
        "this deletes queue {name} with {}",
        plural(description.unfinished(), "unfinished record")
    );
    if summary.owns_topic {
        consequence += &format!(
            ", and topic {} unless it has another reader or deletion.protection",
            summary.topic
        );
    }
    confirm(globals, &consequence)?;
    queue.delete().await?;
    let topic = &summary.topic;
    let lookup = match summary.owns_topic {
        true => describe_current(client, topic).await.map(drop).map_err(Failure::from),
        false => Ok(()),
    };
    let fate = match lookup {
        Ok(()) => format!(", and kept topic {topic}"),
        Err(err) if err.is_unknown_topic() => format!(" and topic {topic}"),
        // The queue is deleted, so the command has succeeded.
        Err(_) => String::new(),
    };
    report(globals, "queue.delete", &queue, None, format!("deleted queue {name}{fate}"))
}

/// Prints the result of a command that changed a queue.
pub(super) fn report(
    globals: &Globals,
    kind: &'static str,
    queue: &Queue,
    records: Option<u64>,
    sentence: String,
) -> Result<(), Failure> {
    let changed = Changed { queue: queue.name(), records };
    Ok(globals.output().item(kind, &changed, |_| Page::new().sentence(&sentence))?)
}
