//! Builds, stores and converts the one kind of report with which restores, promotions and failovers end.

use std::collections::BTreeSet;

use tidelog_core::cluster::Cluster;
use tidelog_core::{Error, limits};
use tidelog_metadata::{Command, Machine, MoveReport};
use tidelog_proto::v1;
use tidelog_types::Timestamp;
use tidelog_types::inventory::Path;
use tokio::time::Instant;

/// An empty report. `id` tells the moves of one `source` apart.
pub fn new(path: Path, source: impl ToString, id: u128, time: Timestamp) -> MoveReport {
    MoveReport {
        command: command(path).to_owned(),
        source: source.to_string(),
        id,
        time,
        ..MoveReport::default()
    }
}

/// The stored reports of some paths, oldest first.
pub fn of(machine: &Machine, paths: [Path; 2]) -> impl Iterator<Item = &MoveReport> {
    let commands = paths.map(command);
    machine.move_reports().iter().filter(move |report| commands.contains(&&*report.command))
}

/// Adds what the metadata knows of the same move.
pub fn merged(machine: &Machine, mut report: MoveReport) -> MoveReport {
    report.normalize();
    let known = machine.move_reports().iter().find(|known| known.is_same_move(&report));
    let Some(mut known) = known.cloned() else { return report };
    known.merge(report);
    known
}

/// Like [`merged`], and stores the result.
pub async fn store(cluster: &Cluster, report: MoveReport) -> Result<MoveReport, Error> {
    let machine = cluster.machine();
    let report = merged(&machine, report);
    if !machine.move_reports().contains(&report) {
        let command = Command::ReportMove { report: Box::new(report.clone()) };
        cluster.propose(&command, Instant::now() + limits::ADMIN_TIMEOUT_DEFAULT).await?;
    }
    Ok(report)
}

/// Converts a stored report to the form that clients get.
pub fn to_proto(report: &MoveReport) -> v1::MoveReport {
    let list = |names: &BTreeSet<String>| names.iter().cloned().collect();
    v1::MoveReport {
        command: report.command.clone(),
        source: report.source.clone(),
        time_ms: report.time.0,
        complete_time_ms: report.complete_to.map(|time| time.0),
        losses: list(&report.losses),
        topics_left_behind: list(&report.topics_left_behind),
        groups_ahead: list(&report.groups_ahead),
        groups_rewound: list(&report.groups_rewound),
        is_truncated: report.is_truncated,
    }
}

const fn command(path: Path) -> &'static str {
    Path::ALL[path as usize].1
}
