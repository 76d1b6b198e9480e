//! Stops a node: transfers its leaderships, and leaves its logs ready for a quick start.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::future::{BoxFuture, join_all};
use futures_util::stream::{self, StreamExt};
use tidelog_types::Offset;
use tidelog_types::sync::{MutexExt, RwLockExt};
use tokio::time::{Instant, sleep_until, timeout, timeout_at};
use tracing::{debug, warn};

use super::{Node, maintenance, recycling};
use crate::replica::Replica;

/// How many replicas hand over or stop at once.
const CONCURRENCY_MAX: usize = 64;

/// The time that the transfers leave for stopping each replica.
const STOP_TIME_EACH: Duration = Duration::from_micros(400);

/// An active segment of this size is closed, so that the next start need not read it. Reading a
/// smaller one costs less than the fsyncs that close it.
const SEALED_BYTES_MIN: u64 = 1 << 20;

/// Keeps the deadlines of an unlimited shutdown from overflowing.
const TIMEOUT_MAX: Duration = Duration::from_secs(24 * 60 * 60);

impl Node {
    /// Transfers all leaderships and stops the replicas, waiting at most `within`. Then stops the
    /// node's tasks.
    pub async fn shutdown(&self, within: Duration) {
        if *self.shared.stopped.borrow() {
            return;
        }
        let begun = Instant::now();
        let mut replicas = self.close_to_new_replicas();
        replicas.sort_by_cached_key(|replica| replica.recovery_order());
        // A busy follower has never applied its whole log, so it cannot be sealed. Its next entry
        // starts a segment instead.
        for replica in
            replicas.iter().filter(|replica| replica.log.active_bytes() >= SEALED_BYTES_MIN)
        {
            replica.log.roll_below(Offset(u64::MAX));
        }
        let after = |share: f64| begun + within.min(TIMEOUT_MAX).mul_f64(share);
        let stop_time = STOP_TIME_EACH * replicas.len() as u32;
        let stop_share = stop_time.div_duration_f64(within.max(STOP_TIME_EACH)).clamp(0.3, 0.7);
        let orderly = async {
            self.hand_over_all(&replicas, after(1.0 - stop_share)).await;
            stream::iter(replicas.iter().rev())
                .for_each_concurrent(CONCURRENCY_MAX, |replica| {
                    self.stop_and_seal(replica, after(0.85))
                })
                .await;
        };
        let is_orderly = timeout(within, orderly).await.is_ok();
        if is_orderly {
            recycling::delete_all(&self.shared).await;
            maintenance::drain_journal(&self.shared, within.saturating_sub(begun.elapsed())).await;
        }
        // Write each log's commit index and last synced index, which may be only in memory.
        self.shared.votes.tick();
        let logs = self.shared.groups().values().map(|hosted| hosted.log()).collect();
        self.stop_tasks();
        if is_orderly {
            self.record_clean_shutdown(logs).await;
        } else {
            warn!(
                "shutdown timed out before all leaderships were transferred and all replicas had stopped"
            );
            tokio::spawn(join_all(replicas.iter().map(|replica| replica.stop())));
        }
    }

    /// Returns the open replicas. A replica that opens after this call is stopped at once.
    fn close_to_new_replicas(&self) -> Vec<Arc<Replica>> {
        self.shared.is_closing.store(true, Ordering::SeqCst);
        self.shared.replicas()
    }

    fn stop_tasks(&self) {
        self.shared.stopped.send_replace(true);
        self.shared.tasks.locked().abort_all();
        self.shared.peers.close();
        self.shared.groups.write_locked().clear();
    }

    /// Stops without notifying the peers, as in a crash.
    pub async fn abandon(&self) {
        let replicas = self.close_to_new_replicas();
        self.stop_tasks();
        join_all(replicas.iter().map(|replica| replica.stop())).await;
    }

    /// Starts no transfer after `until`. The remaining Raft groups are the least used, and fail over.
    async fn hand_over_all(&self, replicas: &[Arc<Replica>], until: Instant) {
        let live = self.live();
        // A peer may transfer a leadership here before it learns that this node is stopping.
        let (led, others): (Vec<_>, Vec<_>) =
            replicas.iter().partition(|replica| replica.leadership.borrow().ready);
        for replicas in [led, others] {
            let due = stream::iter(replicas).take_until(sleep_until(until));
            due.for_each_concurrent(CONCURRENCY_MAX, |replica| replica.hand_over(&live)).await;
        }
    }

    /// Stops a replica. Before `until`, also closes a large active segment with a checkpoint.
    fn stop_and_seal<'a>(&'a self, replica: &'a Replica, until: Instant) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            if Instant::now() >= until || replica.log.active_bytes() < SEALED_BYTES_MIN {
                return replica.stop().await;
            }
            let checkpoint = replica
                .raft
                .with_state_machine(|applier| Box::pin(std::future::ready(applier.checkpoint())));
            // openraft does not respond while it waits for the disk.
            let checkpoint = timeout_at(until, checkpoint).await;
            replica.stop().await;
            let Ok(Ok(checkpoint)) = checkpoint else { return };
            let log = Arc::clone(&replica.log);
            if let Err(err) =
                self.shared.blocking(move || log.seal(&checkpoint)).await.and_then(|sealed| sealed)
            {
                debug!(group = %replica.group, %err, "cannot close the active segment");
            }
        })
    }
}
