//! The result of one of the checks that `tidelog doctor` runs.

use serde::Serialize;
use tidelog_broker::config::ByteSize;
use tidelog_terminal::{Column, Page};

/// The severity of a finding.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Level {
    /// The check passed.
    Ok,
    /// The result is unknown, or depends on something outside this machine.
    Note,
    /// The broker will start, but may run into problems.
    Warn,
    /// The broker will not start, or will be unusable.
    Fail,
}

/// One line of the doctor's report.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(super) struct Finding {
    /// The name of the check.
    pub(super) check: String,
    pub(super) level: Level,
    /// What the check observed.
    pub(super) seen: String,
    /// The recommended action.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) advice: Option<String>,
}

const COLUMNS: &[Column] = &[Column::text("LEVEL"), Column::text("CHECK"), Column::text("RESULT")];

impl Finding {
    /// A check that passed.
    pub(super) fn ok(check: &str, seen: impl Into<String>) -> Self {
        Self { check: check.to_owned(), level: Level::Ok, seen: seen.into(), advice: None }
    }

    /// An informational finding.
    pub(super) fn note(check: &str, seen: impl Into<String>, advice: impl Into<String>) -> Self {
        Self {
            check: check.to_owned(),
            level: Level::Note,
            seen: seen.into(),
            advice: Some(advice.into()),
        }
    }

    /// A problem that should be fixed.
    pub(super) fn warn(check: &str, seen: impl Into<String>, advice: impl Into<String>) -> Self {
        Self { level: Level::Warn, ..Self::note(check, seen, advice) }
    }

    /// A problem that must be fixed before the broker starts.
    pub(super) fn fail(check: &str, seen: impl Into<String>, advice: impl Into<String>) -> Self {
        Self { level: Level::Fail, ..Self::note(check, seen, advice) }
    }

    fn line(&self) -> Vec<String> {
        let level = match self.level {
            Level::Ok => "ok",
            Level::Note => "note",
            Level::Warn => "warn",
            Level::Fail => "fail",
        };
        let text = match &self.advice {
            Some(advice) => format!("{}; {advice}", self.seen),
            None => self.seen.clone(),
        };
        vec![level.to_owned(), self.check.clone(), text]
    }
}

/// Formats the findings as a table followed by a summary.
pub(super) fn page(findings: &[Finding]) -> Page {
    let count = |level| findings.iter().filter(|finding| finding.level == level).count();
    let (fails, warns) = (count(Level::Fail), count(Level::Warn));
    let verdict = match (fails, warns) {
        (0, 0) => "a broker can run here; no problems found".to_owned(),
        (0, warns) => format!("a broker can run here; warnings: {warns}"),
        _ if findings.iter().all(|finding| finding.check == super::CONFIGURATION) => {
            "the machine was not checked, because that needs a broker's configuration".to_owned()
        }
        (fails, warns) => format!("a broker cannot run here; failures: {fails}, warnings: {warns}"),
    };
    Page::new().table(COLUMNS, findings.iter().map(Finding::line)).verdict(fails == 0, verdict)
}

/// Formats a byte count like a configuration value. Sizes above 1 MiB are rounded down to whole
/// MiB.
pub(super) fn size(bytes: u64) -> ByteSize {
    if bytes < 1 << 20 { ByteSize(bytes) } else { ByteSize::mib(bytes >> 20) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_page_has_a_line_for_each_check_and_a_verdict() {
        let good = Finding::ok("clock", "synchronized");
        let odd = Finding::warn("disk", "slow", "buy a fast one");
        let bad = Finding::fail("lock", "held", "stop it");
        let text = |findings: &[Finding]| page(findings).to_plain();
        assert_eq!(
            text(std::slice::from_ref(&good)),
            "ok\tclock\tsynchronized\na broker can run here; no problems found\n"
        );
        let all = text(&[good.clone(), odd.clone(), bad]);
        assert!(
            all.contains("warn\tdisk\tslow; buy a fast one\nfail\tlock\theld; stop it\n"),
            "{all}"
        );
        assert!(all.ends_with("a broker cannot run here; failures: 1, warnings: 1\n"), "{all}");
        assert!(text(&[good, odd]).ends_with("a broker can run here; warnings: 1\n"));
    }

    #[test]
    fn sizes_are_rounded_to_what_people_read() {
        for (bytes, shown) in [(512, "512B"), (3 << 30, "3GiB"), ((3 << 30) + 5_000_000, "3076MiB")]
        {
            assert_eq!(size(bytes).to_string(), shown);
        }
    }
}
