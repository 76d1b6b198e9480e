//! Builds a new manifest without damaged objects.
//!
//! For each offset, the leader takes the first of: an intact object of the old manifest, a new upload
//! from its own disk, and an object that only a listing shows. If there is none, the damaged object
//! stays in the manifest, so that readers keep getting an error instead of skipping its records.

use std::collections::BTreeSet;
use std::sync::Arc;

use tidelog_remote::{Folder, ObjectKind};
use tidelog_state::archive::{ObjectId, Row};
use tidelog_types::Offset;
use tracing::info;

use super::Leader;
use crate::tiering::inventory::{best_at, is_orphaned, origins};
use crate::tiering::store::{concurrently, damage};
use crate::tiering::{StoreError, failed};

impl Leader<'_> {
    pub(super) async fn repair(&mut self, damaged: &BTreeSet<ObjectId>) -> Result<(), StoreError> {
        let mut manifest = damage(self.remote().manifest(&self.partition.archive()).await)?
            .map(Arc::unwrap_or_clone)
            .unwrap_or_default();
        let compaction = self.partition.watermarks().progress.compaction;
        let mut end = self.upload_start().max(self.partition.local_start());
        if self.partition.archive().may_be_only_copy(self.log_start()) {
            manifest.compacted_to = manifest.compacted_to.max(compaction.tombstones_to);
        } else if compaction.to > Offset::ZERO {
            // A new upload may lack the tombstones for the values in older objects, so replace all.
            manifest.rows.clear();
            manifest.compacted_to = self.partition.compacted_to();
            end = end.max(compaction.to);
        }
        let known = self.readable_rows(std::mem::take(&mut manifest.rows)).await?;
        let mut listed = None;

        manifest.trim(self.log_start());
        while manifest.end() < end {
            let next = manifest.end();
            let later = known.get(known.partition_point(|row| row.extent.end <= next));
            let old = later.copied().filter(|row| row.extent.contains(next));
            let row = match old {
                Some(row) if !damaged.contains(&row.id) => row,
                _ if next >= self.partition.local_start() => {
                    let until = old.map(|row| row.extent.end).or(later.map(|row| row.extent.start));
                    self.put_records(next..until.unwrap_or(end)).await?
                }
                _ => {
                    if listed.is_none() {
                        listed = Some(self.unlisted_rows(&known).await?);
                    }
                    let listed = listed.as_deref().unwrap_or_default();
                    best_at(listed, next)
                        .or(old)
                        .ok_or_else(|| self.hole(next, listed.iter().chain(later)))?
                }
            };
            manifest.push(row);
        }
        self.rewrite = None;
        self.commit(manifest).await?;
        info!(group = %self.group(), "rebuilt the manifest of a partition");
        Ok(())
    }

    /// The data objects of `rows`. Damaged pages are skipped.
    async fn readable_rows(&self, rows: Vec<Row>) -> Result<Vec<Row>, StoreError> {
        let read = |row| async move {
            Ok(damage(self.cx.bucket.data_rows(self.group().partition, row).await)?
                .unwrap_or_default())
        };
        Ok(concurrently(rows.into_iter().map(read)).await?.concat())
    }

    /// The data objects in the store that belong to this log, but are not among `known`.
    async fn unlisted_rows(&self, known: &[Row]) -> Result<Vec<Row>, StoreError> {
        let known = BTreeSet::from_iter(known.iter().map(|row| row.id));
        let partition = self.group().partition;
        let adopted_end = self.partition.archive().adopted.map_or(0, |(end, _)| end.0);
        let mut steps = Vec::new();
        for origin in origins(&self.cx, &self.partition) {
            let is_own = origin == self.cx.bucket.origin(self.group().topic);
            for (id, size) in
                self.cx.bucket.ids(&Folder::partition(origin, partition, ObjectKind::Data)).await?
            {
                if !known.contains(&id)
                    && if is_own {
                        !is_orphaned(&self.partition, id).await?
                    } else {
                        id.number <= adopted_end
                    }
                {
                    steps.push(async move {
                        damage(self.cx.bucket.row_from_footer(origin, partition, (id, size)).await)
                    });
                }
            }
        }
        Ok(concurrently(steps.into_iter()).await?.into_iter().flatten().collect())
    }

    fn hole<'r>(&self, start: Offset, rows: impl Iterator<Item = &'r Row>) -> StoreError {
        let end = rows
            .map(|row| row.extent.start)
            .filter(|next| *next > start)
            .fold(self.partition.local_start(), Offset::min);
        failed(format_args!(
            "no object has the offsets {start} to {}: bring it back, or trim the partition to offset {end}",
            end.0 - 1
        ))
    }
}
