//! Moves and drains, open transactions, users, ACLs and the audit log.

use serde_json::{Value, json};
use tidelog_proto::v1::{self, PartitionDescription, Record, TransactionState};
use tidelog_types::acl::Acl;
use tidelog_types::{AUDIT_TOPIC, ErrorCode};

use super::records;
use crate::call::{Call, Outcome, Reply};
use crate::command::Command;
use crate::offsets;

/// The largest audit event whose fields are shown.
const EVENT_BYTES_MAX: usize = 16 << 10;

pub(crate) async fn moves(call: &Call) -> Outcome {
    let brokers = call.session.describe_cluster(v1::DescribeClusterRequest {}).await?.brokers;
    let names =
        Vec::from_iter(offsets::all_topics(&call.session).await?.into_iter().map(|it| it.name));
    let topics = offsets::describe_all(&call.session, &names, false).await?;
    let partitions = topics
        .iter()
        .flatten()
        .flat_map(|topic| topic.partitions.iter().map(|it| (&*topic.name, it)));
    let moving = Vec::from_iter(
        partitions
            .filter(|(_, it)| !it.joining_replicas.is_empty() || !it.leaving_replicas.is_empty()),
    );
    let drains = Vec::from_iter(brokers.iter().filter(|it| it.draining).map(|broker| {
        let leaving =
            moving.iter().filter(|(_, it)| it.leaving_replicas.contains(&broker.id)).count();
        json!({"broker": broker.id, "replicas": broker.replicas, "moving": leaving})
    }));
    let (moving, pager) = call.params.search(moving, |(topic, _)| topic)?;
    let row = |(topic, it): (&str, &PartitionDescription)| {
        let activity = tidelog_activity::topic_activity(&call.session, topic).unwrap_or_default();
        let total = activity.partition_bytes(it.partition);
        let copied = it
            .joining_replicas
            .iter()
            .map(|broker| activity.replica_bytes(it.partition, *broker))
            .min();
        json!({
            "topic": topic, "partition": it.partition, "joining": it.joining_replicas, "leaving": it.leaving_replicas,
            "bytes": total, "copied": copied.unwrap_or(total),
        })
    };
    Ok(Reply::Page(
        "moves.html",
        json!({"drains": drains, "moves": Vec::from_iter(moving.into_iter().map(row)), "pager": pager}),
    ))
}

pub(crate) async fn transactions(call: &Call) -> Outcome {
    let (mut open, mut after) = (Vec::new(), String::new());
    loop {
        let page = call
            .session
            .list_transactions(v1::ListTransactionsRequest { after, unfinished_only: true })
            .await?;
        open.extend(page.transactions);
        after = page.next;
        if after.is_empty() {
            break;
        }
    }
    open.sort_by_key(|it| it.start_time_ms);
    let (open, pager) = call.params.search(open, |it| &it.transactional_id)?;
    let rows = open.iter().map(|it| {
        let state = match it.state() {
            TransactionState::PrepareCommit => "committing",
            TransactionState::PrepareAbort => "aborting",
            _ => "ongoing",
        };
        json!({
            "id": it.transactional_id, "state": state, "producer": it.producer.map(|it| it.producer_id), "timeout_ms": it.timeout_ms,
            "age_ms": it.start_time_ms.map(|start| call.console.core.now().0 - start),
            "abort": Command::new("transaction abort", &it.transactional_id).to_string(),
        })
    });
    Ok(Reply::Page(
        "transactions.html",
        json!({"transactions": Vec::from_iter(rows), "pager": pager}),
    ))
}

pub(crate) async fn users(call: &Call) -> Outcome {
    let (users, pager) = call
        .params
        .search_to_sort(call.session.list_users(v1::ListUsersRequest {}).await?.users, |it| {
            &it.name
        })?;
    let rows = users.iter().map(|it| json!({"name": it.name, "has_password": !it.credentials.is_empty(), "tokens": it.tokens}));
    Ok(Reply::Page("users.html", json!({"users": call.params.sort(rows, &pager), "pager": pager})))
}

pub(crate) async fn acls(call: &Call) -> Outcome {
    let acls = call.session.list_acls(v1::ListAclsRequest::default()).await?.acls;
    let acls = acls
        .into_iter()
        .filter_map(|it| Acl::try_from(it).ok())
        .map(|it| (format!("{} {}", it.principal, it.name), it));
    let (acls, pager) = call.params.search_to_sort(acls.collect(), |(text, _)| text)?;
    let rows = acls.iter().map(|(_, it)| {
        json!({
            "principal": it.principal, "permission": it.permission.name(), "operation": it.operation.name(),
            "resource": it.resource_type.name(), "name": it.name, "pattern": it.pattern_type.name(), "host": it.host,
        })
    });
    Ok(Reply::Page("acls.html", json!({"acls": call.params.sort(rows, &pager), "pager": pager})))
}

pub(crate) async fn audit(call: &Call) -> Outcome {
    let variables = match offsets::describe(&call.session, AUDIT_TOPIC).await {
        Ok(topic) => {
            records::page(call, AUDIT_TOPIC, &offsets::partitions(&topic, None)?, None, event_row)
                .await?
        }
        Err(error) if error.error_code() == Ok(ErrorCode::UnknownTopicOrPartition) => json!({}),
        Err(error) => return Err(error),
    };
    Ok(Reply::Page("audit.html", variables))
}

fn event_row(partition: u32, offset: i64, record: &Record) -> Value {
    let json = record.value.as_deref().filter(|it| it.len() <= EVENT_BYTES_MAX).unwrap_or_default();
    json!({"partition": partition, "offset": offset, "time": record.time_ms, "event": serde_json::from_slice::<Value>(json).ok()})
}
