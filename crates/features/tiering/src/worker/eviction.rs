//! Deletes the local segments whose objects have just been verified. Each replica decides by itself.

use std::ops::Range;
use std::time::Duration;

use tidelog_metadata::{TierMode, TierPolicy};
use tidelog_state::archive::{Archive, Row};
use tidelog_types::{Offset, canary};
use tokio::time::Instant;

use crate::intent::Intent;
use crate::worker::Worker;
use crate::worker::integrity::{damage_in, known_damage};
use crate::{StoreError, failed};

/// Which uploaded segments to evict.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Scope {
    /// Those beyond `local.retention.*`.
    Due,
    /// All that are closed.
    All,
}

/// The offsets below which each rule lets a replica evict.
#[derive(Clone, Copy, Debug, Default)]
struct Limits {
    /// The end of the segments beyond `local.retention.*`.
    retention: Offset,
    /// The end of the segments before the deduplication windows of protected queues.
    deduplication: Option<Offset>,
    /// The first unfinished record of a protected queue.
    unfinished: Option<Offset>,
    /// The end of the damaged segments. Only the store can serve those, so no queue keeps them local.
    damaged: Offset,
}

impl Limits {
    /// The offset below which segments are due, which is at most `evictable_end`.
    fn end(self, evictable_end: Offset) -> Offset {
        let needed = self.deduplication.into_iter().chain(self.unfinished);
        needed.fold(self.retention, Offset::min).max(self.damaged).min(evictable_end)
    }
}

impl Worker {
    /// Only verifications after `since` count, which is when the caller began to try.
    pub(crate) async fn evict(&self, scope: Scope, since: Instant) -> Result<(), StoreError> {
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
        let end = self.partition.segment_start(match scope {
            Scope::Due => self.limits(policy).await?.end(allowed),
            Scope::All => allowed,
        });
        if end > start {
            self.evict_verified(&archive, start..end, since).await?;
        }
        Ok(())
    }

    /// Evicts each segment of `offsets` as soon as its objects are verified, and stops at the first damage.
    async fn evict_verified(
        &self,
        archive: &Archive,
        offsets: Range<Offset>,
        since: Instant,
    ) -> Result<(), StoreError> {
        self.cx.confirm_store(Intent::Evict).await?;
        let rows = self.rows_to_evict(archive, offsets.clone()).await?;
        self.refuse_damaged_segment(&rows, offsets.clone(), since).await?;
        for row in rows {
            if self.policy().mode != TierMode::On {
                return Ok(());
            }
            if row.extent.end > self.partition.local_start() {
                self.confirm_object(row, since).await?;
            }
            self.evict_below(archive, row.extent.end.min(offsets.end)).await?;
        }
        // Retention may have passed the offsets that no object has.
        self.evict_below(archive, offsets.end).await
    }

    /// Fails if the first segment of `offsets` still has known damage, so that a retry does not download its
    /// other objects.
    async fn refuse_damaged_segment(
        &self,
        rows: &[Row],
        offsets: Range<Offset>,
        since: Instant,
    ) -> Result<(), StoreError> {
        let first = known_damage(&self.partition).within(offsets.clone()).iter().next();
        let first =
            first.filter(|first| self.partition.segment_start(first.start) <= offsets.start);
        let Some(Range { start, .. }) = first else { return Ok(()) };
        if let Some(row) = rows.iter().find(|row| row.extent.contains(start)) {
            self.confirm_object(*row, since).await?;
        }
        damage_in(&self.partition, start..start.next()).map_or(Ok(()), Err)
    }

    async fn rows_to_evict(
        &self,
        archive: &Archive,
        offsets: Range<Offset>,
    ) -> Result<Vec<Row>, StoreError> {
        let rows = self.stored_rows(archive, std::slice::from_ref(&offsets)).await;
        let rows = rows.inspect_err(|err| {
            self.remote().note_damage(offsets.start..offsets.start.next(), err);
        })?;
        if !canary!(EvictsBeforeUpload) {
            assert!(offsets.end <= archive.extent.end, "evicted offsets are in the manifest");
            let retained = offsets.start.max(archive.extent.start)..offsets.end;
            // The rows come from the store, so a hole among them is an error and not a panic.
            if let Some(offset) =
                first_missing(retained, rows.iter().map(|row| row.extent.start..row.extent.end))
            {
                return Err(failed(format_args!("cannot evict offset {offset}: no object has it")));
            }
        }
        Ok(rows)
    }

    /// Evicts the segments that end by `verified_end`. The downloads took time, so this looks at the store's
    /// custody and at the known damage again.
    async fn evict_below(&self, archive: &Archive, verified_end: Offset) -> Result<(), StoreError> {
        let offsets = self.partition.local_start()..self.partition.segment_start(verified_end);
        if offsets.is_empty() {
            return Ok(());
        }
        self.cx.confirm_store(Intent::Evict).await?;
        if let Some(err) = damage_in(&self.partition, offsets.clone()) {
            return Err(err);
        }
        if self.policy().mode == TierMode::On && !self.is_compacted() {
            self.partition.evict(archive, offsets.end).await;
        }
        Ok(())
    }

    async fn limits(&self, policy: TierPolicy) -> Result<Limits, StoreError> {
        let now = self.cx.core.now();
        let window_ms = self
            .cx
            .cluster
            .machine()
            .protected_queues(self.group().topic)
            .filter_map(|queue| queue.settings.dedup_window_ms)
            .max();
        let beyond = |age, bytes| self.partition.segments_beyond(now, age, bytes);
        let mut limits = Limits {
            retention: beyond(policy.local_retention, policy.local_retention_bytes),
            deduplication: window_ms.map(|ms| beyond(Some(Duration::from_millis(ms)), None)),
            unfinished: None,
            damaged: self.partition.damaged_to(),
        };
        if limits.end(limits.retention) > self.partition.local_start()
            && self.partition.has_queues()
        {
            limits.unfinished =
                self.partition.queue_tables().await.map_err(failed)?.retained_from();
        }
        Ok(limits)
    }
}

/// The first of `offsets` that is in none of `objects`, which are sorted.
fn first_missing(
    offsets: Range<Offset>,
    objects: impl Iterator<Item = Range<Offset>>,
) -> Option<Offset> {
    let next = objects
        .fold(offsets.start, |next, object| if object.contains(&next) { object.end } else { next });
    (next < offsets.end).then_some(next)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn eviction_spares_what_queues_need_and_what_is_not_uploaded() {
        // Retention, deduplication, unfinished, damaged, and the result with 100 offsets uploaded.
        for (retention, deduplication, unfinished, damaged, end) in [
            (0, None, None, 0, 0),
            (50, None, None, 0, 50),
            (150, None, None, 0, 100),
            (50, Some(30), Some(40), 0, 30),
            (50, Some(30), Some(0), 0, 0),
            (50, Some(70), Some(80), 0, 50),
            (50, Some(30), Some(20), 60, 60),
            (0, None, None, 150, 100),
        ] {
            let limits = Limits {
                retention: Offset(retention),
                deduplication: deduplication.map(Offset),
                unfinished: unfinished.map(Offset),
                damaged: Offset(damaged),
            };
            assert_eq!(limits.end(Offset(100)), Offset(end), "{limits:?}");
        }
    }

    #[test]
    fn a_hole_is_found_before_between_and_after_the_objects() {
        let offsets = |range: Range<u64>| Offset(range.start)..Offset(range.end);
        for (wanted, missing) in [
            (10..30, None),
            (15..25, None),
            (5..5, None),
            (9..30, Some(9)),
            (10..40, Some(30)),
            (31..41, Some(40)),
        ] {
            let objects = [10..20, 20..30, 31..40].into_iter().map(offsets);
            assert_eq!(first_missing(offsets(wanted), objects), missing.map(Offset));
        }
    }
}
