//! `tidelog remote check`.

use std::process::ExitCode;

use clap::Args;
use futures_util::{StreamExt, TryStreamExt, stream};
use serde::Serialize;
use tidelog_client::remote::{CheckOptions, Checked, Remote, RemotePartition, RemoteStatus};
use tidelog_terminal::progress::bar;
use tidelog_terminal::{Exit, Failure, Globals, Page, Zone, confirm, plural};
use tidelog_types::{Offset, Timestamp, TopicPartition};

use super::{Selection, at_leader, partitions, size};

/// How many partitions are checked at once. A check mostly waits for the store, and a broker takes twice as
/// many admin calls.
const CONCURRENCY: usize = 32;

/// Arguments of `remote check`.
#[derive(Args, Debug)]
pub struct CheckArgs {
    #[command(flatten)]
    selection: Selection,
    /// Download every object and verify its checksums, instead of only its size
    #[arg(long)]
    read: bool,
    /// Rebuild damaged manifests, and upload damaged objects again where a replica has their records
    #[arg(long)]
    repair: bool,
    /// Let the repair use listed objects that no checksum ties to the log, as in a backup of an earlier release
    #[arg(long, requires = "repair")]
    trust_listing: bool,
    /// Turn the records that the repair cannot recover into a gap, which readers skip
    #[arg(long, requires = "repair")]
    accept_loss: bool,
}

#[derive(Debug, Default, Serialize)]
struct Report {
    objects: u64,
    bytes: u64,
    unreferenced: u64,
    problems: Vec<String>,
    repaired: Vec<String>,
    lost: Vec<String>,
    orphaned: Vec<String>,
    /// The time up to which a restore would be complete.
    complete_to_ms: Option<i64>,
}

pub(super) async fn run(
    globals: &Globals,
    remote: &Remote,
    args: &CheckArgs,
) -> Result<ExitCode, Failure> {
    let RemoteStatus { topics, url, .. } = remote.status(&args.selection.topics).await?;
    let mut options = CheckOptions::default();
    options.read = args.read;
    options.repair = args.repair;
    options.trust_listing = args.trust_listing;
    options.accept_loss = args.accept_loss;
    if args.accept_loss {
        confirm(globals, "this permanently gives up the records that the repair cannot recover")?;
    }
    let progress =
        bar("checking", partitions(&topics).map(|(_, partition)| partition.objects).sum());
    let mut report = Report::default();
    if url.is_some() && args.repair && remote.claim_store().await? {
        report.repaired.push("the object store was emptied or replaced".to_owned());
    }
    let check = async |(name, status): (TopicPartition, &RemotePartition)| {
        let mut parts = Vec::new();
        let mut next = Some(Offset::ZERO);
        while let Some(from) = next {
            let checked = at_leader(&name, status, remote.check(&name, from, options)).await?;
            next = checked.next;
            progress.inc(checked.objects);
            parts.push(checked);
        }
        Ok::<_, Failure>((name, parts))
    };
    let checks = Vec::from_iter(partitions(&topics).map(|partition| Box::pin(check(partition))));
    let mut checks = stream::iter(checks).buffered(CONCURRENCY);
    while let Some((name, parts)) = checks.try_next().await? {
        parts.into_iter().for_each(|checked| report.add(&name, checked));
    }
    if url.is_some() && args.selection.topics.is_empty() {
        let backup = remote.check_backup().await?;
        report.problems.extend(backup.problems);
        report.complete_to_ms =
            backup.complete_to.filter(|_| report.problems.is_empty()).map(|time| time.0);
    }
    progress.finish_and_clear();
    globals.output().item("remote.check", &report, |zone| report.page(args.repair, zone))?;
    Ok(if report.problems.is_empty() { ExitCode::SUCCESS } else { Exit::Unhealthy.into() })
}

impl Report {
    fn add(&mut self, partition: &TopicPartition, checked: Checked) {
        let named = |line| format!("{partition}, {line}");
        self.objects += checked.objects;
        self.bytes += checked.bytes;
        self.unreferenced += checked.unreferenced;
        self.problems.extend(checked.problems.into_iter().map(named));
        self.repaired.extend(checked.repaired.into_iter().map(named));
        self.lost.extend(checked.lost.into_iter().map(named));
        self.orphaned.extend(checked.orphaned);
    }

    fn page(&self, was_repair: bool, zone: Zone) -> Page {
        let repaired = self.repaired.iter().map(|line| format!("repaired: {line}"));
        let orphaned = self.orphaned.iter().map(|name| {
            format!("object {name} has records that its partition has lost, and is kept")
        });
        let page = repaired
            .chain(self.lost.iter().map(|line| format!("now a gap: {line}")))
            .chain(orphaned)
            .chain(self.problems.iter().cloned())
            .chain(self.complete_to_ms.map(|ms| {
                format!(
                    "the cluster can be restored, and its tiered topics are complete up to {}",
                    zone.show(Timestamp(ms))
                )
            }))
            .fold(Page::new(), Page::sentence);
        let checked =
            format!("checked {} with {}", plural(self.objects, "object"), size(self.bytes));
        let advice = if was_repair {
            "bring the objects back, or add --accept-loss to let readers skip their records"
        } else {
            "run the command again with --repair"
        };
        match self.problems.len() as u64 {
            0 => page.verdict(
                true,
                format!(
                    "{checked}: no damage; {} for garbage collection",
                    plural(self.unreferenced, "object")
                ),
            ),
            count => {
                page.verdict(false, format!("{checked}: {}; {advice}", plural(count, "problem")))
            }
        }
    }
}
