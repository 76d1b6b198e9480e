//! `tidelog cluster restore` and `tidelog topic restore`.

use std::process::ExitCode;
use std::time::Duration;

use clap::{ArgAction, Args};
use serde_json::{Value, json};
use tidelog_client::remote::{
    ClusterBackup, ClusterRestore, MoveReport, Remote, RemoteTopic, TopicBackup, TopicRestore,
};
use tidelog_terminal::connection::connect;
use tidelog_terminal::{
    Column, Exit, Failure, Globals, Page, Waiting, Zone, confirm, or_dash, parse_duration, plural,
};
use tidelog_types::{ErrorCode, TopicId, TopicName};

use super::status::problems;
use super::{partitions, size};
use crate::move_report;

/// Arguments of `cluster restore`.
#[derive(Args, Debug)]
pub struct ClusterArgs {
    /// The lost cluster's object store, which must be the remote.url or remote.rehearsal_url of this cluster's brokers
    #[arg(long, value_name = "URL")]
    from: Option<String>,
    /// The id of the lost cluster, if the store has several
    #[arg(long, value_name = "ID")]
    cluster: Option<String>,
    /// Own the lost cluster's objects, so that retention deletes them; leave it out for a rehearsal
    #[arg(long)]
    take_over: bool,
    /// Rewind the groups and queues to when all topics were complete, so that they repeat input whose output was lost. With false, they skip that input
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true", default_value_t = true, action = ArgAction::Set)]
    rewind_groups: bool,
    #[command(flatten)]
    options: Options,
}

/// Arguments of `topic restore`.
#[derive(Args, Debug)]
pub struct TopicArgs {
    /// The deleted topic
    topic: TopicName,
    /// Restore it under this name
    #[arg(long = "as", value_name = "TOPIC")]
    new_name: Option<TopicName>,
    /// Its id, to choose among deleted topics of one name; `remote status` lists them
    #[arg(long, value_name = "ID")]
    id: Option<TopicId>,
    #[command(flatten)]
    options: Options,
}

#[derive(Args, Debug)]
struct Options {
    /// Offsets that each partition skips, so that those of lost records are not reused; the default is 1000000000
    #[arg(long, value_name = "N")]
    offset_gap: Option<u64>,
    /// Proceed although uploads are missing or damaged, which become gaps, or although the source has uploaded more since the restore
    #[arg(long)]
    accept_loss: bool,
    /// Make a topic read-only if retention would delete some of its records at once
    #[arg(long)]
    keep_expired: bool,
    /// Show what would be restored without changing anything
    #[arg(long)]
    dry_run: bool,
    /// Wait up to this long; the restore continues without the command
    #[arg(long, value_name = "DURATION", value_parser = parse_duration, default_value = "1h")]
    wait: Duration,
}

const TOPICS: &[Column] = &[
    Column::text("TOPIC"),
    Column::number("PARTITIONS"),
    Column::number("SIZE"),
    Column::text("LAST-RECORD"),
    Column::text("COMPLETE-TO"),
];

/// Runs `cluster restore`.
pub async fn cluster(globals: &Globals, args: ClusterArgs) -> Result<ExitCode, Failure> {
    let remote = connect(globals).await?.remote();
    let mut restore = ClusterRestore::default();
    restore.url = args.from;
    restore.cluster_id = args.cluster;
    restore.take_over = args.take_over;
    restore.rewind_groups = args.rewind_groups;
    restore.offset_gap = args.options.offset_gap;
    restore.accept_loss = args.options.accept_loss;
    restore.keep_expired = args.options.keep_expired;
    restore.dry_run = true;
    let mut backup = remote.restore_cluster(&restore).await?;
    let id = &backup.cluster_id.clone();
    let is_repeated = backup.metadata_time.is_none();
    let mut verdict = format!(
        "cluster {id} {}",
        if is_repeated { "was already restored into this one" } else { "can be restored" }
    );
    if !args.options.dry_run {
        args.options.refuse_losses(&backup.losses)?;
        let ownership =
            if args.take_over { " and takes over its objects, which cannot be undone" } else { "" };
        if !globals.yes {
            eprintln!("{}", cluster_page(&backup, Zone::Utc).to_plain());
        }
        let rewind = if args.rewind_groups { ", and rewinds its groups and queues" } else { "" };
        confirm(globals, &format!("this restores cluster {id}{ownership}{rewind}"))?;
        restore.cluster_id = Some(id.clone());
        restore.dry_run = false;
        let started = remote.restore_cluster(&restore).await?;
        // After a retry, the response no longer describes the backup.
        if started.metadata_time.is_some() {
            backup = started;
        }
        let reports = wait(&remote, &[], args.options.wait).await?;
        backup.report = reports.into_iter().rfind(|report| report.source == *id).or(backup.report);
        let advice = if args.take_over {
            ""
        } else if is_repeated {
            "; unless this is a rehearsal or has taken over, run the command again with --take-over"
        } else {
            "; unless this is a rehearsal, run the command again with --take-over"
        };
        let earlier = if is_repeated { " by an earlier command" } else { "" };
        verdict = format!("restored cluster {id}{earlier}{advice}");
    }
    let item = json!({
        "cluster_id": id, "dry_run": args.options.dry_run, "metadata_time_ms": backup.metadata_time.map(|time| time.0),
        "summary": backup.summary, "notes": backup.notes, "topics": Vec::from_iter(backup.topics.iter().map(topic_json)),
        "losses": backup.losses, "complete_to_ms": backup.complete_to.map(|time| time.0),
        "report": backup.report.as_ref().map(move_report::to_json),
    });
    // A repeated command has restored nothing, so the losses of the first one are not its own.
    let report = backup.report.as_ref().filter(|_| !is_repeated);
    let has_losses = has_losses(&backup.losses, report);
    globals.output().item("cluster.restore", &item, |zone| {
        conclude(cluster_page(&backup, zone), has_losses, verdict)
    })?;
    Ok(args.options.exit_code(has_losses))
}

/// Runs `topic restore`.
pub async fn topic(globals: &Globals, args: TopicArgs) -> Result<ExitCode, Failure> {
    let remote = connect(globals).await?.remote();
    let mut restore = TopicRestore::default();
    restore.new_name = args.new_name;
    restore.id = args.id;
    restore.offset_gap = args.options.offset_gap;
    restore.accept_loss = args.options.accept_loss;
    restore.keep_expired = args.options.keep_expired;
    restore.dry_run = args.options.dry_run;
    let backup = remote.restore_topic(&args.topic, &restore).await;
    let mut backup = backup.map_err(|err| {
        Failure::from(err)
            .next_step_for(ErrorCode::TopicAlreadyExists, "choose another name with --as")
    })?;
    let mut verdict = format!("topic {} can be restored", backup.name);
    if !restore.dry_run {
        let reports = wait(&remote, std::slice::from_ref(&backup.name), args.options.wait).await?;
        let stored = reports.into_iter().rfind(|report| report.source == backup.name.as_str());
        backup.report = stored.or(backup.report);
        verdict = format!("restored topic {}, without its queues", backup.name);
    }
    let item = json!({
        "dry_run": restore.dry_run, "topic": topic_json(&backup), "notes": backup.notes,
        "losses": backup.losses, "report": backup.report.as_ref().map(move_report::to_json),
    });
    let has_losses = has_losses(&backup.losses, backup.report.as_ref());
    globals.output().item("topic.restore", &item, |zone| {
        let page = Page::new().table(TOPICS, [row(&backup, zone)]);
        let page = backup.notes.iter().fold(page, Page::sentence);
        conclude(
            add_losses(page, &backup.losses, backup.report.as_ref(), zone),
            has_losses,
            verdict,
        )
    })?;
    Ok(args.options.exit_code(has_losses))
}

impl Options {
    fn refuse_losses(&self, losses: &[String]) -> Result<(), Failure> {
        let failure =
            losses.iter().filter(|_| !self.accept_loss).map(Failure::new).reduce(Failure::and);
        failure.map_or(Ok(()), |failure| {
            Err(failure.next_step("nothing was changed: pass --accept-loss to proceed anyway"))
        })
    }

    fn exit_code(&self, has_losses: bool) -> ExitCode {
        if has_losses && !self.accept_loss { Exit::Unhealthy.into() } else { ExitCode::SUCCESS }
    }
}

/// A report also has the damage that only the download of a compacted topic has shown.
fn has_losses(previewed: &[String], report: Option<&MoveReport>) -> bool {
    !previewed.is_empty() || report.is_some_and(|report| !report.losses.is_empty())
}

fn add_losses(page: Page, previewed: &[String], report: Option<&MoveReport>, zone: Zone) -> Page {
    let is_reported = |loss: &&String| report.is_some_and(|report| report.losses.contains(loss));
    let page = previewed.iter().filter(|loss| !is_reported(loss)).fold(page, Page::sentence);
    report.into_iter().fold(page, |page, report| move_report::add(page, report, zone))
}

fn conclude(page: Page, has_losses: bool, verdict: String) -> Page {
    let verdict = if has_losses { format!("with the losses above: {verdict}") } else { verdict };
    page.verdict(!has_losses, verdict)
}

/// Returns the cluster's reports once the restore has finished.
async fn wait(
    remote: &Remote,
    topics: &[TopicName],
    timeout: Duration,
) -> Result<Vec<MoveReport>, Failure> {
    let mut waiting = Waiting::new(timeout);
    loop {
        let status = remote.status(topics).await?;
        if !status.is_restoring && !status.topics.iter().any(RemoteTopic::is_restoring) {
            return Ok(status.reports);
        }
        let done =
            partitions(&status.topics).filter(|(_, partition)| !partition.is_restoring).count();
        let total = plural(partitions(&status.topics).count() as u64, "partition");
        let problem =
            problems(&status).next().map(|problem| format!("; {problem}")).unwrap_or_default();
        let paused = waiting.pause(format!("restored {done} of {total}{problem}")).await;
        paused.map_err(|failure| {
            failure.next_step("the restore continues: follow it with `tidelog remote status`")
        })?;
    }
}

fn cluster_page(backup: &ClusterBackup, zone: Zone) -> Page {
    let Some(time) = backup.metadata_time else {
        return add_losses(Page::new(), &backup.losses, backup.report.as_ref(), zone);
    };
    let page = Page::new().properties([
        ("metadata of", zone.show(time)),
        ("contents", backup.summary.clone()),
        ("complete to", or_dash(backup.complete_to.map(|time| zone.show(time)))),
    ]);
    let page = page.table(TOPICS, backup.topics.iter().map(|topic| row(topic, zone)));
    let page = backup.notes.iter().fold(page, Page::sentence);
    add_losses(page, &backup.losses, backup.report.as_ref(), zone)
}

fn row(topic: &TopicBackup, zone: Zone) -> Vec<String> {
    let last = if topic.is_tiered {
        or_dash(topic.last_append.map(|time| zone.show(time)))
    } else {
        "not tiered: comes back empty".to_owned()
    };
    vec![
        topic.name.to_string(),
        topic.partitions.to_string(),
        size(topic.bytes),
        last,
        or_dash(topic.complete_to.map(|time| zone.show(time))),
    ]
}

fn topic_json(topic: &TopicBackup) -> Value {
    json!({
        "name": topic.name.as_str(), "partitions": topic.partitions, "tiered": topic.is_tiered,
        "bytes": topic.bytes, "last_append_ms": topic.last_append.map(|time| time.0),
        "complete_to_ms": topic.complete_to.map(|time| time.0), "expiring_bytes": topic.expiring_bytes,
    })
}
