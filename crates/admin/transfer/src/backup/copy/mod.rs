//! `tidelog topic copy`: copies a topic to one with another number of partitions.
//!
//! A key has one source partition, so writing each partition's records in order keeps each key's
//! order, for any new count. `placement` chooses the new partitions, `transfer` writes and verifies the
//! records, `readers` moves the groups, and `subjects` gives the new topic its schemas. `newest` handles
//! the keys of a compacted or indexed topic that are in several partitions.

mod newest;
mod placement;
mod readers;
mod subjects;
mod transfer;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::ops::Range;
use std::process::ExitCode;

use serde_json::json;
use tidelog_client::admin::{ConfigSource, NewTopic, TopicDescription};
use tidelog_client::{Client, Error};
use tidelog_terminal::connection::write_mode::set;
use tidelog_terminal::connection::{connect, describe_current};
use tidelog_terminal::{
    Failure, Globals, Interrupt, Page, confirm, note_differences, plural, warn,
};
use tidelog_types::partitioner::{KEY_HASH_CONFIG, KeyHash};
use tidelog_types::{CollectTree, Offset, TopicName, inventory};

use self::newest::Newest;
use self::placement::Placement;
use self::readers::Readers;
use self::transfer::{Place, Transfer};
use super::schemas::SchemaIds;
use super::{CopyArgs, destination};

type Configs = BTreeMap<String, String>;

/// Runs `topic copy`.
pub async fn run(globals: &Globals, args: &CopyArgs) -> Result<ExitCode, Failure> {
    let CopyArgs { source: from, target: to, .. } = args;
    let client = &connect(globals).await?;
    let source = describe_current(client, from).await?;
    let is_resumed = exists(client, to, args.partitions).await?;
    if from == to || is_resumed && !args.resume {
        return Err(Failure::new(format!("topic {to} already exists"))
            .next_step("choose another name, or pass --resume to continue an interrupted copy"));
    } else if !is_resumed {
        client
            .admin()
            .check_topics([new_topic(&source, args)])
            .await?
            .into_iter()
            .try_for_each(|(_, checked)| checked.map(drop))?;
    }
    let placement = Placement::choose(client, &source, args).await?;
    let mut readers = Readers::check(client, args).await?;
    // A refusal must come before the source stops taking writes.
    Newest::find(client, &source, &placement).await?;
    let shape = format!("{} by {}", plural(args.partitions, "partition"), placement.hash.name());
    let mut records = None;
    if !args.dry_run {
        confirm(
            globals,
            &format!("this makes {from} read-only, and copies it to {to} with {shape}"),
        )?;
        let (count, moved) =
            carry_out(globals, client, &source, &placement, args, is_resumed).await?;
        records = Some(count);
        readers = moved;
    }
    readers
        .warnings
        .iter()
        .chain(&placement.warning().filter(|_| !newest::is_table(&source)))
        .for_each(|warning| warn(globals.color(), warning));
    note_differences(globals.color(), inventory::Path::Copy);
    let verdict = match records {
        Some(count) => format!(
            "{to} holds {} in {shape}, verified against {from}: switch the applications to it",
            plural(count, "record")
        ),
        None => format!("this would make {from} read-only, and copy it to {to} with {shape}"),
    };
    let item = json!({
        "source": from.as_str(), "target": to.as_str(), "partitions": args.partitions, "dry_run": args.dry_run,
        "partitioner": placement.hash.name(), "records": records, "groups": readers.starts,
    });
    globals
        .output()
        .item("topic.copy", &item, |_| readers.describe(Page::new()).verdict(true, verdict))?;
    Ok(ExitCode::SUCCESS)
}

/// Returns the number of records, and the groups that were moved. After a failure or an interrupt, the
/// source stays read-only only if there is a copy to resume.
async fn carry_out(
    globals: &Globals,
    client: &Client,
    source: &TopicDescription,
    placement: &Placement<'_>,
    args: &CopyArgs,
    is_resumed: bool,
) -> Result<(u64, Readers), Failure> {
    let CopyArgs { source: from, target: to, .. } = args;
    let mut has_target = is_resumed;
    let work = async {
        set(client, from, true).await?;
        // More records may have arrived since the first check.
        let mut readers = Readers::check(client, args).await?;
        let newest = Newest::find(client, source, placement).await?;
        readers.warnings.extend(newest.warnings());
        if !is_resumed {
            destination::create_lenient(client, to, new_topic(source, args), &own_configs(source))
                .await?;
            has_target = true;
        }
        Ok((copy(client, source, placement, args, &newest, &mut readers).await?, readers))
    };
    let failure = match Interrupt::listen()?.race(work).await {
        Some(Ok(copied)) => return Ok(copied),
        Some(Err(failure)) => failure,
        None => Failure::new("the copy was interrupted"),
    };
    if !has_target && (source.write_restriction.is_some() || set(client, from, false).await.is_ok())
    {
        return Err(failure);
    }
    let undo = format!("run `tidelog topic mode {from} --writable{}`", globals.cluster_flags());
    let advice = match has_target {
        true => format!("repeat the command with --resume, or give up: delete {to}, and {undo}"),
        false => format!("repeat the command, or {undo}"),
    };
    Err(failure.and(Failure::new(format!("{from} stays read-only")).next_step(advice)))
}

/// Copies the read-only `source`, and returns the number of records.
async fn copy(
    client: &Client,
    source: &TopicDescription,
    placement: &Placement<'_>,
    args: &CopyArgs,
    newest: &Newest,
    readers: &mut Readers,
) -> Result<u64, Failure> {
    let target = &args.target;
    let transfer = Transfer {
        client,
        source: &source.name,
        target,
        partitions: args.partitions,
        compression: args.compression.map(Into::into),
    };
    let superseded: Place<'_> =
        &|record| newest.supersedes(record).then(|| placement.place(record)).transpose();
    let schema_ids = RefCell::new(SchemaIds::default());
    let others: Place<'_> = &|record| {
        schema_ids.borrow_mut().add(record.content.key.as_deref());
        schema_ids.borrow_mut().add(record.content.value.as_deref());
        (!newest.supersedes(record)).then(|| placement.place(record)).transpose()
    };
    let passes =
        Vec::from_iter(newest.keeps_superseded().then_some(superseded).into_iter().chain([others]));
    let counts = transfer.run(&vec![Offset::ZERO; source.partitions.len()], &passes).await?;
    subjects::copy(client, source, target, &schema_ids.take(), &mut readers.warnings).await?;
    readers.commit(client, target, &counts).await?;
    destination::restore_configs(client, target, &final_configs(source, placement)).await?;
    readers.finish_queues(client, target).await?;
    Ok(counts.iter().sum())
}

/// Copies the end of each partition of a read-only topic to the same partition of `target`, which
/// keeps its records for ever.
pub(crate) async fn save_records(
    client: &Client,
    source: &TopicName,
    ranges: &[Range<Offset>],
    target: &TopicName,
) -> Result<(), Failure> {
    let partitions = ranges.len() as u32;
    if !exists(client, target, partitions).await? {
        destination::create_lenient(
            client,
            target,
            NewTopic::new(target.clone()).partitions(partitions),
            &Configs::new(),
        )
        .await?;
    }
    let starts = Vec::from_iter(ranges.iter().map(|range| range.start));
    let transfer = Transfer { client, source, target, partitions, compression: None };
    let in_place: Place<'_> = &|record| Ok(Some(record.partition));
    transfer.run(&starts, &[in_place]).await.map(drop)
}

async fn exists(client: &Client, topic: &TopicName, partitions: u32) -> Result<bool, Failure> {
    match describe_current(client, topic).await.map(|found| found.partitions.len() as u64) {
        Err(Error::UnknownTopic { .. }) => Ok(false),
        Ok(count) if count != u64::from(partitions) => Err(Failure::new(format!(
            "topic {topic} already exists, with {}",
            plural(count, "partition")
        ))),
        found => Ok(found.map(|_| true)?),
    }
}

fn own_configs(topic: &TopicDescription) -> Configs {
    let own = topic.configs.iter().filter(|config| config.source == ConfigSource::Topic);
    own.map(|config| (config.name.clone(), config.value.clone())).collect_tree()
}

/// The configs of the finished copy. An indexed one enforces the hash that has placed its keys.
fn final_configs(source: &TopicDescription, placement: &Placement<'_>) -> Configs {
    let mut configs = own_configs(source);
    if let Some(hash) = KeyHash::from_name(placement.hash.name())
        && destination::has_index(&configs)
    {
        configs.insert(KEY_HASH_CONFIG.to_owned(), hash.name().to_owned());
    }
    configs
}

fn new_topic(source: &TopicDescription, args: &CopyArgs) -> NewTopic {
    let new = NewTopic::new(args.target.clone())
        .partitions(args.partitions)
        .replication_factor(source.replication_factor());
    destination::accepted(&own_configs(source))
        .iter()
        .fold(new, |new, (key, value)| new.config(key, value))
}
