//! Drives log compaction.
//!
//! A partition's leader chooses the offset up to which the log should be compacted, and replicates
//! it through Raft. We call that offset the compaction goal. Each replica then compacts its own log
//! up to the goal. A node compacts one log at a time, at a limited rate.
//!
//! The retention period of tombstones starts only after every replica has reported that it
//! compacted past them. A replica that is down or lagging therefore keeps tombstones from being
//! removed, so it can never miss a deletion.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tidelog_log::{self as log, CompactLimits, CompactReport, CompactStep, Compacted, Log};
use tidelog_state::partition::{Closed, Command, Compaction, CompactionPolicy, Goal};
use tidelog_types::sync::MutexExt;
use tidelog_types::{CollectTree, NodeId, Offset, Timestamp};
use tokio::time::{sleep, timeout};
use tracing::{debug, info, warn};

use super::{Kind, Shared};
use crate::link::read_log::LogStream;
use crate::partition::Partition;
use crate::partition::settings::LatestConfigs;
use crate::store::machines::Progress;
use crate::store::space_budget::{Reservation, Work};
use crate::store::suspect::Suspect;
use crate::throttle::Throttle;

/// The number of log bytes that compaction reads at a time.
const STEP_BYTES: usize = 512 * 1024;

/// The maximum decompressed size of a batch that compaction rewrites. Larger batches are left
/// unchanged. Compacting a log takes about three times this much memory, plus the memory for the
/// map of record keys.
pub const COMPACT_DECOMPRESS_BYTES_MAX: usize = 16 * 1024 * 1024;

/// For how many cleaning intervals a log that awaits compaction may be idle before the leader appends
/// an entry to it. That is 30 s by default.
const IDLE_INTERVALS: u32 = 3;

/// How long the leader waits for a compaction command to commit.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(1);

/// Merging delays the deletion of a record by at most `retention.ms` divided by this.
const WINDOWS_PER_RETENTION: u32 = 10;

/// The settings of log compaction.
#[derive(Clone, Copy, Debug)]
pub struct CompactionConfig {
    /// The maximum bytes per second that compaction reads. 0 disables compaction.
    pub rate_max: u64,
    /// The maximum size, in bytes, of the map of record keys that compaction builds. If the keys
    /// don't fit, they are sorted on disk.
    pub keys_bytes_max: usize,
}

impl Default for CompactionConfig {
    fn default() -> Self {
        Self { rate_max: 50 * 1024 * 1024, keys_bytes_max: 64 * 1024 * 1024 }
    }
}

/// Whether all replicas of a partition have compacted up to an offset.
enum ReplicaProgress {
    /// All of them have.
    Compacted,
    /// At least one replica has not compacted that far yet.
    Lagging,
    /// Some replicas are down or did not respond, so their progress is unknown.
    Unknown,
}

/// The bytes and records that compaction has removed since the node started.
#[derive(Debug, Default)]
pub(super) struct Counters {
    pub(super) bytes: AtomicU64,
    pub(super) records: AtomicU64,
}

/// Runs compaction until the node stops.
pub(super) async fn compact(shared: Arc<Shared>) {
    if shared.config.compacting.rate_max == 0 {
        return std::future::pending().await;
    }
    loop {
        sleep(shared.config.clean_every).await;
        let hosted: Vec<_> = shared.groups().values().cloned().collect();
        let configs = shared.latest_configs();
        for group in hosted {
            let Kind::Partition(partition) = &group.kind else { continue };
            if let Some(policy) = partition.config().compaction {
                shared.lead_compaction(partition, &policy, &configs).await;
            }
            // Compact even if the topic's compaction has since been turned off: once the leader has
            // committed an offset to compact up to, every replica must reach it.
            if partition.progress.borrow().compaction.to > Offset::ZERO {
                shared.compact_log(partition, &configs).await;
                shared.release_compacted(partition).await;
            }
        }
    }
}

impl Shared {
    /// If compaction is due, replicates a command that raises the offset up to which the replicas
    /// compact their logs. Does nothing on a follower.
    async fn lead_compaction(
        &self,
        partition: &Partition,
        policy: &CompactionPolicy,
        configs: &LatestConfigs,
    ) {
        let Some(now) = partition.cleaned_at() else { return };
        let Progress { compaction: state, high_watermark, log_start, .. } =
            *partition.progress.borrow();
        // The records of an open transaction must not supersede anything, because it may abort.
        let decided = partition.transactions().decided_end(high_watermark);
        let mut closed = closed(&partition.replica.log);
        let cleanable = configs.cleanable(partition, decided);
        closed.retain(|segment| segment.end <= cleanable);
        // No further write can raise the dirty ratio of a full partition.
        let eager = CompactionPolicy { dirty_permille_min: 0, ..*policy };
        let to = state.due(partition.reached_size_limit().map_or(policy, |_| &eager), now, &closed);
        let mature_to = self.check_replicas(partition, &state, now).await;
        let tombstones_to = state
            .tombstones_due(policy, now)
            .filter(|end| partition.archive().releases_tombstones(log_start, *end));
        if to.is_none() && mature_to.is_none() && tombstones_to.is_none() {
            return;
        }
        // Compaction is irreversible, so first confirm with the latest metadata that the topic's
        // compaction policy has not changed.
        if configs.of(partition).await.is_none_or(|configs| configs.compaction != Some(*policy)) {
            return;
        }
        let or_zero = Option::unwrap_or_default;
        let goal = Goal {
            to: or_zero(to),
            mature_to: or_zero(mature_to),
            tombstones_to: or_zero(tombstones_to),
        };
        let group = partition.group();
        match timeout(REQUEST_TIMEOUT, partition.command(Command::Compact(goal))).await {
            Ok(Ok(())) => debug!(%group, ?goal, "told the replicas how far to compact their logs"),
            // The next compaction round retries, here or on the partition's next leader.
            Ok(Err(err)) => {
                debug!(%group, %err, "cannot tell the replicas how far to compact their logs")
            }
            Err(_) => {
                debug!(%group, "timed out while telling the replicas how far to compact their logs")
            }
        }
    }

    /// Asks the replicas for their progress if the leader could act on it, and returns the
    /// [`Goal::mature_to`] to replicate.
    async fn check_replicas(
        &self,
        partition: &Partition,
        state: &Compaction,
        now: Timestamp,
    ) -> Option<Offset> {
        let is_idle = self.is_idle(&partition.replica.log, now);
        let may_lag = *partition.compacted_everywhere.locked() < state.to;
        if state.to_mature().is_none() && !(is_idle && may_lag) {
            return None;
        }
        match self.has_compacted(partition, state.to).await {
            ReplicaProgress::Compacted => {
                *partition.compacted_everywhere.locked() = state.to;
                state.to_mature()
            }
            // A replica can compact its active segment only after rolling it, and rolls it only
            // when the next entry arrives. An idle partition gets no new entries, so append one: a
            // compaction command for offset 0, which changes nothing else.
            ReplicaProgress::Lagging => is_idle.then_some(Offset::ZERO),
            ReplicaProgress::Unknown => None,
        }
    }

    fn is_idle(&self, log: &Log, now: Timestamp) -> bool {
        log.log_tail().append_time <= now.saturating_sub(self.config.clean_every * IDLE_INTERVALS)
    }

    /// Checks whether every replica has compacted its log up to `to`.
    async fn has_compacted(&self, partition: &Partition, to: Offset) -> ReplicaProgress {
        if !partition.config().is_settled {
            return ReplicaProgress::Unknown;
        }
        // Check the leader's own log first. It may be behind too, because it cannot compact its
        // active segment until the next entry rolls it.
        if partition.replica.log.compacted().to < to {
            return ReplicaProgress::Lagging;
        }
        let status = partition.raft_status();
        let others: BTreeSet<NodeId> =
            status.voters.into_iter().chain(status.learners).collect_tree();
        // Don't wait for a dead replica, which would delay the compaction of all other partitions.
        if !others.is_subset(&self.peers.live()) {
            return ReplicaProgress::Unknown;
        }
        for node in others.into_iter().filter(|node| *node != self.config.node) {
            match self.log_header(partition, node).await {
                Some(other) if other.compacted_to >= to => {}
                Some(_) => return ReplicaProgress::Lagging,
                None => return ReplicaProgress::Unknown,
            }
        }
        ReplicaProgress::Compacted
    }

    /// Requests no entries from another replica. The response header says how far it has compacted.
    pub(super) async fn log_header(
        &self,
        partition: &Partition,
        node: NodeId,
    ) -> Option<LogStream> {
        LogStream::header(&self.peers.get(node), partition.group()).await
    }

    /// Compacts a partition's closed segments up to the offset that the leader has committed for
    /// compaction.
    async fn compact_log(&self, partition: &Partition, configs: &LatestConfigs) {
        let log = Arc::clone(&partition.replica.log);
        let state = partition.progress.borrow().compaction;
        log.roll_below(state.to);
        let done = log.compacted();
        let closed_to = log.segments().last().map_or(Offset::ZERO, |last| last.base_offset);
        let to = state.to.min(closed_to).max(done.to);
        let tombstones_to = state.tombstones_to.min(to).max(done.tombstones_to);
        let goal = Compacted { to, tombstones_to };
        let limits = CompactLimits {
            keys_bytes_max: self.config.compacting.keys_bytes_max,
            inflate_bytes_max: COMPACT_DECOMPRESS_BYTES_MAX,
        };
        let window =
            configs.topic_retention(partition).map(|retention| retention / WINDOWS_PER_RETENTION);
        let pass = log::Compaction::new(log, goal, limits).with_merge_window(window);
        if !pass.has_work() {
            return;
        }
        let group = partition.group();
        match self.run_pass(pass, self.budget.open(group, Work::Compaction)).await {
            Ok(report) => {
                self.compacted.bytes.fetch_add(report.freed, Ordering::Relaxed);
                self.compacted.records.fetch_add(report.removed, Ordering::Relaxed);
                let CompactReport { read, freed, removed: records, .. } = report;
                info!(%group, offset = %to, records, read, bytes = freed, "log was compacted");
            }
            // The log was truncated, purged or repaired during the pass, or the disk has no room. The
            // next round starts over.
            Err(err) if err.kind() == log::ErrorKind::Retry => {}
            Err(err) => {
                Suspect::report(&self.scrubber.suspects, group, &err);
                warn!(%group, %err, "compaction failed");
            }
        }
    }

    async fn run_pass(
        &self,
        mut pass: log::Compaction,
        mut space: Reservation,
    ) -> Result<CompactReport, log::Error> {
        let throttle = Throttle::new(self.config.compacting.rate_max);
        loop {
            let fits = space.resize(pass.bytes_needed()).is_ok();
            let step = move || {
                let may_continue = fits || pass.keep_keys_in_memory();
                let stepped =
                    if may_continue { pass.step(STEP_BYTES) } else { Err(log::Error::Full) };
                (pass, stepped)
            };
            let stepped = self.blocking(step).await;
            let (back, stepped) = stepped.map_err(log::Error::io("compact", "log"))?;
            pass = back;
            match stepped? {
                CompactStep::Over(report) => return Ok(report),
                CompactStep::Read(bytes) => {
                    if let Some(throttle) = &throttle {
                        throttle.pay(bytes).await;
                    }
                }
            }
        }
    }
}

fn closed(log: &Log) -> Vec<Closed> {
    let mut segments = log.segments();
    // The last segment is the active one.
    segments.pop();
    let closed = segments.into_iter().map(|segment| Closed {
        end: segment.end_offset,
        bytes: segment.bytes,
        append_time: segment.append_time,
    });
    closed.collect()
}

/// Rolls the active segment if it is older than the topic's configuration allows. Returns whether it
/// might be that old.
pub(super) async fn roll(shared: &Shared, partition: &Partition, now: Timestamp) -> bool {
    let config = partition.config();
    let lag_max = config.compaction.and_then(|policy| policy.lag_max);
    let age = lag_max.map_or(config.segment_age, |lag| lag.min(config.segment_age));
    let log = Arc::clone(&partition.replica.log);
    if !log.may_roll_after(age, now) {
        return false;
    }
    let roll = move || log.roll_after(age, now);
    let rolled = shared.blocking(roll).await;
    if let Err(err) = rolled.and_then(|rolled| rolled.map_err(io::Error::other)) {
        debug!(group = %partition.group(), %err, "cannot roll the active segment");
    }
    true
}
