//! The existing topics that `mirror rejoin` and `mirror create` continue, or copy again.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use tidelog_client::Client;
use tidelog_client::mirrors::RejoinedTopic;
use tidelog_terminal::{Column, Failure, Globals, Page, or_dash, plural};
use tidelog_types::TopicName;

use super::status::{inclusive, range_json};
use crate::backup::save_records;

/// The most topics with the diverged records of one topic.
const SAVED_MAX: u32 = 20;

const COLUMNS: &[Column] = &[Column::text("TOPIC"), Column::text("RESULT"), Column::text("REASON")];

/// The brokers' verdicts, and what the command does about them.
pub(super) struct Verdicts<'a> {
    topics: &'a [RejoinedTopic],
    recopies: bool,
    /// The topics with the saved records, by the name of the diverged one.
    saved: BTreeMap<&'a TopicName, String>,
}

impl<'a> Verdicts<'a> {
    pub(super) const fn new(topics: &'a [RejoinedTopic], recopies: bool) -> Self {
        Self { topics, recopies, saved: BTreeMap::new() }
    }

    /// What `--recopy` does, for a prompt.
    pub(super) fn effect(&self) -> String {
        format!(
            "replaces those that have diverged [{}], with their queues and offsets, by new copies with the default replication factor",
            Vec::from_iter(self.diverged().map(|topic| topic.name.as_str())).join(", ")
        )
    }

    /// With `--recopy`, deletes each diverged topic once its own records are saved and verified. The mirror
    /// then creates it.
    pub(super) async fn apply(&mut self, client: &Client) -> Result<(), Failure> {
        for topic in self.diverged().filter(|_| self.recopies) {
            if topic.uncopied.iter().any(|range| !range.is_empty()) {
                self.saved.insert(&topic.name, save(client, topic).await?);
            }
            for (_, deleted) in client.admin().delete_topics([topic.name.clone()]).await? {
                deleted?;
            }
        }
        Ok(())
    }

    /// Fails if a topic has diverged, and stays so. `verb` says what it cannot do.
    pub(super) fn check(&self, verb: &str) -> Result<(), Failure> {
        match self.diverged().filter(|_| !self.recopies).count() as u64 {
            0 => Ok(()),
            count => Err(Failure::new(format!("{} cannot {verb}", plural(count, "diverged topic")))
                .next_step("pass --recopy to save the uncopied records to TOPIC.diverged, and copy the topic again")),
        }
    }

    pub(super) fn add_to(&self, page: Page, globals: &Globals) -> Page {
        let row = |topic: &RejoinedTopic| {
            vec![
                topic.name.to_string(),
                self.result(topic).to_owned(),
                or_dash(topic.refusal.as_ref()),
            ]
        };
        let mut page = page.table(COLUMNS, self.topics.iter().map(row));
        for topic @ RejoinedTopic { name, uncopied, .. } in self.topics {
            for (number, range) in
                uncopied.iter().enumerate().filter(|(_, range)| !range.is_empty())
            {
                let read = match self.recopies && topic.refusal.is_some() {
                    true => format!(
                        "{} -p {number} --until end",
                        self.saved.get(name).cloned().unwrap_or_else(|| format!("{name}.diverged"))
                    ),
                    false => {
                        format!("{name} -p {number} --from {} --until {}", range.start, range.end)
                    }
                };
                let flags = globals.cluster_flags();
                page = page.sentence(format!("offsets {} of {name}/{number} were never copied: tidelog consume {read} --json{flags}", inclusive(range)));
            }
        }
        page
    }

    pub(super) fn to_json(&self) -> Value {
        let topic = |topic: &RejoinedTopic| {
            json!({
                "name": topic.name.as_str(), "result": self.result(topic), "reason": topic.refusal,
                "uncopied": Vec::from_iter(topic.uncopied.iter().map(range_json)),
            })
        };
        self.topics.iter().map(topic).collect()
    }

    fn diverged(&self) -> impl Iterator<Item = &'a RejoinedTopic> + use<'a> {
        self.topics.iter().filter(|topic| topic.refusal.is_some())
    }

    const fn result(&self, topic: &RejoinedTopic) -> &'static str {
        match topic.refusal {
            None => "follows",
            Some(_) if self.recopies => "recopied",
            Some(_) => "refused",
        }
    }
}

/// An existing topic is either an interrupted attempt, which continues, or belongs to an earlier failback.
async fn save(client: &Client, topic: &RejoinedTopic) -> Result<String, Failure> {
    let mut number = 1;
    loop {
        let suffix = if number == 1 { String::new() } else { format!("-{number}") };
        let name = TopicName::new(&format!("{}.diverged{suffix}", topic.name));
        let name = name.map_err(|err| {
            Failure::because(format!("cannot save the records of {}", topic.name), &err)
        })?;
        let exists = client.admin().describe_topic(&name).await.is_ok();
        match save_records(client, &topic.name, &topic.uncopied, &name).await {
            Err(_) if exists && number < SAVED_MAX => number += 1,
            saved => return saved.map(|()| name.to_string()),
        }
    }
}
