//! Replaces records whose loss an operator has accepted with a gap, which readers skip.
//!
//! The gap is an ordinary data object with batches that have no records. So the manifest keeps its format,
//! and has no holes.

use std::ops::Range;

use tidelog_core::features::Internals;
use tidelog_remote::{Block, Folder, ObjectBuilder, ObjectKind};
use tidelog_state::archive::{Manifest, Row};
use tidelog_types::batch::{SharedBatch, gap_batches};
use tidelog_types::{Offset, Timestamp};
use tracing::warn;

use super::Leader;
use crate::listing::best_at;
use crate::restore::archived::Archived;
use crate::store::{concurrently, damage};
use crate::{StoreError, TieringRuntime};

impl Leader<'_> {
    /// Uploads a gap. Retention counts from `appended`, as it did for the lost records.
    pub(super) async fn put_gap(
        &self,
        offsets: Range<Offset>,
        appended: Timestamp,
    ) -> Result<Row, StoreError> {
        let batches = gap_batches(offsets.clone()).map(|batch| {
            let (bytes, start) = (batch.as_bytes().clone(), batch.info().base_offset);
            SharedBatch::new(bytes, start, self.term.to_leader_epoch()).appended_at(appended)
        });
        let mut object = ObjectBuilder::new(offsets.start);
        object.push(&Block::new(batches.collect(), Default::default()));
        let id = self.cx.new_id(offsets.end.0, self.term);
        let row = self.cx.bucket.put_data(self.group(), id, object).await?;
        warn!(group = %self.group(), from = %offsets.start, to = %offsets.end, "replaced lost records with a gap");
        Ok(row)
    }

    /// Replaces the missing and damaged objects of a restored archive with gaps, and returns those.
    pub(super) async fn bridge_damage(
        &self,
        found: &mut Archived,
    ) -> Result<Vec<Range<Offset>>, StoreError> {
        let intact = self.intact_rows(found).await?;
        let mut bridged = Manifest::default();
        bridged.trim(found.manifest.log_start);
        let mut gaps = Vec::new();
        for listed in &found.manifest.rows {
            while bridged.end() < listed.extent.end {
                let next = bridged.end();
                let row = best_at(&intact, next).filter(|row| row.extent.end <= listed.extent.end);
                if let Some(row) = row {
                    bridged.push(row);
                    continue;
                }
                let starts =
                    intact.iter().map(|row| row.extent.start).filter(|start| *start > next);
                let gap = next..starts.fold(listed.extent.end, Offset::min);
                bridged.push(self.put_gap(gap.clone(), listed.extent.last_append).await?);
                gaps.push(gap);
            }
        }
        found.manifest.rows = bridged.rows;
        Ok(gaps)
    }

    /// The data objects that can be read. Only a compacted topic is downloaded by its restore, so only its
    /// checksums are verified.
    async fn intact_rows(&self, found: &mut Archived) -> Result<Vec<Row>, StoreError> {
        let partition = self.group().partition;
        let (mut rows, damaged) = found.verify(&self.cx, partition).await?;
        for (page, _) in damaged.iter().filter(|(row, _)| row.is_page()) {
            rows.extend(self.rows_of_lost_page(page).await?);
        }
        rows.retain(|row| damaged.iter().all(|(damaged, _)| damaged.id != row.id));
        if !self.is_compacted() {
            return Ok(rows);
        }
        let verify = |row: Row| async move {
            let _memory = self.cx.core.runtime::<TieringRuntime>().objects.acquire().await;
            Ok(damage(self.cx.bucket.check_contents(partition, row).await)?.ok().map(|()| row))
        };
        Ok(concurrently(rows.into_iter().map(verify)).await?.into_iter().flatten().collect())
    }

    /// The listed data objects that end within a page.
    async fn rows_of_lost_page(&self, page: &Row) -> Result<Vec<Row>, StoreError> {
        let partition = self.group().partition;
        let mut steps = Vec::new();
        for origin in self.cx.cluster.machine().origins(self.group().topic) {
            let folder = Folder::partition(origin, partition, ObjectKind::Data);
            for (id, size) in self.cx.bucket.ids(&folder).await? {
                if page.extent.start.0 < id.number && id.number <= page.extent.end.0 {
                    steps.push(async move {
                        damage(self.cx.bucket.row_from_footer(origin, partition, (id, size)).await)
                    });
                }
            }
        }
        Ok(concurrently(steps.into_iter()).await?.into_iter().flatten().collect())
    }
}
