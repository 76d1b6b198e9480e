//! Resets a consumer group's offsets to those that a preview has shown.

use std::collections::BTreeSet;

use serde_json::{Value, json};
use tidelog_core::{Error, invalid};
use tidelog_proto::v1::{
    DescribeGroupResponse, Isolation, SeekGroupRequest, SeekTarget, seek_group_result,
};

use super::groups::{describe, positions};
use crate::console::call::{Call, Outcome, Reply, first_error};
use crate::console::command::Command;
use crate::console::{format, offsets};

/// The most partitions that a preview lists.
const ROWS_MAX: usize = 200;

pub(in crate::console) async fn preview(call: &Call) -> Outcome {
    let group = describe(call).await?;
    let topics = BTreeSet::from_iter(positions(&group).into_keys().map(|(topic, _)| topic));
    let mut variables = json!({"topics": topics, "members": group.members.len()});
    if !call.params.text("to").is_empty() {
        match plan(call, &group).await {
            Ok(plan) => variables["plan"] = plan,
            Err(error) => variables["problem"] = json!(error.message),
        }
    }
    Ok(Reply::Page("reset.html", variables))
}

async fn plan(call: &Call, group: &DescribeGroupResponse) -> Result<Value, Error> {
    let to = offsets::position(call.params.text("to"), call.console.core.now())?;
    let mut positions = positions(group);
    let chosen = call.params.text("topic");
    if !chosen.is_empty() {
        positions.retain(|(topic, _), _| *topic == chosen);
        for partition in
            offsets::partitions(&offsets::describe(&call.session, chosen).await?, None)?
        {
            positions.entry((chosen, partition)).or_default();
        }
    }
    let partitions = Vec::from_iter(positions.keys().copied());
    let ranges =
        offsets::ranges_from(&call.session, &partitions, to, Isolation::ReadCommitted).await?;
    let (mut rows, mut targets, mut skipped, mut repeated) = (Vec::new(), Vec::new(), 0, 0);
    for (((topic, partition), position), range) in positions.iter().zip(ranges) {
        let offset = range?.start;
        offsets::check_exact(to, offset, topic, *partition)?;
        let change = position.committed.map(|committed| offset - committed);
        skipped += change.unwrap_or(0).max(0);
        repeated -= change.unwrap_or(0).min(0);
        targets.push((format!("{topic}/{partition}"), offset));
        rows.push(json!({"topic": topic, "partition": partition, "committed": position.committed, "new": offset, "change": change}));
    }
    rows.truncate(ROWS_MAX);
    let to = offsets::position_text(to);
    Ok(json!({
        "rows": rows, "partitions": targets.len(), "skipped": skipped, "repeated": repeated,
        "offsets": offsets::encode(targets), "command": command(call, &to).to_string(), "to": to,
    }))
}

fn command(call: &Call, to: &str) -> Command {
    Command::new("group seek", call.params.text("name"))
        .option("to", to)
        .option("topic", call.params.text("topic"))
}

pub(in crate::console) async fn apply(call: &Call) -> Outcome {
    let target = |(name, offset): (String, i64)| {
        let (topic, partition) = name.split_once('/')?;
        Some(SeekTarget { topic: topic.to_owned(), partition: partition.parse().ok()?, offset })
    };
    let targets: Option<Vec<_>> =
        offsets::decode(call.params.text("offsets"))?.into_iter().map(target).collect();
    let (targets, group) = (
        targets.ok_or_else(|| invalid("the list of offsets is malformed"))?,
        call.params.text("name"),
    );
    let message = format!("Reset the offsets of {}.", format::counted(targets.len(), "partition"));
    let response = call
        .session
        .seek_group(SeekGroupRequest {
            group_id: group.to_owned(),
            targets,
            seek_id: String::new(),
        })
        .await?;
    first_error(response.results.into_iter().map(|it| match it.result {
        Some(seek_group_result::Result::Error(error)) => Some(error),
        _ => None,
    }))?;
    Reply::done(
        format!("/group?name={}", format::url(group)),
        message,
        &command(call, call.params.text("to")),
    )
}
