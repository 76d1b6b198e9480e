//! The list of consumer groups, and a group's members and lag.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use tidelog_activity::GroupLag;
use tidelog_listener::{Error, Session};
use tidelog_proto::v1::offset_spec::Spec;
use tidelog_proto::v1::{
    DeleteGroupRequest, DescribeGroupRequest, DescribeGroupResponse, GroupListing, GroupMember,
    GroupState, Isolation, ListGroupsRequest,
};
use tidelog_types::Tree;

use super::{connections, queues, topics};
use crate::call::{Call, Outcome, Reply};
use crate::chart::sparkline;
use crate::command::Command;
use crate::form::Form;
use crate::format;
use crate::offsets::{self, END, START};

/// A trend compares the lag with that of this many samples ago, which is a minute.
const TREND_SAMPLES: usize = 12;

/// A group's position in a partition.
#[derive(Default)]
pub(super) struct Position<'a> {
    pub(super) committed: Option<i64>,
    owner: Option<&'a GroupMember>,
}

pub(crate) async fn list(call: &Call) -> Outcome {
    let groups = call.session.list_groups(ListGroupsRequest {}).await?.groups;
    let (groups, pager) = call.params.search_to_sort(groups, |it| &it.group_id)?;
    let row = |group: &GroupListing| {
        let mut row = group_json(group);
        row["lag"] = lag(&call.session, &group.group_id);
        row
    };
    Ok(Reply::Page(
        "groups.html",
        json!({"groups": call.params.sort(groups.iter().map(row), &pager), "pager": pager}),
    ))
}

pub(crate) fn group_json(group: &GroupListing) -> Value {
    json!({"name": group.group_id, "state": state_name(group.state()), "members": group.members})
}

/// A group's lag at the last sample, with its trend. It is null if it has not been measured.
fn lag(session: &Session, group: &str) -> Value {
    lag_json(&tidelog_activity::group_lag(session, group))
}

fn lag_json(topics: &BTreeMap<String, GroupLag>) -> Value {
    let mut totals = vec![0; topics.values().map(|it| it.records.len()).max().unwrap_or(0)];
    for topic in topics.values() {
        totals
            .iter_mut()
            .rev()
            .zip(topic.records.iter().rev())
            .for_each(|(total, lag)| *total += lag);
    }
    let Some(&now) = totals.last() else { return Value::Null };
    let before = totals[totals.len().saturating_sub(TREND_SAMPLES + 1)];
    // The lag of a busy group always changes a little.
    let trend = match now.abs_diff(before) {
        _ if now == 0 => "caught up",
        change if change <= before / 10 + 10 => "steady",
        _ if now > before => "growing",
        _ => "shrinking",
    };
    json!({
        "records": now, "ms": topics.values().filter_map(|it| it.age).max().map(|age| age.as_millis() as u64),
        "trend": trend, "path": sparkline(&totals), "topics": Vec::from_iter(topics.keys()),
    })
}

pub(crate) async fn show(call: &Call) -> Outcome {
    let group = describe(call).await?;
    let (positions, pager) = call
        .params
        .search_to_sort(positions(&group).into_iter().collect(), |((topic, _), _)| topic)?;
    let mut items = Vec::new();
    for ((topic, partition), position) in &positions {
        let next = position.committed.map_or(START, Spec::Offset);
        items.extend([START, END, next].map(|spec| (*topic, *partition, spec)));
    }
    let (found, now) = (
        offsets::look_up(&call.session, items, Isolation::ReadUncommitted).await?,
        call.console.core.now(),
    );
    let rows = positions.iter().zip(found.as_chunks().0).map(|(((topic, partition), position), [start, end, next])| {
        let log = start.as_ref().ok().zip(end.as_ref().ok());
        // Without a commit, every record counts.
        let committed = position.committed.unwrap_or(0);
        let lag = log.map(|(start, end)| end.records_from(committed.max(start.offset)).cast_signed());
        let age = next.as_ref().ok().filter(|it| it.time_ms >= 0 && lag > Some(0)).map(|it| now.0 - it.time_ms);
        json!({
            "topic": topic, "partition": partition, "committed": position.committed, "end": log.map(|(_, end)| end.offset),
            "lag": lag, "lag_ms": age, "member": position.owner.map(member_name),
        })
    });
    let (rows, sampled) = (Vec::from_iter(rows), lag(&call.session, &group.group_id));
    // The rows are newer than the last sample, but they may be only one page of the partitions.
    let column = |name: &'static str| rows.iter().filter_map(move |row| row[name].as_i64());
    let total = match pager["pages"] == 1 {
        true => {
            json!({"records": column("lag").reduce(|a, b| a + b), "ms": column("lag_ms").max()})
        }
        false => sampled.clone(),
    };
    let connections = connections::consumers(&call.session, "group", &group.group_id, "")
        .await
        .unwrap_or_default();
    let hosts = BTreeMap::from_items(
        connections.iter().filter_map(|row| Some((row["member"].as_str()?, &row["address"]))),
    );
    let members = group.members.iter().map(|member| {
        let mut assignment = BTreeMap::<_, Vec<_>>::new();
        member
            .holdings
            .iter()
            .for_each(|it| assignment.entry(&it.topic).or_default().push(it.partition));
        json!({
            "id": member.member_id, "client": member.client_id, "instance": member.instance_id,
            "assignment": assignment, "host": hosts.get(member.member_id.as_str()),
        })
    });
    Ok(Reply::Page(
        "group.html",
        json!({
            "state": state_name(group.state()), "coordinator": group.coordinator.as_ref().map(|it| it.broker_id),
            "lag": sampled, "total": total, "members": Vec::from_iter(members),
            "partitions": call.params.sort(rows, &pager), "pager": pager,
        }),
    ))
}

pub(super) async fn describe(call: &Call) -> Result<DescribeGroupResponse, Error> {
    call.session
        .describe_group(DescribeGroupRequest { group_id: call.params.text("name").to_owned() })
        .await
}

/// The partitions that a group is assigned or has an offset for.
pub(super) fn positions(group: &DescribeGroupResponse) -> BTreeMap<(&str, u32), Position<'_>> {
    let mut positions = BTreeMap::<_, Position<'_>>::new();
    for offset in &group.offsets {
        positions.entry((&*offset.topic, offset.partition)).or_default().committed =
            offset.committed.as_ref().map(|it| it.offset);
    }
    for member in &group.members {
        for holding in &member.holdings {
            positions.entry((&*holding.topic, holding.partition)).or_default().owner = Some(member);
        }
    }
    positions
}

fn member_name(member: &GroupMember) -> &str {
    if member.instance_id.is_empty() { &member.member_id } else { &member.instance_id }
}

const fn state_name(state: GroupState) -> &'static str {
    match state {
        GroupState::Stable => "stable",
        GroupState::Reconciling => "reconciling",
        _ => "empty",
    }
}

/// The groups and queues that read a topic.
pub(crate) async fn of_topic(call: &Call) -> Outcome {
    let topic = topics::find(call).await?;
    let row = |group: String| {
        let mut lags = tidelog_activity::group_lag(&call.session, &group);
        lags.retain(|name, _| *name == topic.name);
        json!({"name": group, "lag": lag_json(&lags)})
    };
    let (groups, pager) = call.params.list(
        tidelog_activity::groups_of_topic(&call.session, &topic.name)
            .into_iter()
            .map(row)
            .collect(),
        "name",
    )?;
    let queues = queues::all(&call.session).await?;
    let queues = Vec::from_iter(
        queues.iter().filter(|queue| queue.topic == topic.name).map(queues::queue_json),
    );
    let topic = topics::summary(&call.session, &topic);
    Ok(Reply::Page(
        "consumers.html",
        json!({"topic": topic, "groups": groups, "pager": pager, "queues": queues}),
    ))
}

pub(crate) async fn delete_preview(call: &Call) -> Outcome {
    let DescribeGroupResponse { group_id, offsets, members, .. } = describe(call).await?;
    let partitions = format::counted(offsets.len(), "partition");
    let advice = if members.is_empty() { "" } else { " Stop its members first." };
    Form::new(
        format!("Delete {group_id}?"),
        "Delete group",
        format!("/group?name={}", format::url(&group_id)),
    )
    .warning(format!("This deletes the group and its committed offsets for {partitions}.{advice}"))
    .confirm(&Command::new("group delete", &group_id))
}

pub(crate) async fn delete(call: &Call) -> Outcome {
    let group = call.params.text("name");
    call.session.delete_group(DeleteGroupRequest { group_id: group.to_owned() }).await?;
    Reply::done(
        "/groups".to_owned(),
        format!("Deleted group {group}."),
        &Command::new("group delete", group),
    )
}
