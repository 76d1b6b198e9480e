//! `tidelog mirror rejoin`.

use std::collections::BTreeMap;

use serde_json::json;
use tidelog_client::Client;
use tidelog_client::mirrors::{Mirror, Rejoin, RejoinedTopic};
use tidelog_types::TopicName;
use tidelog_types::inventory::Path;

use super::args::{RejoinArgs, Selection};
use super::status::{inclusive, range_json};
use crate::commands::backup::save_records;
use crate::terminal::{
    Column, Failure, Globals, Page, Waiting, confirm, note_differences, or_dash, plural, warn,
};

/// The most topics with the diverged records of one topic.
const SAVED_MAX: u32 = 20;

const COLUMNS: &[Column] = &[Column::text("TOPIC"), Column::text("RESULT"), Column::text("REASON")];

pub(super) async fn run(
    globals: &Globals,
    client: &Client,
    args: &RejoinArgs,
) -> Result<(), Failure> {
    let named = &args.selection.mirror;
    let mirror = named.open(client);
    let preview = rejoin(&mirror.clone().dry_run(true), &args.selection).await?;
    preview.warnings.iter().for_each(|warning| warn(globals.color(), warning));
    note_differences(globals.color(), Path::Rejoin);
    let mut result = preview.clone();
    let mut saved = BTreeMap::new();
    if !named.dry_run {
        confirm(globals, &effect(args, &preview))?;
        result = rejoin(&mirror, &args.selection).await?;
        result
            .warnings
            .iter()
            .filter(|warning| !preview.warnings.contains(warning))
            .for_each(|warning| warn(globals.color(), warning));
        for topic in result.topics.iter().filter(|topic| args.recopy && topic.refusal.is_some()) {
            saved.insert(&topic.name, copy_again(client, topic).await?);
        }
    }
    report(globals, args, &result, &saved)?;
    let topics = &result.topics;
    match topics.iter().filter(|topic| !args.recopy && topic.refusal.is_some()).count() as u64 {
        0 => Ok(()),
        count => Err(Failure::new(format!("{} cannot rejoin", plural(count, "diverged topic")))
            .next_step("pass --recopy to save the uncopied records to TOPIC.diverged, and copy the topic again")),
    }
}

fn effect(args: &RejoinArgs, preview: &Rejoin) -> String {
    let count = plural(preview.topics.len() as u64, "topic");
    let mut effect =
        format!("this makes {count} read-only to follow {}", args.selection.mirror.name);
    if args.recopy {
        let diverged = Vec::from_iter(
            preview
                .topics
                .iter()
                .filter(|topic| topic.refusal.is_some())
                .map(|topic| topic.name.as_str()),
        );
        effect += &format!(
            ", and replaces those that have diverged [{}], with their queues and offsets, by new copies with the default replication factor",
            diverged.join(", ")
        );
    }
    effect
}

async fn rejoin(mirror: &Mirror, selection: &Selection) -> Result<Rejoin, Failure> {
    let mut waiting = Waiting::new(selection.wait);
    loop {
        let rejoin = mirror.rejoin(&selection.topics).await?;
        match rejoin.waiting_for.clone() {
            Some(reason) => waiting.pause(reason).await?,
            None => return Ok(rejoin),
        }
    }
}

/// Deletes a diverged topic once its uncopied records are saved and verified. The mirror then creates it.
/// Returns the topic that has those records.
async fn copy_again(client: &Client, topic: &RejoinedTopic) -> Result<String, Failure> {
    let has_records = topic.uncopied.iter().any(|range| !range.is_empty());
    let saved = if has_records { save(client, topic).await? } else { String::new() };
    for (_, deleted) in client.admin().delete_topics([topic.name.clone()]).await? {
        deleted?;
    }
    Ok(saved)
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

fn report(
    globals: &Globals,
    args: &RejoinArgs,
    rejoin: &Rejoin,
    saved: &BTreeMap<&TopicName, String>,
) -> Result<(), Failure> {
    let topics = &rejoin.topics;
    let named = &args.selection.mirror;
    let result = |topic: &RejoinedTopic| match topic.refusal {
        None => "follows",
        Some(_) if args.recopy => "recopied",
        Some(_) => "refused",
    };
    let row = |topic: &RejoinedTopic| {
        vec![topic.name.to_string(), result(topic).to_owned(), or_dash(topic.refusal.as_ref())]
    };
    let mut page = Page::new().table(COLUMNS, topics.iter().map(row));
    for topic @ RejoinedTopic { name, uncopied, .. } in topics {
        for (number, range) in uncopied.iter().enumerate().filter(|(_, range)| !range.is_empty()) {
            let read = match args.recopy && topic.refusal.is_some() {
                true => format!(
                    "{} -p {number} --until end",
                    saved.get(name).cloned().unwrap_or_else(|| format!("{name}.diverged"))
                ),
                false => format!("{name} -p {number} --from {} --until {}", range.start, range.end),
            };
            let flags = globals.cluster_flags();
            page = page.sentence(format!("offsets {} of {name}/{number} were never copied: tidelog consume {read} --json{flags}", inclusive(range)));
        }
    }
    if named.dry_run {
        page = page.sentence("this was a dry run: nothing was changed");
    }
    let topics = topics.iter().map(|topic| {
        json!({
            "name": topic.name.as_str(), "result": result(topic), "reason": topic.refusal,
            "uncopied": Vec::from_iter(topic.uncopied.iter().map(range_json)),
        })
    });
    let item = json!({"name": named.name, "dry_run": named.dry_run, "topics": Vec::from_iter(topics), "warnings": rejoin.warnings});
    globals.output().item("mirror.rejoin", &item, |_| page)?;
    Ok(())
}
