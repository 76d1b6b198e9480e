//! `tidelog mirror rejoin`.

use serde_json::json;
use tidelog_client::Client;
use tidelog_client::mirrors::{Mirror, RejoinedTopic};
use tidelog_types::TopicName;

use super::args::{RejoinArgs, Selection};
use super::status::{inclusive, range_json};
use crate::commands::backup::save_records;
use crate::terminal::{Column, Failure, Globals, Page, Waiting, confirm, or_dash, plural};

const COLUMNS: &[Column] = &[Column::text("TOPIC"), Column::text("RESULT"), Column::text("REASON")];

pub(super) async fn run(
    globals: &Globals,
    client: &Client,
    args: &RejoinArgs,
) -> Result<(), Failure> {
    let named = &args.selection.mirror;
    let mirror = named.open(client);
    let mut topics = rejoin(&mirror.clone().dry_run(true), &args.selection).await?;
    if !named.dry_run {
        let count = plural(topics.len() as u64, "topic");
        let recopy = if args.recopy {
            ", and deletes and copies again those that have diverged"
        } else {
            ""
        };
        confirm(
            globals,
            &format!("this makes {count} read-only to follow {}{recopy}", named.name),
        )?;
        topics = rejoin(&mirror, &args.selection).await?;
        for topic in topics.iter().filter(|topic| args.recopy && topic.refusal.is_some()) {
            copy_again(client, topic).await?;
        }
    }
    report(globals, args, &topics)?;
    match topics.iter().filter(|topic| !args.recopy && topic.refusal.is_some()).count() as u64 {
        0 => Ok(()),
        count => Err(Failure::new(format!("{} cannot rejoin", plural(count, "diverged topic")))
            .next_step("pass --recopy to save the uncopied records to TOPIC.diverged, and copy the topic again")),
    }
}

async fn rejoin(mirror: &Mirror, selection: &Selection) -> Result<Vec<RejoinedTopic>, Failure> {
    let mut waiting = Waiting::new(selection.wait);
    loop {
        let rejoin = mirror.rejoin(&selection.topics).await?;
        match rejoin.waiting_for {
            Some(reason) => waiting.pause(reason).await?,
            None => return Ok(rejoin.topics),
        }
    }
}

/// Deletes a diverged topic once its uncopied records are saved and verified. The mirror then creates it.
async fn copy_again(client: &Client, topic: &RejoinedTopic) -> Result<(), Failure> {
    if topic.uncopied.iter().any(|range| !range.is_empty()) {
        let saved = TopicName::new(&format!("{}.diverged", topic.name));
        let saved = saved.map_err(|err| {
            Failure::because(format!("cannot save the records of {}", topic.name), &err)
        })?;
        save_records(client, &topic.name, &topic.uncopied, &saved).await?;
    }
    for (_, deleted) in client.admin().delete_topics([topic.name.clone()]).await? {
        deleted?;
    }
    Ok(())
}

fn report(globals: &Globals, args: &RejoinArgs, topics: &[RejoinedTopic]) -> Result<(), Failure> {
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
                true => format!("{name}.diverged -p {number} --until end"),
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
    let item =
        json!({"name": named.name, "dry_run": named.dry_run, "topics": Vec::from_iter(topics)});
    globals.output().item("mirror.rejoin", &item, |_| page)?;
    Ok(())
}
