//! `docs/metrics.md`, generated from the catalogue.

use std::fmt::Write;

use super::catalogue::{ALL, Family};

/// Generates the page.
fn reference() -> String {
    let mut page = include_str!("head.md").to_owned();
    for (chapter, families) in ALL {
        let written = write!(
            page,
            "\n## {chapter}\n\n| metric | kind | labels | description |\n|---|---|---|---|\n"
        );
        written.expect("writing to a string cannot fail");
        for Family { name, kind, labels, help } in *families {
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
    crate::docs_test::assert_page("docs/metrics.md", &reference());
}

#[test]
fn names_follow_the_conventions_of_prometheus() {
    use super::catalogue::Kind;
    let all: Vec<_> = ALL.iter().flat_map(|(_, families)| *families).collect();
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
            "method",
            "action",
            "raft_group",
            "awaited_broker",
        ];
        assert!(labels.iter().all(|label| known.contains(label)), "{name}: {labels:?}");
    }
}
