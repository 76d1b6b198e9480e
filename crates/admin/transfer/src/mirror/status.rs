//! `tidelog mirror status`, and the tables that the other subcommands share with it.

use std::ops::Range;
use std::time::Duration;

use serde_json::{Value, json};
use tidelog_client::Client;
use tidelog_client::mirrors::{MirrorPartition, MirrorStatus, MirrorTopic, Omission};
use tidelog_terminal::{Column, Failure, Globals, Page, or_dash};
use tidelog_types::Offset;

use super::args::StatusArgs;
use crate::move_report;

const TOPICS: &[Column] = &[
    Column::text("TOPIC"),
    Column::text("STATE"),
    Column::number("PARTITIONS"),
    Column::number("LAG"),
    Column::number("BEHIND"),
    Column::text("PROBLEM"),
];
const PARTITIONS: &[Column] = &[
    Column::text("PARTITION"),
    Column::number("COPIED-TO"),
    Column::number("SOURCE-END"),
    Column::number("LAG"),
    Column::number("BEHIND"),
    Column::number("WRITABLE-FROM"),
    Column::text("PROBLEM"),
];

pub(super) async fn run(
    globals: &Globals,
    client: &Client,
    args: &StatusArgs,
) -> Result<(), Failure> {
    let add = |page, mirror: &MirrorStatus, zone| {
        move_report::add_stored(add_mirror(page, mirror, args.partitions), &mirror.reports, zone)
    };
    if let Some(name) = &args.name {
        let mirror = client.mirror(name).status().await?;
        return Ok(globals.output().item("mirror.status", &mirror_json(&mirror), |zone| {
            add(Page::new(), &mirror, zone)
        })?);
    }
    let mirrors = client.list_mirrors().await?;
    let page = |zone| {
        if mirrors.is_empty() {
            Page::new().sentence("the cluster has no mirrors")
        } else {
            mirrors.iter().fold(Page::new(), |page, mirror| add(page, mirror, zone))
        }
    };
    globals.output().items(
        "mirror.status",
        &Vec::from_iter(mirrors.iter().map(mirror_json)),
        page,
    )?;
    Ok(())
}

fn add_mirror(page: Page, mirror: &MirrorStatus, with_partitions: bool) -> Page {
    let groups = match (&*mirror.group_pattern, mirror.offsets_age) {
        ("", _) => "not copied".to_owned(),
        (pattern, Some(age)) => format!("{pattern} (offsets copied {} ago)", seconds(age)),
        (pattern, None) => pattern.to_owned(),
    };
    let topics = match &*mirror.excluded_topic_pattern {
        "" => mirror.topic_pattern.clone(),
        excluded => format!("{} (except {excluded})", mirror.topic_pattern),
    };
    let facts = [
        ("state", mirror.state.clone()),
        ("source cluster", mirror.source_cluster_id.clone()),
        ("topics", topics),
        ("groups", groups),
    ];
    let row = |topic: &MirrorTopic| {
        vec![
            topic.name.to_string(),
            topic.state.clone(),
            topic.partitions.len().to_string(),
            topic.lag_records.to_string(),
            or_dash(topic.lag.map(seconds)),
            or_dash(topic.problem.as_ref()),
        ]
    };
    let mut page = page
        .heading(format!("Mirror {}", mirror.name))
        .properties(facts)
        .table(TOPICS, mirror.topics.iter().map(row));
    if with_partitions {
        page = add_partitions(page, &mirror.topics);
    }
    for (name, partition) in partitions(&mirror.topics) {
        if let Some(lost) = &partition.lost {
            page = page.verdict(
                false,
                format!(
                    "{name} lacks offsets {}, which the source deleted before they were copied",
                    inclusive(lost)
                ),
            );
        }
    }
    let page = mirror.notes.iter().fold(page, Page::sentence);
    mirror.problems.iter().fold(page, |page, problem| page.verdict(false, problem))
}

pub(super) fn add_partitions(page: Page, topics: &[MirrorTopic]) -> Page {
    let row = |(name, partition): (String, &MirrorPartition)| {
        vec![
            name,
            or_dash(copied(partition).map(|copied| copied.end)),
            or_dash(partition.source_end),
            partition.lag_records.to_string(),
            or_dash(partition.lag.map(seconds)),
            or_dash(partition.handover.as_ref().map(|handover| handover.end)),
            or_dash(partition.problem.as_ref()),
        ]
    };
    page.table(PARTITIONS, partitions(topics).map(row))
}

/// The offsets of a partition that come from the source, unless it has no leader.
pub(super) fn copied(partition: &MirrorPartition) -> Option<Range<Offset>> {
    let log = partition.log.as_ref()?;
    Some(log.start..partition.handover.as_ref().map_or(log.end, |handover| handover.start))
}

/// A range that is not empty, by its first and last offset.
pub(super) fn inclusive(range: &Range<Offset>) -> String {
    format!("{} to {}", range.start, range.end.0.saturating_sub(1))
}

fn partitions(topics: &[MirrorTopic]) -> impl Iterator<Item = (String, &MirrorPartition)> {
    topics.iter().flat_map(|topic| {
        topic
            .partitions
            .iter()
            .map(|partition| (format!("{}/{}", topic.name, partition.partition), partition))
    })
}

fn seconds(time: Duration) -> String {
    format!("{:.1} s", time.as_secs_f64())
}

fn mirror_json(mirror: &MirrorStatus) -> Value {
    json!({
        "name": mirror.name, "state": mirror.state, "source_cluster_id": mirror.source_cluster_id,
        "topic_pattern": mirror.topic_pattern, "group_pattern": mirror.group_pattern,
        "offsets_age_ms": millis(mirror.offsets_age), "problems": mirror.problems, "notes": mirror.notes,
        "topics": topics_json(&mirror.topics), "left_out": omissions_json(&mirror.left_out),
        "excluded_topic_pattern": mirror.excluded_topic_pattern,
        "reports": Vec::from_iter(mirror.reports.iter().map(move_report::to_json)),
    })
}

pub(super) fn omissions_json(omissions: &[Omission]) -> Value {
    let one = |omission: &Omission| {
        json!({
            "kind": omission.kind, "description": omission.description, "topic": omission.topic,
            "consent": omission.consent, "difference": omission.is_difference,
        })
    };
    omissions.iter().map(one).collect()
}

pub(super) fn topics_json(topics: &[MirrorTopic]) -> Value {
    let topic = |topic: &MirrorTopic| {
        json!({
            "name": topic.name.as_str(), "state": topic.state, "lag_records": topic.lag_records,
            "lag_ms": millis(topic.lag), "problem": topic.problem,
            "partitions": Vec::from_iter(topic.partitions.iter().map(partition_json)),
        })
    };
    topics.iter().map(topic).collect()
}

fn partition_json(partition: &MirrorPartition) -> Value {
    json!({
        "partition": partition.partition.0, "log": partition.log.as_ref().map(range_json),
        "source_end": partition.source_end.map(|end| end.0), "lag_records": partition.lag_records,
        "lag_ms": millis(partition.lag), "problem": partition.problem, "stopped": partition.is_stopped,
        "deleted": partition.is_deleted,
        "lost": partition.lost.as_ref().map(range_json),
        "handover": partition.handover.as_ref().map(range_json),
    })
}

pub(super) fn range_json(range: &Range<Offset>) -> Value {
    json!({"start": range.start.0, "end": range.end.0})
}

fn millis(time: Option<Duration>) -> Option<u64> {
    time.map(|time| time.as_millis() as u64)
}
