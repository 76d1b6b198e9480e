//! `docs/metrics.md`, generated from the declarations of the metrics.

use std::fmt::Write;

use tidelog_core::metrics::{Family, Kind};

/// The sections of the page. Those of the features follow the producers' and the consumers'.
fn chapters() -> Vec<(&'static str, &'static [Family])> {
    let (records, rest) = tidelog_core::metrics::METRICS.split_at(2);
    let tiering = tidelog_tiering::metrics::METRICS;
    [records, tiering, tidelog_mirrors::metrics::METRICS, tidelog_queues::metrics::METRICS, rest]
        .concat()
}

/// Generates the page.
fn reference() -> String {
    let mut page = include_str!("metrics_head.md").to_owned();
    for (chapter, families) in chapters() {
        let written = write!(
            page,
            "\n## {chapter}\n\n| metric | kind | labels | description |\n|---|---|---|---|\n"
        );
        written.expect("writing to a string cannot fail");
        for Family { name, kind, labels, help } in families {
            let labels: Vec<_> = labels.iter().map(|label| format!("`{label}`")).collect();
            let (kind, labels) = (kind.as_str(), labels.join(", "));
            writeln!(page, "| `{name}` | {kind} | {labels} | {help} |")
                .expect("writing to a string cannot fail");
        }
    }
    page
}

#[test]
fn page_in_the_repository_is_what_the_catalogue_says() {
    super::assert_page("docs/metrics.md", &reference());
}

#[test]
fn names_follow_the_conventions_of_prometheus() {
    let all: Vec<_> = chapters().into_iter().flat_map(|(_, families)| families).collect();
    for (n, family) in all.iter().enumerate() {
        let Family { name, kind, help, labels } = family;
        assert!(all[..n].iter().all(|other| other.name != *name), "{name} is defined twice");
        assert!(name.starts_with("tidelog_") || name.starts_with("process_"), "{name}");
        assert_eq!(name.ends_with("_total"), *kind == Kind::Counter, "{name}");
        assert_eq!(
            name.ends_with("_seconds") && *kind == Kind::Histogram,
            *kind == Kind::Histogram
        );
        assert!(
            help.ends_with('.') || help.contains("limits.") || help.ends_with("free_min."),
            "{help}"
        );
        assert!(!help.contains('\n') && !help.contains('\\'), "{name}: {help}");
        let known = [
            "api",
            "code",
            "topic",
            "partition",
            "group",
            "queue",
            "queue_namespace",
            "mirror",
            "operation",
            "listener",
            "version",
            "commit",
            "reason",
            "result",
            "limit",
            "kind",
            "fault",
            "method",
            "action",
            "raft_group",
            "awaited_broker",
        ];
        assert!(labels.iter().all(|label| known.contains(label)), "{name}: {labels:?}");
    }
}
