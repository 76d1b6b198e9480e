//! Failpoints: places in the code where a test can make the process kill itself.
//!
//! This module exists only in builds with `--cfg tidelog_faults`. In all other builds,
//! [`failpoint!`](crate::failpoint!) expands to nothing.
//!
//! A failpoint is named `what/step/phase`, such as `segment/write/half`. Setting [`VARIABLE`] to
//! `segment/write/half:3` kills the process the third time that it gets there. With several
//! comma-separated failpoints, the first to reach its count kills the process.

use std::io::Write;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};

/// The environment variable that lists the enabled failpoints, each with a count of at least 1.
pub const VARIABLE: &str = "TIDELOG_FAILPOINT";

/// When a failpoint kills the process: before, during or after a step such as a write or an fsync.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Phase {
    /// Before the step starts.
    Before,
    /// In the middle of a write, after half of its bytes are written.
    Half,
    /// After the step, before its caller learns the result.
    After,
}

impl Phase {
    const fn as_str(self) -> &'static str {
        match self {
            Self::Before => "before",
            Self::Half => "half",
            Self::After => "after",
        }
    }
}

/// A failpoint: a place where the process can be killed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, derive_more::Display)]
#[display("{what}/{step}/{}", self.phase.as_str())]
pub struct Site {
    /// The kind of file or the component that performs the operation, such as `segment` or
    /// `replica`.
    pub what: &'static str,
    /// The operation, such as `write` or `sync`.
    pub step: &'static str,
    /// Whether the process is killed before, during or after the operation.
    pub phase: Phase,
}

/// All operations that have failpoints, grouped by the kind of file or the component. The list must
/// be complete: if any failpoint is enabled, the process aborts when it reaches an operation that
/// is not listed.
pub const STEPS: &[(&str, &[&str])] = &[
    // The log's file operations, by kind of file.
    ("segment", &["create", "write", "sync", "cut", "rename", "remove"]),
    ("index", &["create", "write", "remove"]),
    ("start", &["create", "write", "sync", "rename", "remove"]),
    ("votes", &["write", "sync", "cut", "rename"]),
    ("votes-copy", &["create", "write", "sync", "remove"]),
    ("identity", &["create", "write", "sync", "rename", "remove"]),
    ("rewrite", &["create", "write", "sync", "remove"]),
    ("aside", &["create", "write", "sync", "rename", "remove"]),
    ("directory", &["create", "rename", "remove", "sync"]),
    // A replica's storage operations on behalf of Raft.
    ("replica", &["append", "vote", "apply", "snapshot", "install", "truncate", "purge"]),
    // Responses to clients.
    ("answer", &["produce", "commit", "create"]),
];

/// Lists all failpoints.
pub fn sites() -> impl Iterator<Item = Site> {
    STEPS.iter().flat_map(|(what, steps)| {
        let sites = move |step| phases(what, step).iter().map(move |p| (step, *p));
        let sites = steps.iter().flat_map(move |step| sites(*step));
        sites.map(move |(step, phase)| Site { what, step, phase })
    })
}

fn phases(what: &str, step: &str) -> &'static [Phase] {
    match (what, step) {
        (_, "write") => &[Phase::Before, Phase::Half, Phase::After],
        // A process can be killed only before it sends a response. A response that is lost after it
        // was sent is a network fault, which failpoints do not simulate.
        ("answer", _) => &[Phase::Before],
        _ => &[Phase::Before, Phase::After],
    }
}

/// An enabled failpoint, and the number of hits left until it kills the process.
#[derive(Debug)]
struct Planted {
    site: Site,
    left: AtomicU64,
}

/// Parses one element of [`VARIABLE`] into a failpoint and its count.
///
/// # Errors
/// A one-line message with an example, if the failpoint is unknown or the count is not positive.
pub fn parse(text: &str) -> Result<(Site, u64), String> {
    let expected =
        || format!("{VARIABLE}: invalid failpoint {text:?}: expected a value like {EXAMPLE}");
    let (name, count) = text.rsplit_once(':').ok_or_else(expected)?;
    let site = sites().find(|site| site.to_string() == name).ok_or_else(expected)?;
    let count = count.parse().ok().filter(|count| *count > 0).ok_or_else(expected)?;
    Ok((site, count))
}

const EXAMPLE: &str = "segment/write/half:3";

static PLANTED: OnceLock<Vec<Planted>> = OnceLock::new();

/// Kills the process if this failpoint is enabled and has reached its count.
///
/// # Panics
/// If the environment names an unknown failpoint. The test would otherwise pass for the wrong
/// reason.
pub fn reached(what: &str, step: &str, phase: Phase) {
    if let Some(site) = due(what, step, phase) {
        die(site);
    }
}

/// Counts one more arrival at this failpoint, and returns the failpoint if it should kill the
/// process now. The caller can then do some work, such as half of a write, before it calls [`die`].
///
/// # Panics
/// As [`reached`].
#[must_use]
pub fn due(what: &str, step: &str, phase: Phase) -> Option<Site> {
    let planted = PLANTED.get_or_init(from_environment);
    if planted.is_empty() {
        return None;
    }
    if !STEPS.iter().any(|(kind, steps)| *kind == what && steps.contains(&step)) {
        say(&format!("unknown failpoint {what}/{step}: add it to failpoint::STEPS"));
        std::process::abort();
    }
    let is_here = |site: Site| (site.what, site.step, site.phase) == (what, step, phase);
    let here = planted.iter().find(|planted| is_here(planted.site))?;
    let last = here.left.fetch_sub(1, Ordering::Relaxed) == 1;
    last.then_some(here.site)
}

/// Kills the process with SIGKILL, so nothing is flushed or closed.
pub fn die(site: Site) -> ! {
    say(&format!("{DYING} {site}"));
    let killed = rustix::process::kill_process(rustix::process::getpid(), KILL);
    // A process that sends itself SIGKILL dies before `kill_process` returns.
    unreachable!("the process outlived SIGKILL: {killed:?}");
}

const KILL: rustix::process::Signal = rustix::process::Signal::KILL;

/// The prefix of the last line that a process prints when a failpoint kills it.
pub const DYING: &str = "killed at failpoint";

fn say(line: &str) {
    // Ignore a failed write. The test then sees the process exit without this line, and reports an
    // unexpected crash.
    let _ = writeln!(std::io::stderr(), "{line}");
}

#[expect(
    clippy::disallowed_methods,
    reason = "tests can reach a child process only through its environment"
)]
fn from_environment() -> Vec<Planted> {
    let Ok(text) = std::env::var(VARIABLE) else {
        return Vec::new();
    };
    let parsed = text.split(',').map(|one| parse(one).unwrap_or_else(|err| panic!("{err}")));
    parsed.map(|(site, count)| Planted { site, left: count.into() }).collect()
}
