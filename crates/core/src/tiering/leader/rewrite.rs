//! Replaces the archive of a compacted log, once most of it is superseded.
//!
//! The leader uploads its whole log again, one object per step, and swaps all rows in one commit. It
//! reads past the compaction goal, so that every removed record has its successor in the new archive.

use tidelog_state::archive::Manifest;
use tracing::info;

use super::{Leader, Step};
use crate::tiering::StoreError;

impl Leader<'_> {
    pub(super) async fn rewrite_step(&mut self) -> Result<Step, StoreError> {
        if self.rewrite.is_none() {
            self.rewrite = self.begin_rewrite().await?;
        }
        let Some(mut manifest) = self.rewrite.clone() else { return Ok(Step::Idle) };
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
            self.rewrite = None;
            info!(group = %self.group(), bytes = self.partition.archive().extent.bytes, "replaced the archive of a compacted log");
        }
        Ok(Step::Worked)
    }

    async fn begin_rewrite(&self) -> Result<Option<Manifest>, StoreError> {
        let archive = self.partition.archive();
        let mut next = Manifest::default();
        next.compacted_to = self.partition.compacted_to();
        let is_bloated = archive.extent.bytes / 2 > self.partition.log_bytes();
        if next.compacted_to.0 == 0
            || archive.may_be_only_copy(self.log_start())
            || (self.is_compacted() && !is_bloated)
        {
            return Ok(None);
        }
        let current = self.remote().manifest(&archive).await?;
        let is_due = next.compacted_to > current.compacted_to
            && (is_bloated || self.has_deleted_values(&current));
        Ok(is_due.then_some(next))
    }
}
