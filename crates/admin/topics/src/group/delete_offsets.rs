//! `tidelog group delete-offsets`.

use std::process::ExitCode;

use serde::Serialize;
use tidelog_client::Client;
use tidelog_terminal::connection::{connect, select_partitions};
use tidelog_terminal::names::group_name;
use tidelog_terminal::{Column, Failure, Globals, Outcomes, confirm, plural, shell_word};
use tidelog_types::{GroupName, Offset, TopicPartition};

use super::args::{DeleteOffsetsArgs, Selector};

/// A committed offset that was deleted.
#[derive(Debug, Serialize)]
struct Deleted {
    topic: String,
    partition: u32,
    committed: u64,
}

const COLUMNS: &[Column] =
    &[Column::text("TOPIC"), Column::number("PARTITION"), Column::number("DELETED-OFFSET")];

/// Deletes committed offsets after confirmation.
pub(super) async fn run(globals: &Globals, args: &DeleteOffsetsArgs) -> Result<ExitCode, Failure> {
    let group = group_name(&args.group)?;
    let client = connect(globals).await?;
    let committed = committed(&client, &group, &args.topics).await?;
    let partitions = plural(committed.len() as u64, "partition");
    confirm(
        globals,
        &format!("this deletes the committed offsets of group {group} for {partitions}"),
    )?;
    let items = committed.iter().map(|(partition, _)| partition.clone());
    let results = client.admin().delete_group_offsets(group.as_str(), items).await?;
    let mut outcomes = Outcomes::default();
    let mut deleted = Vec::new();
    for ((partition, result), (_, offset)) in results.into_iter().zip(committed) {
        let locate = |error| Failure::from(error).at(|why| format!("{partition}: {why}"));
        if outcomes.record(result.map_err(locate)).is_some() {
            let (topic, partition) = (partition.topic.to_string(), partition.partition.0);
            deleted.push(Deleted { topic, partition, committed: offset.0 });
        }
    }
    if !deleted.is_empty() {
        globals.output().table("group.delete-offsets", &deleted, COLUMNS, Deleted::cells)?;
    }
    outcomes.finish()
}

/// Returns the group's committed offsets for the topics and partitions in `selectors`. Fails if a
/// selector matches no committed offset.
async fn committed(
    client: &Client,
    group: &GroupName,
    selectors: &[Selector],
) -> Result<Vec<(TopicPartition, Offset)>, Failure> {
    let known = client.admin().describe_group(group.as_str()).await?.partitions;
    let known = known.into_iter().filter_map(|partition| {
        let committed = partition.committed?;
        Some((partition.partition, committed.offset))
    });
    let known: Vec<_> = known.collect();
    // Don't require the topics to exist: the offsets of a deleted topic can be deleted too.
    for selector in selectors {
        if !known.iter().any(|(partition, _)| selector.contains(partition)) {
            return Err(missing(client, group, selector).await?);
        }
    }
    let wanted =
        |partition: &TopicPartition| selectors.iter().any(|selector| selector.contains(partition));
    Ok(known.into_iter().filter(|(partition, _)| wanted(partition)).collect())
}

/// Builds the error for a topic or partition without committed offsets.
async fn missing(
    client: &Client,
    group: &GroupName,
    selector: &Selector,
) -> Result<Failure, Failure> {
    let Selector { topic, partition } = selector;
    // If the topic or partition does not exist, report that instead of "no committed offsets".
    let number = partition.map(|partition| partition.0);
    let selected = select_partitions(client, topic, number.as_slice()).await?;
    let name = if partition.is_some() { selected[0].to_string() } else { topic.to_string() };
    Ok(Failure::new(format!("group {group} has no committed offsets for {name}")).next_step(
        format!("list its offsets: tidelog group describe {} --lag", shell_word(group.as_str())),
    ))
}

impl Deleted {
    fn cells(&self) -> Vec<String> {
        vec![self.topic.clone(), self.partition.to_string(), self.committed.to_string()]
    }
}
