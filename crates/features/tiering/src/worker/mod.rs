//! The task of one tiered replica. It always evicts, and changes the archive while the replica leads.

mod copies;
pub(crate) mod eviction;
pub(crate) mod integrity;
pub(crate) mod leader;
pub(crate) mod upload_order;

use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::{BoxFuture, join3};
use tidelog_core::cluster::hosted::can_serve;
use tidelog_core::features::Internals;
use tidelog_metadata::TierPolicy;
use tidelog_raft::{DiskSpace, Partition};
use tidelog_remote::RemoteLog;
use tidelog_types::sync::MutexExt;
use tidelog_types::{Offset, RaftGroupId, Timestamp, canary};
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, sleep};
use tracing::debug;

use crate::problems::Problems;
use crate::store::Context;
use crate::worker::eviction::Scope;
use crate::worker::integrity::Verdicts;
use crate::worker::leader::{Job, Leader};
use crate::worker::upload_order::Capture;
use crate::{StoreError, TieringRuntime};

/// How often a worker looks for work.
const INTERVAL: Duration = Duration::from_millis(500);
/// The longest pause after failures.
const BACKOFF_MAX: Duration = Duration::from_secs(10);
const JOBS_MAX: usize = 4;

/// An operator's job for the leader, and the channel for its result.
pub(crate) type Request = (Job, oneshot::Sender<Result<(), StoreError>>);

/// A tiered replica.
#[derive(Debug)]
pub(crate) struct Worker {
    pub(crate) cx: Context,
    pub(crate) partition: Partition,
    pub(crate) shared: Arc<Shared>,
}

/// What other tasks can see and ask of a worker.
#[derive(Debug)]
pub(crate) struct Shared {
    pub(crate) requests: mpsc::Sender<Request>,
    /// The problems of every replica, and those that end with the leadership.
    pub(crate) problems: Problems,
    pub(crate) leader_problems: Problems,
    pub(crate) oldest: Mutex<Option<Oldest>>,
    /// The last progress of the queues whose dead letters are uploaded.
    pub(crate) cleared: Mutex<Option<Capture>>,
    pub(crate) verdicts: Verdicts,
}

/// The oldest record that a leader has not uploaded.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Oldest {
    pub(crate) offset: Offset,
    pub(crate) appended: Option<Timestamp>,
    /// Its age at `seen_at`. From then on it ages by monotonic time, so a wrong clock cannot delay its
    /// upload by more than one interval.
    pub(crate) age_then: Duration,
    pub(crate) seen_at: Instant,
}

impl Oldest {
    pub(crate) fn age(self) -> Duration {
        self.age_then + self.seen_at.elapsed()
    }
}

impl Worker {
    /// Registers the worker, and returns its task.
    pub(crate) fn start(cx: Context, partition: Partition) -> BoxFuture<'static, ()> {
        let (requests, mailbox) = mpsc::channel(JOBS_MAX);
        let shared = Arc::new(Shared {
            requests,
            problems: Problems::of(partition.group()),
            leader_problems: Problems::of(partition.group()),
            oldest: Mutex::default(),
            cleared: Mutex::default(),
            verdicts: Verdicts::default(),
        });
        cx.core
            .runtime::<TieringRuntime>()
            .workers
            .locked()
            .insert(partition.group(), Arc::clone(&shared));
        let worker = Self { cx, partition, shared };
        async move {
            _ = join3(worker.keep_evicting(), worker.watch_damage(), worker.lead(mailbox)).await
        }
        .boxed()
    }

    /// A handle to the running worker of a replica.
    pub(crate) fn find(cx: &Context, group: RaftGroupId) -> Option<Self> {
        let shared = cx.core.runtime::<TieringRuntime>().workers.locked().get(&group).cloned()?;
        let partition = cx.cluster.hosted.find(group)?.partition()?.clone();
        Some(Self { cx: cx.clone(), partition, shared })
    }

    pub(crate) fn group(&self) -> RaftGroupId {
        self.partition.group()
    }

    pub(crate) fn remote(&self) -> &Arc<RemoteLog> {
        self.partition.remote().expect("the broker has an object store")
    }

    pub(crate) fn policy(&self) -> TierPolicy {
        self.cx.cluster.machine().tier_policy(self.group().topic)
    }

    pub(crate) fn log_start(&self) -> Offset {
        self.partition.watermarks().progress.log_start
    }

    pub(crate) fn is_compacted(&self) -> bool {
        self.cx
            .cluster
            .machine()
            .topic_config(self.group().topic)
            .is_none_or(|config| config.compaction.is_some())
    }

    /// Whether the disk will soon reject records.
    pub(crate) fn is_short_of_space(&self) -> bool {
        let node = &self.cx.cluster.node;
        node.space() != DiskSpace::Enough
            || node
                .free_bytes()
                .is_some_and(|free| free / 2 < self.cx.core.config.storage.free_min.0)
    }

    /// Waits for the next attempt, for longer after `failures` in a row.
    pub(crate) async fn pause(&self, failures: u32) {
        match failures {
            0 => self.cx.cluster.node.ticker().tick(INTERVAL).await,
            _ => sleep(INTERVAL.saturating_mul(failures).min(BACKOFF_MAX)).await,
        }
    }

    async fn keep_evicting(&self) {
        let mut failures = 0;
        let mut since = Instant::now();
        loop {
            self.pause(failures).await;
            if failures == 0 {
                since = Instant::now();
            }
            let scope = if self.is_short_of_space() { Scope::All } else { Scope::Due };
            let evicted =
                self.shared.problems.record("eviction", self.evict(scope, since).boxed().await);
            failures = evicted.map_or(failures + 1, |()| 0);
        }
    }

    /// Runs beside the eviction and the leader's steps, which can wait for the store or a quorum for long.
    async fn watch_damage(&self) {
        let mut lacking = Default::default();
        let mut failures = 0;
        loop {
            self.pause(failures).await;
            self.release_snapshots(&mut lacking).boxed().await;
            let reported = self.report_damage().boxed().await.inspect_err(|err| {
                debug!(group = %self.group(), %err, "cannot report damage to the leader");
            });
            failures = reported.map_or(failures + 1, |()| 0);
        }
    }

    async fn lead(&self, mut requests: mpsc::Receiver<Request>) {
        let mut leadership = self.partition.leadership();
        loop {
            let term = tokio::select! {
                biased;
                term = leadership.wait_for(can_serve).map(|now| now.map(|now| now.term)) => term,
                // The caller saw this replica lead. Dropping its job makes it look for the new leader.
                Some(_) = requests.recv() => continue,
            };
            let Ok(term) = term else { return };
            let deposed = leadership.wait_for(|now| {
                (now.term != term || now.role != tidelog_raft::Role::Leader)
                    && !canary!(SweepNotFenced)
            });
            tokio::select! {
                biased;
                is_closed = deposed.map(|now| now.is_err()) => if is_closed { return },
                () = Leader::new(self, term).run(&mut requests).boxed() => {}
                () = self.keep_clearing().boxed() => {}
            }
            self.shared.leader_problems.clear();
            *self.shared.oldest.locked() = None;
            *self.shared.cleared.locked() = None;
        }
    }
}
