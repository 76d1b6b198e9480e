//! The list of topics, and a topic's throughput, partitions and configuration.

use serde_json::{Value, json};
use tidelog_listener::kafka_admin::ConfigSpec;
use tidelog_listener::{Error, Session};
use tidelog_proto::v1::{ConfigEntry, ConfigSource, PartitionDescription, TopicDescription};

use crate::call::{Call, Outcome, Reply};
use crate::chart::trend;
use crate::{format, offsets};

pub(crate) async fn list(call: &Call) -> Outcome {
    let (topics, pager) =
        call.params.search_to_sort(offsets::all_topics(&call.session).await?, |it| &it.name)?;
    let names = Vec::from_iter(topics.into_iter().map(|topic| topic.name));
    let topics = offsets::describe_all(&call.session, &names, false).await?;
    let rows = call
        .params
        .sort(topics.iter().flatten().map(|topic| summary(&call.session, topic)), &pager);
    Ok(Reply::Page("topics.html", json!({"topics": rows, "pager": pager})))
}

/// The figures in the list, and at the top of each of a topic's pages.
pub(super) fn summary(session: &Session, topic: &TopicDescription) -> Value {
    let activity = tidelog_activity::topic_activity(session, &topic.name);
    let count = |has_problem: fn(&PartitionDescription) -> bool| {
        topic.partitions.iter().filter(|it| has_problem(it)).count()
    };
    json!({
        "name": topic.name, "id": topic.id, "partitions": topic.partitions.len(),
        "has_keys": is_on(topic, "key.index") || is_on(topic, "key.versions"),
        "is_protected": is_on(topic, "deletion.protection"),
        "replicas": topic.partitions.first().map(|it| it.replicas.len()),
        "offline": count(|it| it.leader.is_none()),
        "under_replicated": count(|it| it.under_replicated()),
        "records": activity.as_ref().map(|it| it.offsets()), "bytes": activity.as_ref().map(|it| it.log_bytes()),
        "produced": activity.as_ref().map(|it| it.produced_bytes), "fetched": activity.as_ref().map(|it| it.fetched_bytes),
    })
}

/// Describes the topic that the path names.
pub(super) async fn find(call: &Call) -> Result<TopicDescription, Error> {
    offsets::describe(&call.session, call.params.text("topic")).await
}

pub(crate) async fn throughput(call: &Call) -> Outcome {
    let topic = find(call).await?;
    let chart = trend(
        &tidelog_activity::topic_trend(&call.session, &topic.name)?,
        ["Produced", "Fetched"],
        1_024.0,
    );
    let variables = json!({"topic": summary(&call.session, &topic), "chart": chart});
    Ok(Reply::Page("throughput.html", variables))
}

pub(crate) async fn partitions(call: &Call) -> Outcome {
    let topic = find(call).await?;
    let (partitions, pager) =
        call.params.search_to_sort(topic.partitions.iter().collect(), |_| "")?;
    let rows =
        call.params.sort(partition_rows(&call.session, &topic.name, &partitions).await?, &pager);
    Ok(Reply::Page(
        "partitions.html",
        json!({"topic": summary(&call.session, &topic), "partitions": rows, "pager": pager}),
    ))
}

pub(crate) async fn partition_rows(
    session: &Session,
    topic: &str,
    partitions: &[&PartitionDescription],
) -> Result<Vec<Value>, Error> {
    let ranges =
        offsets::logs(session, topic, Vec::from_iter(partitions.iter().map(|it| it.partition)))
            .await?;
    let activity = tidelog_activity::topic_activity(session, topic);
    let rows = partitions.iter().zip(ranges).map(|(it, range)| {
        json!({
            "partition": it.partition, "leader": it.leader.as_ref().map(|leader| leader.broker_id),
            "replicas": it.replicas, "alive_replicas": it.alive_replicas,
            "out_of_sync_replicas": it.out_of_sync_replicas,
            "start_offset": range.as_ref().ok().map(|it| it.start), "end_offset": range.ok().map(|it| it.end),
            "bytes": activity.as_ref().map(|activity| activity.partition_bytes(it.partition)),
        })
    });
    Ok(rows.collect())
}

pub(crate) async fn config(call: &Call) -> Outcome {
    let topic = find(call).await?;
    let row = |entry: &ConfigEntry| {
        let source = match entry.source() {
            ConfigSource::Topic => "topic",
            ConfigSource::Cluster => "cluster",
            _ => "default",
        };
        let has_effect = ConfigSpec::find(&entry.name).is_none_or(ConfigSpec::has_effect);
        json!({
            "name": entry.name, "value": entry.value, "source": source,
            "meaning": meaning(entry), "has_effect": has_effect,
        })
    };
    let configs = Vec::from_iter(all_configs(&topic).iter().map(row));
    Ok(Reply::Page(
        "config.html",
        json!({"topic": summary(&call.session, &topic), "configs": configs}),
    ))
}

/// A duration or a size with its unit.
fn meaning(entry: &ConfigEntry) -> Option<String> {
    match (entry.name.rsplit('.').next()?, entry.value.parse::<i64>().ok()?) {
        ("ms" | "bytes", -1 | i64::MAX) => Some("unlimited".to_owned()),
        (_, -2) if entry.name.starts_with("local.") => Some("as the retention".to_owned()),
        ("ms", ms) => Some(format::duration(ms as f64)),
        ("bytes", bytes) => Some(format::bytes(bytes as f64)),
        _ => None,
    }
}

fn is_on(topic: &TopicDescription, name: &str) -> bool {
    topic.configs.iter().any(|config| config.name == name && config.value == "true")
}

/// Adds the configs that have an effect, but that a description omits while they are not set.
pub(super) fn all_configs(topic: &TopicDescription) -> Vec<ConfigEntry> {
    let entry = |spec: &ConfigSpec| {
        let is_implied = spec.name() == "key.index" && is_on(topic, "key.versions");
        let value = if is_implied { "true".to_owned() } else { spec.default_value() };
        let unset = ConfigEntry {
            name: spec.name().to_owned(),
            value,
            source: ConfigSource::Default.into(),
        };
        topic
            .configs
            .iter()
            .find(|config| config.name == spec.name())
            .cloned()
            .or(spec.has_effect().then_some(unset))
    };
    ConfigSpec::all().iter().filter_map(entry).collect()
}
