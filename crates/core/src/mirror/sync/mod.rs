//! The controller's job for one mirror: polls the source, and stores what differs here.
//!
//! *Definitions* (topics, schemas, users and ACLs) change rarely, and *progress* (committed offsets
//! and queues) all the time. Each has its own loop, so that a large registry cannot delay offsets. A
//! promotion runs both once more, in turn with the loops, so no older value can arrive after its own.

mod configs;
pub(super) mod offsets;
mod queues;
pub(super) mod schemas;
pub(super) mod security;
pub(super) mod topics;

use std::collections::BTreeMap;
use std::fmt::Display;
use std::ops::Range;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::FutureExt;
use tidelog_proto::v1;
use tidelog_types::Offset;
use tidelog_types::sync::MutexExt;
use tokio::time::{Instant, sleep, timeout};
use tracing::warn;

use super::link::Link;
use super::source::{Layout, one_line};
use super::status;
use crate::cluster::Cluster;
use crate::{Core, Error};

const DEFINITIONS_INTERVAL: Duration = Duration::from_secs(30);
const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);
/// The most problems, and the most notes, of one pass.
const LINES_MAX: usize = 20;

/// The state of a job.
#[derive(Debug)]
pub(super) struct Job {
    definitions: tokio::sync::Mutex<schemas::Memory>,
    progress: tokio::sync::Mutex<(offsets::Memory, queues::Memory)>,
    /// The findings of the last pass over the definitions, and over the progress.
    findings: Mutex<[Findings; 2]>,
    offsets_copied_at: Mutex<Instant>,
}

/// What a pass could not copy.
#[derive(Clone, Debug, Default)]
pub(super) struct Findings {
    /// What has failed.
    pub(super) problems: Vec<String>,
    /// What is left out on purpose.
    pub(super) notes: Vec<String>,
}

/// Why progress is copied.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Pass {
    Periodic,
    /// The last one before a promotion, which must be exact.
    Final,
}

/// The local logs of the unpromoted topics, by name and partition. `None` if one has no leader.
type Logs = BTreeMap<String, Vec<Option<Range<Offset>>>>;

/// Runs until the task is aborted.
pub(super) async fn run(core: Arc<Core>, cluster: Arc<Cluster>, name: String) {
    let job = Job::of(&core, &name);
    let definitions = async {
        let mut metadata = cluster.machine_changes();
        loop {
            let tables = Arc::clone(metadata.borrow().mirrors());
            let findings = job.copy_definitions(&core, &name).await;
            let interval =
                if findings.problems.is_empty() { DEFINITIONS_INTERVAL } else { PROGRESS_INTERVAL };
            drop(
                timeout(interval, metadata.wait_for(|machine| **machine.mirrors() != *tables))
                    .await,
            );
        }
    };
    let progress = async {
        loop {
            job.copy_progress(&core, &name, Pass::Periodic).await;
            sleep(PROGRESS_INTERVAL).await;
        }
    };
    tokio::join!(definitions, progress);
}

impl Job {
    pub(super) fn of(core: &Core, name: &str) -> Arc<Self> {
        let new = || Self {
            definitions: Default::default(),
            progress: Default::default(),
            findings: Mutex::default(),
            offsets_copied_at: Mutex::new(Instant::now()),
        };
        Arc::clone(
            core.mirrors.jobs.locked().entry(name.to_owned()).or_insert_with(|| Arc::new(new())),
        )
    }

    pub(super) fn status(&self) -> v1::Mirror {
        let [mut all, progress] = self.findings.locked().clone();
        progress.problems.iter().for_each(|problem| all.problem(problem));
        all.notes.extend(progress.notes);
        let offsets_age_ms = Some(self.offsets_copied_at.locked().elapsed().as_millis() as u64);
        v1::Mirror {
            problems: all.problems,
            notes: all.notes,
            offsets_age_ms,
            ..Default::default()
        }
    }

    pub(super) async fn copy_definitions(&self, core: &Arc<Core>, name: &str) -> Findings {
        let mut memory = self.definitions.lock().await;
        let mut findings = Findings::default();
        let pass = async {
            let link = Link::open(core, name).await?;
            let layout = link.layout(None).await?;
            let topics = topics::copy(&link, &layout, &mut findings).boxed().await;
            let security = security::copy(&link, &layout, &mut findings).boxed().await;
            let schemas = schemas::copy(&link, &mut memory, &mut findings).boxed().await;
            [topics, security].into_iter().for_each(|outcome| findings.record(outcome));
            schemas
        };
        let outcome = pass.boxed().await;
        self.publish(0, name, findings, outcome)
    }

    pub(super) async fn copy_progress(&self, core: &Arc<Core>, name: &str, pass: Pass) -> Findings {
        let (groups, queues) = &mut *self.progress.lock().await;
        let mut findings = Findings::default();
        let copy = async {
            let link = Link::open(core, name).await?;
            let (layout, logs) = logs(&link).await?;
            let copied =
                offsets::copy(&link, &layout, &logs, groups, pass, &mut findings).boxed().await;
            findings.record(copied);
            if findings.problems.is_empty() {
                *self.offsets_copied_at.locked() = Instant::now();
            }
            queues::copy(&link, &logs, queues, pass, &mut findings).boxed().await
        };
        let outcome = copy.boxed().await;
        self.publish(1, name, findings, outcome)
    }

    fn publish(
        &self,
        slot: usize,
        mirror: &str,
        mut findings: Findings,
        outcome: Result<(), Error>,
    ) -> Findings {
        findings.record(outcome);
        let before = std::mem::replace(&mut self.findings.locked()[slot], findings.clone());
        if let Some(err) =
            findings.problems.iter().find(|problem| !before.problems.contains(problem))
        {
            warn!(mirror, err, "a mirror cannot copy everything, retrying");
        }
        findings
    }
}

impl Findings {
    fn record(&mut self, outcome: Result<(), Error>) {
        outcome.unwrap_or_else(|error| self.problem(error.message));
    }

    fn problem(&mut self, text: impl Display) {
        add(&mut self.problems, text);
    }

    fn note(&mut self, text: impl Display) {
        add(&mut self.notes, text);
    }
}

fn add(lines: &mut Vec<String>, text: impl Display) {
    let line = if lines.len() < LINES_MAX { one_line(text) } else { "and more".to_owned() };
    if !lines.contains(&line) {
        lines.push(line);
    }
}

/// Returns the source's layout and the local logs, without the topics whose offsets may name other
/// records at the source.
async fn logs(link: &Link) -> Result<(Layout, Logs), Error> {
    let ids = link.cluster.machine().mirrors().unpromoted(&link.name);
    let topics = status::survey(&link.core, &link.cluster, "", &ids).await.topics;
    let layout = link.layout(Some(topics.iter().map(|topic| topic.name.clone()).collect())).await?;
    let is_same = |topic: &v1::MirrorTopic| {
        topic.state != status::STOPPED
            && layout.why_gone(&topic.name, status::source_id(topic)).is_none()
    };
    let logs = topics
        .into_iter()
        .filter(is_same)
        .map(|topic| {
            (
                topic.name,
                topic.partitions.iter().map(|partition| partition.log.map(Range::from)).collect(),
            )
        })
        .collect();
    Ok((layout, logs))
}

/// Compiles one of a mirror's patterns.
pub(super) fn pattern(what: &str, text: &str) -> Result<regex_lite::Regex, Error> {
    crate::coordinator::compile_pattern(text).map_err(|err| {
        Error::new(
            tidelog_types::ErrorCode::InvalidRegularExpression,
            format!("the pattern for {what} is not a regular expression: {err}"),
        )
    })
}
