//! Resets a consumer group's offsets to those that a preview has shown.

use std::collections::BTreeSet;

use serde_json::{Value, json};
use tidelog_listener::{Error, invalid};
use tidelog_proto::v1::{
    DescribeGroupResponse, Isolation, SeekGroupRequest, SeekTarget, seek_group_result,
};
use tidelog_text::positions::{Reset, ResetPreview};
use tidelog_types::{Offset, Tree};

use super::groups::{describe, positions};
use crate::call::{Call, Outcome, Reply, first_error};
use crate::command::Command;
use crate::{format, offsets};

/// The most partitions that a preview lists.
const ROWS_MAX: usize = 200;

pub(crate) async fn preview(call: &Call) -> Outcome {
    let group = describe(call).await?;
    let topics = BTreeSet::from_items(positions(&group).into_keys().map(|(topic, _)| topic));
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
    let only = call.params.number("partition")?;
    if chosen.is_empty() && only.is_some() {
        return Err(invalid("choose the topic of the partition"));
    }
    if !chosen.is_empty() {
        positions.retain(|(topic, partition), _| {
            *topic == chosen && only.is_none_or(|only| only == *partition)
        });
        for partition in
            offsets::partitions(&offsets::describe(&call.session, chosen).await?, only)?
        {
            positions.entry((chosen, partition)).or_default();
        }
    }
    let partitions = Vec::from_iter(positions.keys().copied());
    let ranges =
        offsets::ranges_from(&call.session, &partitions, to, Isolation::ReadCommitted).await?;
    let mut preview = ResetPreview::default();
    for (((topic, partition), position), range) in positions.iter().zip(ranges) {
        let offset = range?.start;
        offsets::check_exact(to, offset, topic, *partition)?;
        let committed = position.committed.and_then(Offset::from_wire);
        preview.add(topic, *partition, committed, Offset(offset.cast_unsigned()));
    }
    let resets = preview.resets();
    let rows = Vec::from_iter(resets.iter().take(ROWS_MAX).map(row));
    let target =
        |reset: &Reset| (format!("{}/{}", reset.topic, reset.partition), reset.new.to_wire());
    let to = offsets::position_text(to);
    Ok(json!({
        "rows": rows, "partitions": resets.len(),
        "skipped": preview.skipped(), "repeated": preview.repeated(),
        "offsets": offsets::encode(resets.iter().map(target)),
        "command": command(call, &to).to_string(), "to": to,
    }))
}

fn row(reset: &Reset) -> Value {
    json!({
        "topic": reset.topic, "partition": reset.partition, "change": reset.change(),
        "committed": reset.committed.map(Offset::to_wire), "new": reset.new.to_wire(),
    })
}

fn command(call: &Call, to: &str) -> Command {
    let scope = ["topic", "partition"].map(|name| call.params.text(name).trim()).join("/");
    Command::new("group seek", call.params.text("name"))
        .option("to", to)
        .option("topic", scope.trim_end_matches('/'))
}

pub(crate) async fn apply(call: &Call) -> Outcome {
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
