//! Tiered storage: what each topic has uploaded, and which deleted topics can be restored.

use serde_json::{Value, json};
use tidelog_proto::v1::{DescribeRemoteRequest, RemotePartition, RemoteTopic};
use tidelog_tiering::TieringCalls;

use crate::call::{Call, Outcome, Reply};

/// The most deleted topics on the page.
const DELETED_MAX: usize = 50;

pub(crate) async fn list(call: &Call) -> Outcome {
    let mut status = call.session.describe_remote(DescribeRemoteRequest::default()).await?;
    status.topics.sort_by_key(|topic| problem(topic).is_none());
    status.deleted.sort_by_key(|topic| -topic.deleted_time_ms);
    let (topics, pager) = call.params.search(status.topics, |topic| &topic.name)?;
    let deleted = status.deleted.iter().take(DELETED_MAX).map(|topic| json!({"name": topic.name, "deleted": topic.deleted_time_ms, "expiry": topic.expiry_time_ms}));
    let page = json!({
        "store": status.url, "problems": status.problems, "is_restoring": status.is_restoring,
        "topics": Vec::from_iter(topics.iter().map(row)), "deleted": Vec::from_iter(deleted), "pager": pager,
    });
    Ok(Reply::Page("remote.html", page))
}

fn row(topic: &RemoteTopic) -> Value {
    let sum = |value: fn(&RemotePartition) -> u64| topic.partitions.iter().map(value).sum::<u64>();
    json!({
        "name": topic.name, "state": topic.state, "problem": problem(topic).unwrap_or_default(),
        "remote_bytes": sum(|partition| partition.remote_bytes),
        "local_bytes": sum(|partition| partition.local_bytes),
        "pending_bytes": sum(|partition| partition.pending_bytes),
        "lag_ms": topic.partitions.iter().map(|partition| partition.lag_ms).max(),
    })
}

fn problem(topic: &RemoteTopic) -> Option<String> {
    let partition = topic.partitions.iter().find(|partition| !partition.problem.is_empty())?;
    Some(format!("Partition {}: {}", partition.partition, partition.problem))
}
