//! Replaces the archive of a compacted log, once most of it is superseded. With
//! `max.compaction.lag.ms` it does so after every compaction, so that erased values leave the store too.
//!
//! The leader uploads its whole log again, one object per step, and swaps all rows in one commit. It
//! reads past the compaction goal, so that every removed record has its successor in the new archive.

use std::cmp::Ordering;

use tidelog_state::archive::Manifest;
use tracing::info;

use super::{Leader, Step};
use crate::StoreError;

impl Leader<'_> {
    pub(super) async fn rewrite_step(&mut self) -> Result<Step, StoreError> {
        if self.rewrite.is_none() {
            self.rewrite = self.begin_rewrite().await?;
        }
        let Some(mut manifest) = self.rewrite.clone() else { return Ok(Step::Idle) };
        self.confirm().await?;
        let progress = self.partition.watermarks().progress;
        manifest.trim(progress.log_start);
        let end = self.upload_start().max(progress.compaction.to);
        if self.has_deleted_values(&manifest)
            || self.partition.archive().may_be_only_copy(progress.log_start)
        {
            // A tombstone may have vanished between the upload of its key's value and its own.
            self.rewrite = None;
            self.sweeper.note_failure();
            return Ok(Step::Idle);
        } else if manifest.end() < end {
            manifest.push(self.put_records(manifest.end()..end).await?);
            self.rewrite = Some(manifest.clone());
        }
        let goal = self.partition.watermarks().progress.compaction.to;
        if manifest.end() >= end.max(goal) && !self.has_deleted_values(&manifest) {
            self.commit(manifest).await?;
            self.rewritten_log_bytes = self.partition.log_bytes();
            self.rewrite = None;
            info!(group = %self.group(), bytes = self.partition.archive().extent.bytes, "replaced the archive of a compacted log");
        }
        Ok(Step::Worked)
    }

    async fn begin_rewrite(&self) -> Result<Option<Manifest>, StoreError> {
        let archive = self.partition.archive();
        let next = Manifest { compacted_to: self.partition.compacted_to(), ..Manifest::default() };
        let log_bytes = self.partition.log_bytes();
        let is_bloated = archive.extent.bytes / 2 > log_bytes;
        let config = self.cx.cluster.machine().topic_config(self.group().topic);
        let has_deadline = config.and_then(|config| config.compaction?.lag_max).is_some();
        if next.compacted_to.0 == 0
            || archive.may_be_only_copy(self.log_start())
            || (self.is_compacted() && !is_bloated && !has_deadline)
        {
            return Ok(None);
        }
        let current = self.remote().manifest(&archive).await?;
        let is_due = match next.compacted_to.cmp(&current.compacted_to) {
            Ordering::Greater => is_bloated || has_deadline || self.has_deleted_values(&current),
            // Tombstones and markers have expired since the last rewrite.
            Ordering::Equal => is_bloated && log_bytes < self.rewritten_log_bytes / 2,
            Ordering::Less => false,
        };
        Ok(is_due.then_some(next))
    }
}
