//! Finds the dead letters of exported topics. They are in the topics of other queues.

use std::collections::BTreeSet;

use serde_json::Value;
use tidelog_client::queue::{Queue, QueueSummary};
use tidelog_client::{Client, ErrorCode};
use tidelog_terminal::Failure;
use tidelog_terminal::names::label;
use tidelog_types::{PartitionId, TopicName, Tree};

/// The flag that consents to a backup without dead letters.
pub(super) const CONSENT: &str = "--dead-letters=false";

/// A queue that dead letters of the exported topics can reach.
#[derive(Debug)]
pub(super) struct DeadLetterQueue {
    pub(super) topic: TopicName,
    queue: Queue,
    had_letters: bool,
}

impl DeadLetterQueue {
    /// Finds those of `topics`, and their own dead-letter queues in turn.
    pub(super) async fn find(client: &Client, topics: &[TopicName]) -> Result<Vec<Self>, Failure> {
        let queues = client.list_queues().await?;
        let mut visited = BTreeSet::from_items(topics.iter().cloned());
        let mut pending = topics.to_vec();
        let mut found = Vec::new();
        while let Some(topic) = pending.pop() {
            for source in queues.iter().filter(|queue| queue.topic == topic) {
                let targets = Self::of(client, source).await.map_err(|failure| {
                    let name = label(&source.name, &source.namespace);
                    failure
                        .at(|why| format!("cannot check the dead letters of queue {name}: {why}"))
                        .next_step(format!("pass {CONSENT} to leave them out"))
                })?;
                let topics = targets.iter().map(|target| target.topic.clone());
                pending.extend(topics.filter(|topic| visited.insert(topic.clone())));
                found.extend(targets);
            }
        }
        Ok(found)
    }

    /// Whether it has letters now, or had some when it was found. A redrive may have taken those back
    /// after the export saved the progress of their queue.
    pub(super) async fn has_letters(&self) -> Result<bool, Failure> {
        Ok(self.had_letters || self.queue.describe().await?.unfinished() > 0)
    }

    async fn of(client: &Client, source: &QueueSummary) -> Result<Vec<Self>, Failure> {
        let open = |name: &str| client.queue(name).in_namespace(&source.namespace);
        let exported = unless_deleted(open(&source.name).export(PartitionId(0)).await)?.flatten();
        let mut targets = Vec::new();
        for name in exported.map(|queue| target_names(&queue.definition)).unwrap_or_default() {
            let queue = open(&name);
            if let Some(described) = unless_deleted(queue.describe().await)? {
                let had_letters = described.unfinished() > 0;
                targets.push(Self { topic: described.summary.topic, queue, had_letters });
            }
        }
        Ok(targets)
    }
}

/// The names of the queues that the dead letters of a queue with this exported `definition` can reach.
pub(super) fn target_names(definition: &str) -> Vec<String> {
    let definition: Value = serde_json::from_str(definition).unwrap_or_default();
    let target = &definition["dead_letter"];
    // The default exchange leads to the queue that the routing key names.
    let by_key = (target["exchange"]["name"] == "").then(|| &target["exchange"]["routing_key"]);
    let behind_exchange = definition["dead_letter_queues"].as_array().into_iter().flatten();
    let names = behind_exchange.chain(by_key).chain([&target["queue"]]);
    names.filter_map(Value::as_str).map(str::to_owned).collect()
}

fn unless_deleted<T>(result: Result<T, tidelog_client::Error>) -> Result<Option<T>, Failure> {
    match result {
        Err(error) if error.code() == Some(ErrorCode::ResourceNotFound) => Ok(None),
        result => Ok(Some(result?)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_form_of_a_dead_letter_target_names_its_queues() {
        for (definition, expected) in [
            (r#"{"dead_letter":null}"#, &[][..]),
            (r#"{"dead_letter":{"queue":"a"}}"#, &["a"]),
            (r#"{"dead_letter":{"exchange":{"name":"","routing_key":"a"}}}"#, &["a"]),
            (
                r#"{"dead_letter":{"exchange":{"name":"x","routing_key":"k"}},"dead_letter_queues":["a","b"]}"#,
                &["a", "b"],
            ),
        ] {
            assert_eq!(target_names(definition), expected, "{definition}");
        }
    }
}
