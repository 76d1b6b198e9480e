//! Builds a new manifest without damaged objects.
//!
//! For each offset, the leader takes the first of: an intact object of the old manifest, a new upload from
//! its own disk, from a follower's disk or from the intact blocks of the damaged object, and a listed object
//! for which there is [`Evidence`]. A damaged object stays in the manifest for the offsets that have no
//! copy, so that readers keep getting an error instead of other records or none, until an operator accepts
//! its [`Loss`].

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;

use tidelog_remote::{Folder, ObjectKind};
use tidelog_state::archive::{Extent, ObjectId, Row};
use tidelog_types::{ErrorCode, Offset, Tree};
use tracing::info;

use super::Leader;
use super::proof::prove;
use crate::listing::{best_at, is_orphaned, origins};
use crate::problems::missing_records;
use crate::store::{concurrently, damage};
use crate::worker::copies::{Copies, Source};
use crate::{StoreError, call_failed, failed};

/// What a repair needs before it uses an object that only a listing shows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Evidence {
    /// The checksum of the lost manifest or page.
    Checksum,
    /// Only that the object has the right offsets.
    Listing,
}

/// Whether records that cannot be recovered become a gap.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Loss {
    Refused,
    Accepted,
}

impl Leader<'_> {
    pub(super) async fn repair(
        &mut self,
        damaged: &BTreeSet<ObjectId>,
        evidence: Evidence,
        loss: Loss,
    ) -> Result<(), StoreError> {
        self.confirm().await?;
        if loss == Loss::Accepted || evidence == Evidence::Listing {
            self.refuse_while_restorable()?;
        }
        let archive = self.partition.archive();
        let mut manifest = damage(self.remote().manifest(&archive).await)?
            .map(Arc::unwrap_or_clone)
            .unwrap_or_default();
        if let Some((id, _)) = archive.manifest
            && manifest.rows.is_empty()
        {
            manifest.rows = self.proven_rows(id, archive.extent).await?;
        }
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
        // Otherwise the leader has every record, and a follower may have compacted its log differently.
        let copies = if archive.may_be_only_copy(self.log_start()) {
            self.survey_copies().await
        } else {
            Copies::default()
        };

        manifest.trim(self.log_start());
        while manifest.end() < end {
            let next = manifest.end();
            let later = known.get(known.partition_point(|row| row.extent.end <= next));
            let old = later.copied().filter(|row| row.extent.contains(next));
            if let Some(row) = old.filter(|row| !damaged.contains(&row.id)) {
                manifest.push(row);
                continue;
            }
            let until = old.map(|row| row.extent.end).or(later.map(|row| row.extent.start));
            let until = until.unwrap_or(end);
            if let Some(row) = self.put_copy(next..until, old.is_some(), &copies).await? {
                manifest.push(row);
                continue;
            }
            let starts = copies.starts().chain([self.partition.local_start()]);
            let uncopied = next..starts.filter(|start| *start > next).fold(until, Offset::min);
            let row = match old {
                Some(row) if loss == Loss::Accepted => {
                    copies.require_all(&uncopied)?;
                    self.put_gap(uncopied, row.extent.last_append).await?
                }
                Some(mut row) => {
                    row.extent.end = uncopied.end;
                    row
                }
                None => {
                    if listed.is_none() {
                        listed = Some(self.unlisted_rows(&known).await?);
                    }
                    let listed = listed.as_deref().unwrap_or_default();
                    let Some(row) = best_at(listed, next) else {
                        let starts = listed.iter().map(|row| row.extent.start);
                        let end =
                            starts.filter(|start| *start > next).fold(uncopied.end, Offset::min);
                        manifest.push(self.fill_hole(next..end, loss, &copies).await?);
                        continue;
                    };
                    // Beyond the archive's end, the log has lost the command that had the checksum.
                    if evidence == Evidence::Checksum && next < archive.extent.end {
                        return Err(failed(format_args!(
                            "no checksum ties object {} to the log: if no copy of this cluster has used the store, run `tidelog remote check --repair --trust-listing`",
                            row.id
                        )));
                    }
                    row
                }
            };
            manifest.push(row);
        }
        let is_kept = |id: &ObjectId| manifest.rows.iter().any(|row| row.id == *id);
        let old_ids = BTreeSet::from_items(known.iter().map(|row| row.id));
        let is_unchanged = manifest.rows.iter().all(|row| old_ids.contains(&row.id));
        if !damaged.is_empty() && damaged.iter().all(is_kept) && is_unchanged {
            return Ok(());
        }
        self.rewrite = None;
        self.commit(manifest).await?;
        info!(group = %self.group(), "rebuilt the manifest of a partition");
        Ok(())
    }

    /// Uploads the first of `offsets` again. Returns `None` if no copy of them is intact.
    async fn put_copy(
        &self,
        offsets: Range<Offset>,
        has_object: bool,
        copies: &Copies,
    ) -> Result<Option<Row>, StoreError> {
        let is_local = offsets.start >= self.partition.local_start();
        let mut sources = Vec::from_iter(is_local.then_some(Source::Disk));
        // Beyond the archive's end, a leader that lacks records restores its log first.
        if offsets.start < self.partition.archive().extent.end {
            sources.extend(copies.having(offsets.start));
        }
        sources.extend(has_object.then_some(Source::Store));
        let mut failure = None;
        for source in sources {
            match self.put_from(source, offsets.clone()).await? {
                Ok(row) => return Ok(Some(row)),
                Err(error) if has_object && error.error_code() == Ok(ErrorCode::CorruptMessage) => {
                }
                Err(error) => failure = Some(error),
            }
        }
        failure.map_or(Ok(None), |error| Err(call_failed(error)))
    }

    /// A gap or an unproven object would let the other replicas evict the only copies of the records.
    fn refuse_while_restorable(&self) -> Result<(), StoreError> {
        missing_records(&self.partition).map_or(Ok(()), |missing| Err(failed(missing)))
    }

    /// The data objects of a lost manifest or page, if the disk lacks their records and all of them are found.
    async fn proven_rows(&self, lost: ObjectId, extent: Extent) -> Result<Vec<Row>, StoreError> {
        if extent.start.max(self.log_start()) >= self.partition.local_start().min(extent.end) {
            return Ok(Vec::new());
        }
        let mut listed = self.unlisted_rows(&[]).await?;
        listed.sort_by_key(|row| row.extent.end);
        let search = move || prove(&listed, &(extent.start..extent.end), lost.checksum());
        Ok(self.cx.core.env.blocking(search).await.map_err(failed)?.unwrap_or_default())
    }

    /// The data objects of `rows`, as far as they are known.
    async fn readable_rows(&self, rows: Vec<Row>) -> Result<Vec<Row>, StoreError> {
        let read = |row: Row| async move {
            match damage(self.cx.bucket.data_rows(self.group().partition, row).await)? {
                Ok(rows) => Ok(rows),
                Err(_) => self.proven_rows(row.id, row.extent).await,
            }
        };
        Ok(concurrently(rows.into_iter().map(read)).await?.concat())
    }

    /// The data objects in the store that belong to this log, but are not among `known`.
    async fn unlisted_rows(&self, known: &[Row]) -> Result<Vec<Row>, StoreError> {
        let known = BTreeSet::from_items(known.iter().map(|row| row.id));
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

    async fn fill_hole(
        &self,
        hole: Range<Offset>,
        loss: Loss,
        copies: &Copies,
    ) -> Result<Row, StoreError> {
        if loss == Loss::Accepted {
            copies.require_all(&hole)?;
            return self.put_gap(hole, self.partition.archive().extent.first_append).await;
        }
        self.refuse_while_restorable()?;
        Err(failed(format_args!(
            "no object has the offsets {} to {}: bring it back, or run `tidelog remote check --repair --accept-loss`",
            hole.start,
            hole.end.0 - 1
        )))
    }
}
