//! `tidelog remote status`.

use std::ops::Range;
use std::process::ExitCode;

use clap::Args;
use serde_json::{Value, json};
use tidelog_client::remote::{Remote, RemotePartition, RemoteStatus, RemoteTopic};
use tidelog_terminal::{Column, Failure, Globals, Page, Zone, or_dash};
use tidelog_types::Offset;

use super::{Selection, partitions, size};
use crate::move_report;

/// Arguments of `remote status`.
#[derive(Args, Debug)]
pub struct StatusArgs {
    #[command(flatten)]
    selection: Selection,
    /// Also show each partition's offsets
    #[arg(long)]
    partitions: bool,
}

const TOPICS: &[Column] = &[
    Column::text("TOPIC"),
    Column::text("STATE"),
    Column::number("REMOTE"),
    Column::number("OBJECTS"),
    Column::number("LOCAL"),
    Column::number("PENDING"),
    Column::number("BEHIND"),
];
const PARTITIONS: &[Column] = &[
    Column::text("PARTITION"),
    Column::number("START"),
    Column::number("LOCAL-FROM"),
    Column::number("UPLOADED-TO"),
    Column::number("END"),
];
const DELETED: &[Column] = &[
    Column::text("DELETED-TOPIC"),
    Column::text("DELETED"),
    Column::text("RESTORABLE-UNTIL"),
    Column::text("ID"),
];

pub(super) async fn run(
    globals: &Globals,
    remote: &Remote,
    args: &StatusArgs,
) -> Result<ExitCode, Failure> {
    let status = remote.status(&args.selection.topics).await?;
    globals.output().item("remote.status", &status_json(&status), |zone| {
        page(&status, args.partitions, zone)
    })?;
    Ok(ExitCode::SUCCESS)
}

/// The problems of the cluster, and the first of each topic.
pub(super) fn problems(status: &RemoteStatus) -> impl Iterator<Item = String> {
    let first = |topic| {
        partitions(std::slice::from_ref(topic))
            .find_map(|(name, partition)| Some(format!("{name}: {}", partition.problem.as_ref()?)))
    };
    status.problems.iter().cloned().chain(status.topics.iter().filter_map(first))
}

fn page(status: &RemoteStatus, with_partitions: bool, zone: Zone) -> Page {
    let mut facts = vec![(
        "object store",
        status.url.clone().unwrap_or_else(|| "none; set remote.url on the brokers".to_owned()),
    )];
    if let Some(source) = &status.restored_from {
        let owner = if status.has_taken_over {
            "taken over"
        } else {
            "not taken over, so its objects are never deleted"
        };
        facts.push((
            if status.is_restoring { "restoring from" } else { "restored from" },
            format!("{source} ({owner})"),
        ));
    }
    let mut page = Page::new().properties(facts);
    page = if status.topics.is_empty() {
        page.sentence("no topic has remote.storage.enable=true")
    } else {
        page.table(TOPICS, status.topics.iter().map(topic_row))
    };
    if with_partitions {
        page = page.table(
            PARTITIONS,
            partitions(&status.topics)
                .map(|(name, partition)| partition_row(name.to_string(), partition)),
        );
    }
    if !status.deleted.is_empty() {
        page = page.table(
            DELETED,
            status.deleted.iter().map(|topic| {
                vec![
                    topic.name.to_string(),
                    zone.show(topic.deleted),
                    zone.show(topic.expiry),
                    or_dash(topic.id),
                ]
            }),
        );
    }
    let page = move_report::add_stored(page, &status.reports, zone);
    problems(status).fold(page, |page, problem| page.verdict(false, problem))
}

fn topic_row(topic: &RemoteTopic) -> Vec<String> {
    let sum = |value: fn(&RemotePartition) -> u64| topic.partitions.iter().map(value).sum::<u64>();
    let lag = topic.partitions.iter().map(|partition| partition.lag).max().unwrap_or_default();
    vec![
        topic.name.to_string(),
        topic.state.clone(),
        size(sum(|partition| partition.remote_bytes)),
        sum(|partition| partition.objects).to_string(),
        size(sum(|partition| partition.local_bytes)),
        size(sum(|partition| partition.pending_bytes)),
        format!("{} s", lag.as_secs()),
    ]
}

fn partition_row(name: String, partition: &RemotePartition) -> Vec<String> {
    let offsets = partition
        .remote
        .clone()
        .zip(partition.local.clone())
        .map(|(remote, local)| [remote.start, local.start, remote.end, local.end].map(Some));
    std::iter::once(name).chain(offsets.unwrap_or_default().map(or_dash)).collect()
}

fn status_json(status: &RemoteStatus) -> Value {
    let topics = status.topics.iter().map(|topic| {
        let partitions = Vec::from_iter(topic.partitions.iter().map(partition_json));
        json!({"name": topic.name.as_str(), "state": topic.state, "partitions": partitions})
    });
    let deleted = status.deleted.iter().map(|topic| json!({"name": topic.name.as_str(), "deleted_ms": topic.deleted.0, "expiry_ms": topic.expiry.0, "id": topic.id.map(|id| id.to_string())}));
    json!({
        "url": status.url, "topics": Vec::from_iter(topics), "deleted": Vec::from_iter(deleted),
        "problems": status.problems, "restored_from": status.restored_from,
        "restoring": status.is_restoring, "taken_over": status.has_taken_over,
        "reports": Vec::from_iter(status.reports.iter().map(move_report::to_json)),
    })
}

fn partition_json(partition: &RemotePartition) -> Value {
    let range = |range: &Range<Offset>| json!({"start": range.start.0, "end": range.end.0});
    json!({
        "partition": partition.partition.0, "remote": partition.remote.as_ref().map(range),
        "local": partition.local.as_ref().map(range), "remote_bytes": partition.remote_bytes,
        "objects": partition.objects, "local_bytes": partition.local_bytes,
        "pending_bytes": partition.pending_bytes, "lag_ms": partition.lag.as_millis() as u64,
        "problem": partition.problem, "restoring": partition.is_restoring,
    })
}
