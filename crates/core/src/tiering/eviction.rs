//! Deletes the local segments that the object store has. Each replica decides by itself.

use std::time::Duration;

use tidelog_state::metadata::{TierMode, TierPolicy};
use tidelog_types::{Offset, canary};

use super::store::concurrently;
use super::worker::Worker;
use super::{StoreError, failed};

/// Which uploaded segments to evict.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Scope {
    /// Those beyond `local.retention.*`.
    Due,
    /// All that are closed.
    All,
}

impl Worker {
    pub(super) async fn evict(&self, scope: Scope) -> Result<(), StoreError> {
        let archive = self.partition.archive();
        let start = self.partition.local_start();
        let policy = self.policy();
        let allowed =
            if canary!(EvictsBeforeUpload) { Offset(u64::MAX) } else { archive.evictable_end };
        if policy.mode != TierMode::On
            || self.partition.segment_start(allowed) <= start
            || self.is_compacted()
        {
            return Ok(());
        }
        let wanted = match scope {
            Scope::Due => self.due(policy).await?.max(self.partition.damaged_to()),
            Scope::All => allowed,
        };
        let end = self.partition.segment_start(wanted.min(allowed));
        if end > start {
            // This broker must see the objects itself: its credentials or its mount may differ from the
            // leader's.
            self.cx.confirm_store().await?;
            let rows = self.remote().rows_in(&archive, start..end).await?;
            concurrently(
                rows.into_iter().map(|row| self.cx.bucket.check_size(self.group().partition, row)),
            )
            .await?;
            self.partition.evict(&archive, end).await;
        }
        Ok(())
    }

    /// The end of the segments beyond the local limits. The unfinished records and the deduplication
    /// window of a protected queue stay local.
    async fn due(&self, policy: TierPolicy) -> Result<Offset, StoreError> {
        let now = self.cx.core.now();
        let mut end = self.partition.segments_beyond(
            now,
            policy.local_retention,
            policy.local_retention_bytes,
        );
        let window_ms = self
            .cx
            .cluster
            .machine()
            .protected_queues(self.group().topic)
            .filter_map(|queue| queue.settings.dedup_window_ms)
            .max();
        if let Some(ms) = window_ms {
            end =
                end.min(self.partition.segments_beyond(now, Some(Duration::from_millis(ms)), None));
        }
        if end > self.partition.local_start() && self.partition.has_queues() {
            end = self
                .partition
                .queue_tables()
                .await
                .map_err(failed)?
                .retained_from()
                .map_or(end, |retained| retained.min(end));
        }
        Ok(end)
    }
}
