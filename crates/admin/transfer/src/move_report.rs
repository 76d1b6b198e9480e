//! Prints the report with which restores, promotions and failovers end.

use serde_json::{Value, json};
use tidelog_client::mirrors::MoveReport;
use tidelog_terminal::{Page, Zone};

/// The most reports on a status page. Its JSON has all.
const SHOWN_MAX: usize = 3;

/// Adds a report that was just made, or would be.
pub(crate) fn add(page: Page, report: &MoveReport, zone: Zone) -> Page {
    lines(report, zone).into_iter().fold(page, Page::sentence)
}

/// Adds the last of the reports that the cluster has kept.
pub(crate) fn add_stored(page: Page, reports: &[MoveReport], zone: Zone) -> Page {
    let shown = &reports[reports.len().saturating_sub(SHOWN_MAX)..];
    let page = if shown.is_empty() { page } else { page.heading("Reports") };
    shown.iter().fold(page, |page, report| {
        let MoveReport { command, source, time, .. } = report;
        // Output to a pipe has no headings.
        let title = format!("report of `{command}` for {source} at {}:", zone.show(*time));
        add(page.sentence(title), report, zone)
    })
}

pub(crate) fn to_json(report: &MoveReport) -> Value {
    json!({
        "command": report.command, "source": report.source, "time_ms": report.time.0,
        "complete_to_ms": report.complete_to.map(|time| time.0), "losses": report.losses,
        "topics_left_behind": report.topics_left_behind, "groups_ahead": report.groups_ahead,
        "groups_rewound": report.groups_rewound, "truncated": report.is_truncated,
    })
}

fn lines(report: &MoveReport, zone: Zone) -> Vec<String> {
    let mut lines = vec![match report.complete_to.map(|time| zone.show(time)) {
        Some(time) if report.command == "mirror promote" => format!("complete to {time}"),
        Some(time) => format!("complete to {time}: later records may be missing"),
        None => "no time is known up to which the records are complete".to_owned(),
    }];
    lines.extend(report.losses.iter().map(|loss| format!("missing: {loss}")));
    let lists = [
        ("topics whose records are left behind", &report.topics_left_behind),
        ("groups that skip input whose output may be missing", &report.groups_ahead),
        ("groups that are rewound to the complete time", &report.groups_rewound),
    ];
    let filled = lists.iter().filter(|(_, names)| !names.is_empty());
    lines.extend(filled.map(|(text, names)| format!("{text}: {}", names.join(", "))));
    lines.extend(report.is_truncated.then(|| "the report lists only the first entries".to_owned()));
    lines
}
