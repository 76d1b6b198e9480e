//! Keeps the uploaded progress of queues from running ahead of its effects.
//!
//! A dead letter is in another partition, which uploads at its own times. So the leader captures the
//! progress, makes the possible targets upload their records, and only then *clears* the capture for its
//! manifests. Uploads of records never wait for that, so queues that dead-letter into each other cannot
//! deadlock.
//!
//! This module and `calls::flush` call each other, because flushing a queue first flushes its
//! dead-letter topics.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use tidelog_core::Core;
use tidelog_core::cluster::Cluster;
use tidelog_core::features::Internals;
use tidelog_queues::QueueRuntime;
use tidelog_queues::reach::dead_letter_topics;
use tidelog_raft::Partition;
use tidelog_state::queue::Tables;
use tidelog_types::sync::MutexExt;
use tidelog_types::{Offset, TopicId, Tree};
use tokio::time::{Instant, timeout};
use tracing::warn;

use crate::calls::flush::{Contents, flush_topics};
use crate::dead_letters::{has_effects, is_uploading};
use crate::store::Context;
use crate::worker::{Shared, Worker};
use crate::{StoreError, failed};

const TASK: &str = "upload of dead letters";

/// How long one step of a redrive waits for the store.
const REDRIVE_TIMEOUT: Duration = Duration::from_secs(3);

/// What the queues of a partition had finished at one time.
#[derive(Clone, Debug, Default)]
pub(crate) struct Capture {
    pub(crate) log_start: Offset,
    pub(crate) high_watermark: Offset,
    pub(crate) queues: Arc<Tables>,
}

impl Capture {
    pub(crate) async fn of(partition: &Partition) -> Result<Self, StoreError> {
        let log_start = partition.watermarks().progress.log_start;
        let queues = partition.queue_tables().await.map_err(failed)?;
        // A restore dates the tables by the record at this offset, which must be newer than they are.
        let high_watermark = partition.watermarks().progress.high_watermark;
        Ok(Self { log_start, high_watermark, queues })
    }
}

impl Worker {
    /// Whether a queue writes dead letters, so that its progress must wait for their upload.
    pub(crate) fn has_effects(&self) -> bool {
        has_effects(&self.cx.cluster.machine(), self.group().topic)
    }

    /// Clears changed progress once per upload interval, until the future is dropped.
    pub(crate) async fn keep_clearing(&self) {
        let mut cleared_at: Option<Instant> = None;
        let mut failures = 0;
        loop {
            if !self.has_effects() {
                let mut changes = self
                    .cx
                    .core
                    .runtime::<QueueRuntime>()
                    .topic_changes
                    .subscribe(self.group().topic);
                self.shared.cleared.locked().take();
                self.shared.leader_problems.record(TASK, Ok(()));
                while !self.has_effects() && changes.changed().await.is_ok() {}
            }
            self.pause(failures).await;
            if cleared_at.is_none_or(|time| time.elapsed() >= self.policy().upload_interval) {
                let cleared = clear(&self.cx, &self.partition, &self.shared).await;
                let cleared = self.shared.leader_problems.record(TASK, cleared);
                cleared_at = cleared.map(|()| Instant::now());
                failures = cleared.map_or(failures + 1, |()| 0);
            }
        }
    }
}

/// Clears the current progress of a partition, unless it is uploaded or needs no clearing.
pub(crate) fn clear<'a>(
    cx: &'a Context,
    partition: &'a Partition,
    shared: &'a Shared,
) -> BoxFuture<'a, Result<(), StoreError>> {
    async move {
        let topic = partition.group().topic;
        if !has_effects(&cx.cluster.machine(), topic) {
            shared.cleared.locked().take();
            return Ok(());
        }
        let capture = Capture::of(partition).await?;
        let archive = partition.archive();
        let machine = cx.cluster.machine();
        let has_progress =
            capture.queues.revision() != archive.queues_revision && is_uploading(&machine, topic);
        if has_progress || archive.manifest.is_some() && capture.log_start > archive.extent.start {
            let mut topics = BTreeSet::from_items(
                machine
                    .queues()
                    .on_topic(topic)
                    .flat_map(|queue| dead_letter_topics(&machine, queue)),
            );
            topics.retain(|topic| is_uploading(&machine, *topic));
            flush_topics(cx, topics, Contents::Records).await?;
            let mut cleared = shared.cleared.locked();
            cleared.take_if(|known| known.queues.revision() <= capture.queues.revision());
            cleared.get_or_insert(capture);
        }
        Ok(())
    }
    .boxed()
}

/// Uploads a queue that has taken dead letters back, before those are acked. A redrive continues during an
/// outage of the store.
pub async fn upload_redriven(core: &Arc<Core>, cluster: &Arc<Cluster>, topic: TopicId) {
    let Some(cx) = Context::of(core, cluster).filter(|_| is_uploading(&cluster.machine(), topic))
    else {
        return;
    };
    let flushed = timeout(REDRIVE_TIMEOUT, flush_topics(&cx, [topic].into(), Contents::All)).await;
    if let Err(err) = flushed.map_err(failed).flatten() {
        warn!(%err, "cannot upload redriven records, so a restore could lose them until the next upload");
    }
}
