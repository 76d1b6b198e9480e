//! Creates, configures, purges and deletes queues.

use serde_json::json;
use tidelog_listener::Error;
use tidelog_proto::v1;
use tidelog_queues::QueueCalls;

use super::queues::describe;
use crate::call::{Call, Outcome, Reply};
use crate::command::Command;
use crate::form::{Field, Form};
use crate::format;
use crate::pages::queue_names::{command, location, named};
use crate::pages::queue_records::unfinished;

pub(crate) async fn create_form(_: &Call) -> Outcome {
    Form::new("Create queue", "Create", "/queues")
        .text("You can change its lease, retries and limits afterwards.")
        .ask(vec![
            Field::text("name", "Name"),
            Field::text("topic", "Topic").optional("named after the queue"),
            Field::new("number", "partitions", "Partitions of a new topic").optional("1"),
            Field::new("number", "priority_max", "Highest priority").optional("no priorities"),
            Field::new("checkbox", "ordered", "Deliver the records of each key in order"),
        ])
}

pub(crate) async fn create(Call { session, params, .. }: &Call) -> Outcome {
    let name = params.text("name").trim();
    let settings = v1::QueueSettings {
        ordered: params.is_set("ordered"),
        priority_max: params.number("priority_max")?.unwrap_or(0),
        ..Default::default()
    };
    let request = v1::CreateQueueRequest {
        name: name.to_owned(),
        topic: params.text("topic").trim().to_owned(),
        partitions: params.number("partitions")?.unwrap_or(0),
        settings: Some(settings),
        ..Default::default()
    };
    let command = Command::new("queue create", name)
        .option("topic", &request.topic)
        .option("partitions", params.text("partitions"))
        .option("priority-max", params.text("priority_max"))
        .flag_if("ordered", params.is_set("ordered"));
    session.create_queue(request).await?;
    Reply::done(
        format!("/queue?name={}", format::url(name)),
        format!("Created queue {name}."),
        &command,
    )
}

pub(crate) async fn config(call: &Call) -> Outcome {
    let settings = change(call, Vec::new()).await?.settings;
    let rows = Vec::from_iter(settings.iter().map(|setting| [&setting.name, &setting.value]));
    Ok(Reply::Page(
        "queue_config.html",
        json!({"settings": rows, "back": location(call, "/queue")}),
    ))
}

pub(crate) async fn configure(call: &Call) -> Outcome {
    let [name, value] = ["setting", "value"].map(|field| call.params.text(field).trim());
    let settings = vec![v1::QueueSetting { name: name.to_owned(), value: value.to_owned() }];
    let command = command(call, "queue config").option("set", &format!("{name}={value}"));
    if !call.params.is_set("confirmed") {
        let queues = vec![v1::ConfigureQueueRequest {
            queue: Some(named(call)),
            settings: settings.clone(),
            ..Default::default()
        }];
        let risks = call.risks(v1::PreviewChangesRequest { queues, ..Default::default() }).await?;
        if !risks.is_empty() {
            let form =
                Form::new(format!("Change {name}?"), "Change it", location(call, "/queue/config"));
            return form
                .warning("The change also applies to the waiting records.")
                .risks(risks)
                .confirm(&command);
        }
    }
    change(call, settings).await?;
    Reply::done(location(call, "/queue/config"), format!("Changed {name}."), &command)
}

async fn change(
    call: &Call,
    settings: Vec<v1::QueueSetting>,
) -> Result<v1::QueueDefinition, Error> {
    let request =
        v1::ConfigureQueueRequest { queue: Some(named(call)), settings, ..Default::default() };
    Ok(call.session.configure_queue(request).await?.after.unwrap_or_default())
}

pub(crate) async fn purge_preview(call: &Call) -> Outcome {
    let partitions = describe(&call.session, Some(named(call))).await?.partitions;
    let waiting: u64 = partitions.iter().map(|partition| partition.ready + partition.delayed).sum();
    let records = format::counted(waiting as usize, "waiting record");
    Form::new(format!("Purge {}?", named(call).name), "Purge", location(call, "/queue"))
        .warning(format!(
            "This finishes {records} without delivery, and any that arrive before you confirm."
        ))
        .confirm(&command(call, "queue purge"))
}

pub(crate) async fn purge(call: &Call) -> Outcome {
    let purged =
        call.session.purge_queue(v1::PurgeQueueRequest { queue: Some(named(call)) }).await?.purged;
    let message = format!("Purged {}.", format::counted(purged as usize, "record"));
    Reply::done(location(call, "/queue"), message, &command(call, "queue purge"))
}

pub(crate) async fn delete_preview(call: &Call) -> Outcome {
    let queue = change(call, Vec::new()).await?;
    // A queue without a leader can be deleted too.
    let records = describe(&call.session, queue.queue)
        .await
        .map_or("its unfinished records".to_owned(), |queue| {
            format::counted(unfinished(&queue) as usize, "unfinished record")
        });
    let mut text = format!("This deletes the queue with {records}, and its bindings.");
    if queue.owns_topic {
        text += &format!(
            " It also deletes the topic {}, unless that has another reader or deletion.protection.",
            queue.topic
        );
    }
    Form::new(format!("Delete {}?", named(call).name), "Delete queue", location(call, "/queue"))
        .warning(text)
        .confirm(&command(call, "queue delete"))
}

pub(crate) async fn delete(call: &Call) -> Outcome {
    call.session.delete_queue(v1::DeleteQueueRequest { queue: Some(named(call)) }).await?;
    Reply::done(
        "/queues".to_owned(),
        format!("Deleted queue {}.", named(call).name),
        &command(call, "queue delete"),
    )
}
