//! The controller's job for one mirror: polls the source, and stores what differs here.
//!
//! *Definitions* (topics, schemas, users and ACLs) change rarely, and *progress* (committed offsets
//! and queues) all the time. Each has its own loop, so that a large registry cannot delay offsets. A
//! promotion runs both once more, in turn with the loops, so no older value can arrive after its own.
//!
//! A pass consists of [`Step`]s, which together cover the inventory. Each step makes its changes and
//! reports its omissions through a [`Run`], so the same code copies, previews and verifies.

pub(crate) mod acls;
mod commits;
pub(crate) mod configs;
mod exchanges;
mod horizon;
pub(crate) mod offsets;
mod queue_progress;
mod queues;
pub(crate) mod rewinds;
mod run;
pub(crate) mod schemas;
pub(crate) mod security;
pub(crate) mod selection;
mod share_groups;
pub(crate) mod source_groups;
mod source_queues;
pub(crate) mod subjects;
pub(crate) mod topics;
mod uncopied_schemas;
mod write_modes;

use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::FutureExt;
use tidelog_core::cluster::Cluster;
use tidelog_core::features::Internals;
use tidelog_core::{Core, Error};
use tidelog_metadata::{Machine, Section};
use tidelog_proto::v1;
use tidelog_types::Timestamp;
use tidelog_types::sync::MutexExt;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep};
use tracing::warn;

pub(crate) use self::run::{Pass, Run, Step};
use crate::MirrorRuntime;
use crate::link::Link;
use crate::omissions::{Omission, Severity};

pub(crate) const DEFINITIONS_INTERVAL: Duration = Duration::from_secs(30);
const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);

/// The result of a pass. It is an error only if the source cannot be reached.
pub(crate) type Findings = Result<Vec<Omission>, Error>;

/// The state of a job.
#[derive(Debug)]
pub(crate) struct Job {
    definitions: tokio::sync::Mutex<schemas::Memory>,
    progress: tokio::sync::Mutex<(rewinds::Memory, queue_progress::Memory)>,
    /// The problems of the last pass over the definitions, and over the progress.
    problems: Mutex<[Vec<String>; 2]>,
    offsets_copied_at: Mutex<Instant>,
    /// When the last pass began that found a copy of every topic and partition.
    pub(crate) topics_listed_at: Mutex<Option<Timestamp>>,
    /// The alarm for topics that a promotion has left read-only in both clusters.
    unfinished_promotion: Mutex<Option<String>>,
    /// Notified when progress waits for a topic or a partition that has no copy yet.
    new_partitions: Notify,
}

/// Runs until the task is aborted.
pub(crate) async fn run(core: Arc<Core>, cluster: Arc<Cluster>, name: String) {
    let job = Job::of(&core, &name);
    let inputs = |machine: &Machine| {
        (
            Arc::clone(machine.mirrors()),
            machine.feature_level(),
            [Section::Accepted, Section::Rejoined]
                .map(|section| machine.ledger(&name).section(section).count()),
        )
    };
    let definitions = async {
        let mut metadata = cluster.machine_changes();
        loop {
            let before = inputs(&cluster.machine());
            let findings = job.copy_definitions(&core, &name, Pass::Periodic).await;
            let is_complete = findings.is_ok_and(|found| failure(&found, &[]).is_none());
            tokio::select! {
                biased;
                () = metadata.wait_for(|machine| inputs(machine) != before).map(drop) => {}
                () = job.new_partitions.notified() => {}
                () = sleep(if is_complete { DEFINITIONS_INTERVAL } else { PROGRESS_INTERVAL }) => {}
            }
        }
    };
    let progress = async {
        loop {
            // The pass has published its problems.
            _ = job.copy_progress(&core, &name, Pass::Periodic).await;
            sleep(PROGRESS_INTERVAL).await;
        }
    };
    tokio::join!(definitions, progress);
}

impl Job {
    pub(crate) fn of(core: &Core, name: &str) -> Arc<Self> {
        let new = || Self {
            definitions: Default::default(),
            progress: Default::default(),
            problems: Mutex::default(),
            offsets_copied_at: Mutex::new(Instant::now()),
            topics_listed_at: Mutex::default(),
            unfinished_promotion: Mutex::default(),
            new_partitions: Notify::new(),
        };
        Arc::clone(
            core.runtime::<MirrorRuntime>()
                .jobs
                .locked()
                .entry(name.to_owned())
                .or_insert_with(|| Arc::new(new())),
        )
    }

    pub(crate) fn status(&self) -> v1::Mirror {
        let mut problems = self.problems.locked().concat();
        problems.dedup();
        problems.extend(self.unfinished_promotion.locked().clone());
        let offsets_age_ms = Some(self.offsets_copied_at.locked().elapsed().as_millis() as u64);
        v1::Mirror { problems, offsets_age_ms, ..Default::default() }
    }

    pub(crate) async fn copy_definitions(
        &self,
        core: &Arc<Core>,
        name: &str,
        pass: Pass,
    ) -> Findings {
        let mut memory = self.definitions.lock().await;
        let copy = async {
            let link = Link::open(core, name).await?;
            let listed_at = core.now();
            let layout = link.layout(None).await?;
            // A new topic must find its denials in place.
            let run = Run::new(&link, Step::Security, pass);
            let mut found = run.finish(security::copy(&run, &layout).boxed()).await;
            let run = Run::new(&link, Step::Topics, pass);
            let of_topics = run.finish(topics::copy(&run, &layout).boxed()).await;
            if pass != Pass::Compare && failure(&of_topics, &[]).is_none() {
                *self.topics_listed_at.locked() = Some(listed_at);
            }
            found.extend(of_topics);
            let run = Run::new(&link, Step::Schemas, pass);
            found.extend(run.finish(schemas::copy(&run, &mut memory).boxed()).await);
            Ok(found)
        };
        self.publish(0, name, copy.boxed().await)
    }

    pub(crate) async fn copy_progress(&self, core: &Arc<Core>, name: &str, pass: Pass) -> Findings {
        let (rewinds, queues) = &mut *self.progress.lock().await;
        let copy = async {
            let link = Link::open(core, name).await?;
            let brokers = link.layout(Some(Vec::new())).await?;
            let run = Run::new(&link, Step::Offsets, pass);
            let mut found = run.finish(offsets::copy(&run, &brokers, rewinds).boxed()).await;
            if failure(&found, &[]).is_none() {
                *self.offsets_copied_at.locked() = Instant::now();
            }
            let run = Run::new(&link, Step::Queues, pass);
            found.extend(run.finish(queues::copy(&run, &brokers, queues).boxed()).await);
            Ok(found)
        };
        self.publish(1, name, copy.boxed().await)
    }

    fn publish(&self, slot: usize, mirror: &str, findings: Findings) -> Findings {
        let problems = match &findings {
            Ok(found) => {
                found.iter().filter(|omission| omission.is_problem()).map(Omission::text).collect()
            }
            Err(error) => vec![error.message.clone()],
        };
        let before = std::mem::replace(&mut self.problems.locked()[slot], problems.clone());
        if let Some(err) = problems.iter().find(|problem| !before.contains(problem)) {
            warn!(mirror, err, "a mirror cannot copy everything, retrying");
        }
        findings
    }
}

/// The first failure that concerns `topics`.
pub(crate) fn failure(found: &[Omission], topics: &[String]) -> Option<String> {
    found
        .iter()
        .find(|omission| omission.severity == Severity::Failure && omission.concerns(topics))
        .map(Omission::text)
}

/// Compiles one of a mirror's patterns.
pub(crate) fn pattern(what: &str, text: &str) -> Result<regex_lite::Regex, Error> {
    tidelog_core::coordinator::compile_pattern(text).map_err(|err| {
        Error::new(
            tidelog_types::ErrorCode::InvalidRegularExpression,
            format!("the pattern for {what} is not a regular expression: {err}"),
        )
    })
}
