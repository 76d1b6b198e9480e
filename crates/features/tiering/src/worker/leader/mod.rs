//! Everything that a partition's leader does to its archive, one step at a time.
//!
//! Because the steps never overlap, garbage collection cannot see an upload of its own term that is
//! not committed yet.
//!
//! | Module | Job |
//! |---|---|
//! | `commit` | uploads a manifest, and replicates its name |
//! | `lineage` | refuses to supersede uploads that the log does not know |
//! | `upload` | uploads new records |
//! | `rewrite` | replaces the archive of a compacted log |
//! | `sweep` | deletes unreferenced objects |
//! | `healing` | replicates known damage, and starts its repair |
//! | `repair` | replaces damaged objects |
//! | `gaps` | replaces accepted damage with a gap |
//! | `proof` | finds the objects of a lost manifest by its checksum |
//! | `closing` | deletes the archive when tiering is turned off |
//! | `adoption` | fills a partition that is being restored |

mod adoption;
mod closing;
mod commit;
mod gaps;
mod healing;
mod lineage;
mod proof;
mod repair;
mod rewrite;
mod sweep;
mod upload;

use std::collections::BTreeSet;
use std::ops::Range;

use futures_util::FutureExt;
use tidelog_metadata::TierMode;
use tidelog_state::archive::{Manifest, ObjectId};
use tidelog_types::{Offset, Term};
use tokio::sync::mpsc;
use tokio::time::Instant;

use self::healing::Healer;
pub(crate) use self::repair::{Evidence, Loss};
use self::sweep::Sweeper;
use crate::worker::{Request, Worker};
use crate::{StoreError, failed};

/// A worker, during one term in which its replica leads.
#[derive(Debug, derive_more::Deref)]
pub(crate) struct Leader<'a> {
    #[deref(forward)]
    worker: &'a Worker,
    term: Term,
    /// The highest number of a manifest in the store, once it has been listed.
    listed: Option<u64>,
    /// The highest number of a manifest whose upload has failed in this term, and may still arrive.
    unconfirmed: Option<u64>,
    committed_at: Instant,
    /// The objects that will replace the archive of a compacted log.
    rewrite: Option<Manifest>,
    /// The size of the local log at the last rewrite of this term.
    rewritten_log_bytes: u64,
    sweeper: Sweeper,
    healer: Healer,
}

/// What an operator or a follower asks of a leader.
#[derive(Debug)]
pub(crate) enum Job {
    /// Upload all stable records.
    Flush,
    /// Replicate this replica's findings, and that the objects with these offsets are intact.
    RecordDamage(Vec<Range<Offset>>),
    /// Repair the known damage now.
    Heal,
    /// Rebuild the manifest, and replace these data objects.
    Repair(BTreeSet<ObjectId>, Evidence, Loss),
    /// Check that the leader may upload.
    Confirm,
    /// Supersede the uploads of another history.
    Overrule,
}

/// What a step has found.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    /// There may be more to do now.
    Worked,
    Idle,
}

impl<'a> Leader<'a> {
    pub(crate) fn new(worker: &'a Worker, term: Term) -> Self {
        Self {
            worker,
            term,
            listed: None,
            unconfirmed: None,
            committed_at: Instant::now(),
            rewrite: None,
            rewritten_log_bytes: u64::MAX,
            sweeper: Sweeper::new(&worker.cx),
            healer: Healer::default(),
        }
    }

    /// Runs until the future is dropped.
    pub(crate) async fn run(mut self, requests: &mut mpsc::Receiver<Request>) {
        let worker = self.worker;
        let problems = &worker.shared.leader_problems;
        let mut failures = 0;
        loop {
            let is_restoring = self.cx.cluster.refuse_restoring(self.group().topic).is_err();
            let step = if is_restoring {
                problems.record("restore", self.adopt().boxed().await)
            } else {
                let step = self.step().boxed().await;
                problems.record("upload", step.inspect_err(|err| self.suspect_manifest(err)))
            };
            failures = step.map_or(failures + 1, |_| 0);
            if step.is_none() {
                self.note_failure();
            }
            if is_restoring || !self.has_damage() {
                problems.record("repair", Ok(()));
            } else if self.is_healing_due() {
                problems.record("repair", self.heal().boxed().await);
            }
            if !is_restoring && self.is_sweep_due() {
                problems.record("garbage collection", self.sweep().boxed().await);
            }
            tokio::select! {
                biased;
                Some((job, reply)) = requests.recv() => {
                    let outcome = self.handle(job).boxed().await;
                    drop(reply.send(outcome.inspect_err(|_| self.note_failure())));
                }
                () = tokio::task::yield_now(), if step == Some(Step::Worked) => {}
                () = worker.pause(failures) => {}
            }
        }
    }

    /// A failed upload may have arrived.
    const fn note_failure(&mut self) {
        self.listed = None;
        self.sweeper.note_failure();
    }

    /// The only objects that an upload reads are the manifest and its pages, which a repair examines first.
    fn suspect_manifest(&self, err: &StoreError) {
        let end = self.partition.archive().extent.end;
        self.remote().note_damage(Offset(end.0.saturating_sub(1))..end, err);
    }

    async fn step(&mut self) -> Result<Step, StoreError> {
        let policy = self.policy();
        let archive = self.partition.archive();
        self.track_oldest(policy).await;
        self.rewrite.take_if(|_| policy.mode != TierMode::On);
        match (policy.mode, archive.manifest) {
            (TierMode::On, None) => self.open_archive().await?,
            (_, None) => return Ok(Step::Idle),
            (TierMode::Deleting, _) => self.close_archive().await?,
            // After losing the end of its log, this replica may have a manifest that ends before
            // its first segment. Uploads cannot continue until a repair lists the evicted records
            // again.
            _ if self.upload_start() < self.partition.local_start() => {
                self.repair(&BTreeSet::new(), Evidence::Checksum, Loss::Refused).await?
            }
            (TierMode::On, _) if self.is_upload_due(policy) => {
                self.upload().await?;
                self.rewrite_step().await?;
            }
            _ if archive.is_closing || self.is_manifest_outdated(policy).await? => {
                self.recommit().await?
            }
            (TierMode::On, _) => return self.rewrite_step().await,
            _ => return Ok(Step::Idle),
        }
        Ok(Step::Worked)
    }

    async fn handle(&mut self, job: Job) -> Result<(), StoreError> {
        match job {
            Job::Confirm => self.list_manifests().await.map(drop),
            _ if self.cx.cluster.refuse_restoring(self.group().topic).is_err() => {
                Err(failed("the topic is being restored"))
            }
            Job::Repair(damaged, evidence, loss) => self.repair(&damaged, evidence, loss).await,
            Job::Overrule => self.overrule().await,
            Job::RecordDamage(intact) => self.record_damage(&intact).await,
            Job::Heal => self.heal().await,
            Job::Flush if self.policy().mode != TierMode::On => Err(failed(
                "the topic does not upload: set remote.storage.enable=true and remote.log.copy.disable=false",
            )),
            Job::Flush => self.flush().await,
        }
    }
}
