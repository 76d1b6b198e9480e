//! Creates, configures, trims and deletes topics.
//!
//! A preview puts the topic's id and the offsets that it shows into its form. The change then does
//! what the user has confirmed, even if records have arrived or the topic was replaced meanwhile.

use serde_json::json;
use tidelog_listener::auth::{Operation, Resource};
use tidelog_listener::{Error, invalid, limits};
use tidelog_proto::v1::offset_spec::Spec;
use tidelog_proto::v1::{self, ConfigValue, create_topics_result, trim_partitions_result};
use tidelog_text::convert_units;

use super::queues;
use super::topics::{all_configs, find, summary};
use crate::call::{Call, Outcome, Reply, first_error};
use crate::command::Command;
use crate::form::{Field, Form};
use crate::format;
use crate::offsets::{self, START};
use crate::params::PAGE_ROWS;

pub(crate) async fn create_form(_: &Call) -> Outcome {
    Ok(Reply::Page("new_topic.html", json!({})))
}

pub(crate) async fn create(Call { session, params, .. }: &Call) -> Outcome {
    let mut topic = v1::NewTopic {
        name: params.text("name").trim().to_owned(),
        partitions: params.number("partitions")?.unwrap_or(0),
        replication_factor: params.number("replicas")?.unwrap_or(0),
        configs: Vec::new(),
    };
    let mut command = Command::new("topic create", &topic.name)
        .option("partitions", params.text("partitions").trim())
        .option("replication-factor", params.text("replicas").trim());
    for (name, value) in params.pairs("configs")? {
        let (name, value) = (name.trim().to_owned(), value.trim().to_owned());
        command = command.option("config", &format!("{name}={value}"));
        topic.configs.push(ConfigValue { value: Some(convert_units(&name, &value)), name });
    }
    let name = topic.name.clone();
    let response = session
        .create_topics(v1::CreateTopicsRequest { topics: vec![topic], ..Default::default() })
        .await?;
    first_error(response.results.into_iter().map(|it| match it.result {
        Some(create_topics_result::Result::Error(error)) => Some(error),
        _ => None,
    }))?;
    Reply::done(format!("/topics/{name}"), format!("Created topic {name}."), &command)
}

/// Sets one config, or resets it if the value is empty. A change with a risk asks first.
pub(crate) async fn configure(call: &Call) -> Outcome {
    let (topic, name, value) =
        (call.params.text("topic"), call.params.text("name"), call.params.text("value").trim());
    let (command, message) = match value {
        "" => (
            Command::new("topic config", topic).option("delete", name),
            format!("Reset {name} to its default."),
        ),
        _ => (
            Command::new("topic config", topic).option("set", &format!("{name}={value}")),
            format!("Set {name} to {value}."),
        ),
    };
    let configs = vec![ConfigValue {
        name: name.to_owned(),
        value: (!value.is_empty()).then(|| convert_units(name, value)),
    }];
    let topics = vec![v1::TopicConfigs { topic: topic.to_owned(), configs }];
    let mut risks = Vec::new();
    // `AlterConfigs` does not imply `Describe`, which a preview needs.
    if !call.params.is_set("confirmed")
        && call.session.is_allowed(Operation::Describe, Resource::Topic(topic))
    {
        risks = call
            .risks(v1::PreviewChangesRequest { topics: topics.clone(), ..Default::default() })
            .await?;
    }
    let validate_only = !risks.is_empty();
    let response = call
        .session
        .alter_configs(v1::AlterConfigsRequest { topics, validate_only, timeout_ms: 0 })
        .await?;
    first_error(response.results.into_iter().map(|it| it.error))?;
    if validate_only {
        let topic = find(call).await?;
        let now = all_configs(&topic)
            .into_iter()
            .find(|config| config.name == name)
            .map(|config| config.value);
        let confirm = json!({"now": now, "risks": risks, "command": command.to_string()});
        return Ok(Reply::Page(
            "config.html",
            json!({"topic": summary(&call.session, &topic), "confirm": confirm}),
        ));
    }
    Reply::done(format!("/topics/{topic}/config"), message, &command)
}

pub(crate) async fn trim_preview(call: &Call) -> Outcome {
    let topic = find(call).await?;
    let mut variables = json!({"topic": summary(&call.session, &topic)});
    if !call.params.text("before").is_empty() {
        match plan_trim(call, &topic).await {
            Ok(plan) => variables["plan"] = plan,
            Err(error) => variables["problem"] = json!(error.message),
        }
    }
    Ok(Reply::Page("trim.html", variables))
}

async fn plan_trim(call: &Call, topic: &v1::TopicDescription) -> Result<serde_json::Value, Error> {
    let before = offsets::position(call.params.text("before"), call.console.core.now())?;
    let partitions = offsets::partitions(topic, call.params.number("partition")?)?;
    let logs = offsets::ranges(&call.session, &topic.name, &partitions, START).await?;
    let kept = offsets::ranges(&call.session, &topic.name, &partitions, before).await?;
    for (partition, kept) in &kept {
        // An offset below a partition's start deletes nothing there.
        if kept.start == kept.end && !matches!(before, Spec::Offset(offset) if offset < kept.start)
        {
            offsets::check_exact(before, kept.start, &topic.name, *partition)?;
        }
    }
    let cuts = logs.iter().zip(kept.values()).filter(|((_, log), kept)| kept.start > log.start);
    let cuts =
        Vec::from_iter(cuts.map(|((partition, log), kept)| (*partition, log.start, kept.clone())));
    let rows = cuts.iter().take(PAGE_ROWS).map(|(partition, start, kept)| {
        json!({"partition": partition, "start": start, "new_start": kept.start, "end": kept.end})
    });
    Ok(json!({
        "rows": Vec::from_iter(rows), "partitions": cuts.len(), "before": offsets::position_text(before),
        "records": cuts.iter().map(|(_, start, kept)| kept.start - start).sum::<i64>(),
        "offsets": offsets::encode(cuts.iter().map(|(partition, _, kept)| (partition, kept.start))),
        "command": trim_command(call, &offsets::position_text(before)).to_string(),
    }))
}

fn trim_command(call: &Call, before: &str) -> Command {
    Command::new("topic trim", call.params.text("topic"))
        .option("before", before)
        .option("partition", call.params.text("partition").trim())
}

pub(crate) async fn trim(call: &Call) -> Outcome {
    let topic = confirmed_topic(call).await?;
    let item = |(partition, before_offset)| v1::TrimPartitionsItem {
        topic: topic.clone(),
        partition,
        before_offset,
    };
    let items = Vec::from_iter(offsets::decode(call.params.text("offsets"))?.into_iter().map(item));
    for items in items.chunks(limits::ADMIN_PARTITIONS_MAX) {
        let response = call
            .session
            .trim_at_leaders(v1::TrimPartitionsRequest {
                items: items.to_vec(),
                ..Default::default()
            })
            .await?;
        first_error(response.results.into_iter().map(|it| match it.result {
            Some(trim_partitions_result::Result::Error(error)) => Some(error),
            _ => None,
        }))?;
    }
    let message = format!("Trimmed {}.", format::counted(items.len(), "partition"));
    Reply::done(
        format!("/topics/{topic}/partitions"),
        message,
        &trim_command(call, call.params.text("before")),
    )
}

pub(crate) async fn delete_preview(call: &Call) -> Outcome {
    let topic = find(call).await?;
    // A topic whose partitions are offline can be deleted too.
    let records =
        offsets::count_records(&call.session, &topic.name, offsets::partitions(&topic, None)?)
            .await?;
    let mut queues = queues::all(&call.session).await?;
    queues.retain(|queue| queue.topic == topic.name);
    Ok(Reply::Page(
        "delete.html",
        json!({
            "queues": Vec::from_iter(queues.iter().map(queues::queue_json)),
            "topic": summary(&call.session, &topic),
            "records": records,
            "command": Command::new("topic delete", &topic.name).to_string(),
        }),
    ))
}

pub(crate) async fn delete(call: &Call) -> Outcome {
    let topic = confirmed_topic(call).await?;
    if call.params.text("confirm").trim() != topic {
        return Err(invalid(format!("type {topic} to confirm")));
    }
    let response = call
        .session
        .delete_topics(v1::DeleteTopicsRequest { topics: vec![topic.clone()], timeout_ms: 0 })
        .await?;
    first_error(response.results.into_iter().map(|it| it.error))?;
    Reply::done(
        "/topics".to_owned(),
        format!("Deleted topic {topic}."),
        &Command::new("topic delete", &topic),
    )
}

/// The topic's name, if it is still the topic that the preview showed.
async fn confirmed_topic(call: &Call) -> Result<String, Error> {
    let topic = find(call).await?;
    match topic.id == call.params.text("id") {
        true => Ok(topic.name),
        false => Err(invalid(
            "the topic was deleted and created again after the preview: check it and confirm again",
        )),
    }
}

pub(crate) async fn add_partitions_form(call: &Call) -> Outcome {
    let v1::TopicDescription { name, partitions, .. } = find(call).await?;
    let text = format!(
        "The topic has {}. Partitions cannot be removed. Keys may map to other partitions afterwards, so their \
         new records can overtake older ones.",
        format::counted(partitions.len(), "partition")
    );
    Form::new(
        format!("Add partitions to {name}"),
        "Add partitions",
        format!("/topics/{name}/partitions"),
    )
    .warning(text)
    .ask(vec![Field::new("number", "total", "New total")])
}

pub(crate) async fn add_partitions(call: &Call) -> Outcome {
    let topic = call.params.text("topic");
    let partitions = call.params.number("total")?.ok_or_else(|| invalid("enter the new total"))?;
    let request = v1::CreatePartitionsRequest {
        topics: vec![v1::NewPartitions { topic: topic.to_owned(), partitions }],
        ..Default::default()
    };
    first_error(
        call.session
            .create_partitions(request)
            .await?
            .results
            .into_iter()
            .map(|result| result.error),
    )?;
    Reply::done(
        format!("/topics/{topic}/partitions"),
        format!("The topic has {}.", format::counted(partitions as usize, "partition")),
        &Command::new("topic add-partitions", topic).option("total", &partitions.to_string()),
    )
}
