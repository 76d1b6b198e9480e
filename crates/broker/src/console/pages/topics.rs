//! The list of topics, and a topic's partitions and configuration.

use serde_json::{Value, json};
use tidelog_core::{Error, Session};
use tidelog_proto::v1::{ConfigEntry, ConfigSource, PartitionDescription, TopicDescription};

use crate::console::call::{Call, Outcome, Reply};
use crate::console::format;
use crate::console::offsets;

pub(in crate::console) async fn list(call: &Call) -> Outcome {
    let (topics, pager) =
        call.params.search(offsets::all_topics(&call.session).await?, |it| &it.name)?;
    let names = Vec::from_iter(topics.into_iter().map(|topic| topic.name));
    let topics = offsets::describe_all(&call.session, &names, false).await?;
    let rows = Vec::from_iter(topics.iter().flatten().map(|topic| summary(&call.session, topic)));
    Ok(Reply::Page("topics.html", json!({"topics": rows, "pager": pager})))
}

/// The figures in the list, and at the top of each of a topic's pages.
pub(super) fn summary(session: &Session, topic: &TopicDescription) -> Value {
    let activity = session.topic_activity(&topic.name);
    let count = |has_problem: fn(&PartitionDescription) -> bool| {
        topic.partitions.iter().filter(|it| has_problem(it)).count()
    };
    json!({
        "name": topic.name, "id": topic.id, "partitions": topic.partitions.len(),
        "has_keys": topic.configs.iter().any(|it| ["key.index", "key.versions"].contains(&&*it.name) && it.value == "true"),
        "replicas": topic.partitions.first().map(|it| it.replicas.len()),
        "offline": count(|it| it.leader.is_none()),
        "under_replicated": count(|it| it.alive_replicas.len() < it.replicas.len()),
        "records": activity.as_ref().map(|it| it.offsets()), "bytes": activity.as_ref().map(|it| it.log_bytes()),
        "produced": activity.as_ref().map(|it| it.produced_bytes), "fetched": activity.as_ref().map(|it| it.fetched_bytes),
    })
}

/// Describes the topic that the path names.
pub(super) async fn find(call: &Call) -> Result<TopicDescription, Error> {
    offsets::describe(&call.session, call.params.text("topic")).await
}

pub(in crate::console) async fn partitions(call: &Call) -> Outcome {
    let topic = find(call).await?;
    let (partitions, pager) = call.params.search(topic.partitions.iter().collect(), |_| "")?;
    let rows = partition_rows(&call.session, &topic.name, &partitions).await?;
    Ok(Reply::Page(
        "partitions.html",
        json!({"topic": summary(&call.session, &topic), "partitions": rows, "pager": pager}),
    ))
}

pub(in crate::console) async fn partition_rows(
    session: &Session,
    topic: &str,
    partitions: &[&PartitionDescription],
) -> Result<Vec<Value>, Error> {
    let ranges =
        offsets::logs(session, topic, Vec::from_iter(partitions.iter().map(|it| it.partition)))
            .await?;
    let activity = session.topic_activity(topic);
    let rows = partitions.iter().zip(ranges).map(|(it, range)| {
        json!({
            "partition": it.partition, "leader": it.leader.as_ref().map(|leader| leader.broker_id),
            "replicas": it.replicas, "alive_replicas": it.alive_replicas,
            "start_offset": range.as_ref().ok().map(|it| it.start), "end_offset": range.ok().map(|it| it.end),
            "bytes": activity.as_ref().map(|activity| activity.partition_bytes(it.partition)),
        })
    });
    Ok(rows.collect())
}

pub(in crate::console) async fn config(call: &Call) -> Outcome {
    let topic = find(call).await?;
    let row = |entry: &ConfigEntry| {
        let source = match entry.source() {
            ConfigSource::Topic => "topic",
            ConfigSource::Cluster => "cluster",
            _ => "default",
        };
        json!({"name": entry.name, "value": entry.value, "source": source, "meaning": meaning(entry)})
    };
    let configs = Vec::from_iter(topic.configs.iter().map(row));
    Ok(Reply::Page(
        "config.html",
        json!({"topic": summary(&call.session, &topic), "configs": configs}),
    ))
}

/// A duration or a size with its unit.
fn meaning(entry: &ConfigEntry) -> Option<String> {
    match (entry.name.rsplit('.').next()?, entry.value.parse::<i64>().ok()?) {
        ("ms" | "bytes", -1 | i64::MAX) => Some("unlimited".to_owned()),
        ("ms", ms) => Some(format::duration(ms as f64)),
        ("bytes", bytes) => Some(format::bytes(bytes as f64)),
        _ => None,
    }
}
