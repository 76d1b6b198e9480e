//! `tidelog topic delete`.

use std::process::ExitCode;

use serde::Serialize;
use tidelog_client::queue::QueueSummary;
use tidelog_terminal::connection::connect;
use tidelog_terminal::names::label;
use tidelog_terminal::{Column, Failure, Globals, Outcomes, confirm, plural};

use super::args::DeleteArgs;
use super::load::describe_with_offsets;
use super::selector::resolve;
use super::view::TopicView;

/// A topic that was deleted.
#[derive(Debug, Serialize)]
struct Deleted {
    name: String,
}

const COLUMNS: &[Column] = &[Column::text("DELETED")];

/// Deletes topics after confirmation. Without `--if-exists`, deletes nothing if one of them is
/// missing.
pub async fn run(globals: &Globals, args: &DeleteArgs) -> Result<ExitCode, Failure> {
    let client = connect(globals).await?;
    let (mut found, mut names) = (Vec::new(), Vec::new());
    let selected = resolve(&client, &args.topics, args.if_exists).await?;
    // An empty list would describe all topics.
    if selected.is_empty() {
        return Ok(ExitCode::SUCCESS);
    }
    for (name, topic) in describe_with_offsets(&client, &selected).await? {
        match topic {
            Ok(topic) => {
                found.push(topic);
                names.push(name);
            }
            Err(failure) if args.if_exists && failure.is_unknown_topic() => {}
            Err(failure) if failure.is_unknown_topic() => {
                return Err(failure.next_step("nothing was deleted; pass --if-exists to skip it"));
            }
            Err(failure) => return Err(failure),
        }
    }
    if found.is_empty() {
        return Ok(ExitCode::SUCCESS);
    }
    let queues = if globals.yes { Vec::new() } else { client.list_queues().await? };
    confirm(globals, &consequence(&found, &queues))?;
    let mut outcomes = Outcomes::default();
    let mut deleted = Vec::new();
    for (name, result) in client.admin().delete_topics(names).await? {
        deleted.extend(outcomes.record(result).map(|()| Deleted { name: name.to_string() }));
    }
    globals.output().table("topic.delete", &deleted, COLUMNS, |topic| vec![topic.name.clone()])?;
    outcomes.finish()
}

fn consequence(found: &[TopicView], queues: &[QueueSummary]) -> String {
    let one = |topic: &TopicView| {
        let partitions = plural(topic.partitions.len() as u64, "partition");
        let own = queues.iter().filter(|queue| queue.topic.as_str() == topic.name.as_str());
        let queues = match &Vec::from_iter(own.map(|queue| label(&queue.name, &queue.namespace)))[..]
        {
            [] => String::new(),
            [one] => format!(" with its queue {one}"),
            all => format!(" with its queues {}", all.join(", ")),
        };
        format!("{} ({partitions}, {}){queues}", topic.name, topic.records())
    };
    let all: Vec<String> = found.iter().map(one).collect();
    format!("this permanently deletes {}", all.join(", "))
}
