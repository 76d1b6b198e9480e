//! Reads what the store has of a partition.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use tidelog_remote::{Folder, ObjectKind};
use tidelog_state::archive::{Manifest, ObjectId, Origin, PartitionBackup, Row};
use tidelog_types::{Offset, PartitionId, Timestamp};

use super::backup::with_advice;
use crate::listing::best_at;
use crate::store::{Context, concurrently, damage};
use crate::{StoreError, failed};

/// A partition's newest manifest, with the data objects that continue it. So the loss of a manifest cannot
/// silently hide records.
#[derive(Debug, Default)]
pub(crate) struct Archived {
    pub(crate) manifest: Manifest,
    pub(crate) backup: PartitionBackup,
    pub(super) has_manifest: bool,
    /// The data objects that were listed so far, with their sizes.
    listed: BTreeMap<Origin, Vec<(ObjectId, u64)>>,
}

impl Archived {
    /// `origin` is `None` if the topic never used the store.
    pub(crate) fn read(
        cx: &Context,
        origin: Option<Origin>,
        partition: PartitionId,
    ) -> BoxFuture<'_, Result<Self, StoreError>> {
        async move {
            let Some(origin) = origin else { return Ok(Self::default()) };
            let folder = |kind| Folder::partition(origin, partition, kind);
            let newest =
                cx.bucket.ids(&folder(ObjectKind::Manifest)).await?.pop().map(|(id, _)| id);
            let (manifest, backup) = match newest {
                Some(id) => cx
                    .bucket
                    .manifest(&folder(ObjectKind::Manifest), id)
                    .await
                    .map_err(with_advice)?,
                None => Default::default(),
            };
            let listed = cx.bucket.ids(&folder(ObjectKind::Data)).await?;
            let later = listed.iter().filter(|(id, _)| {
                id.number > manifest.end().0 && Some(id.term) >= newest.map(|newest| newest.term)
            });
            let rows = concurrently(
                later.map(|listed| cx.bucket.row_from_footer(origin, partition, *listed)),
            );
            let rows = rows.await.map_err(with_advice)?;
            let mut found = Self {
                manifest,
                backup,
                has_manifest: newest.is_some(),
                listed: [(origin, listed)].into(),
            };
            found.continue_with(rows).map_err(|offset| hole(&folder(ObjectKind::Data), offset))?;
            Ok(found)
        }
        .boxed()
    }

    /// The end of the records, unless the store has nothing of the partition.
    pub(crate) fn end(&self) -> Option<Offset> {
        (self.has_manifest || !self.manifest.rows.is_empty()).then(|| self.manifest.end())
    }

    /// A time before which no record was acknowledged that is missing here.
    pub(crate) fn complete_to(&self) -> Timestamp {
        self.backup
            .provenance
            .unwrap_or_default()
            .complete_to
            .max(self.manifest.extent().last_append)
    }

    /// Returns the data objects, and each page or data object that is missing or has another size.
    pub(crate) async fn verify(
        &mut self,
        cx: &Context,
        partition: PartitionId,
    ) -> Result<(Vec<Row>, Vec<(Row, StoreError)>), StoreError> {
        let mut rows = Vec::new();
        let mut errors = Vec::new();
        for row in &self.manifest.rows {
            match damage(cx.bucket.data_rows(partition, *row).await)? {
                Ok(paged) => rows.extend(paged),
                Err(err) => errors.push((*row, err)),
            }
        }
        rows.retain(|row| row.extent.end > self.manifest.log_start);
        for row in &rows {
            let folder = Folder::partition(row.origin, partition, ObjectKind::Data);
            let listed = match self.listed.entry(row.origin) {
                Entry::Occupied(known) => known.into_mut(),
                Entry::Vacant(unknown) => unknown.insert(cx.bucket.ids(&folder).await?),
            };
            let name = folder.object(row.id);
            match listed.binary_search_by_key(&row.id, |(id, _)| *id) {
                Ok(index) if listed[index].1 == u64::from(row.size) => {}
                Ok(_) => errors.push((*row, StoreError::corrupt(&name, "its size is wrong"))),
                Err(_) => errors.push((*row, StoreError::Missing(name))),
            }
        }
        Ok((rows, errors))
    }

    /// Adds the objects beyond the manifest's end. Fails with the first offset of a hole among them.
    fn continue_with(&mut self, mut rows: Vec<Row>) -> Result<(), Offset> {
        // Older records that the manifest lacks are from a history that its log has lost.
        let complete_to = self.backup.provenance.unwrap_or_default().complete_to;
        rows.retain(|row| row.extent.last_append >= complete_to);
        let manifest = &mut self.manifest;
        if !self.has_manifest {
            manifest.trim(rows.iter().map(|row| row.extent.start).min().unwrap_or_default());
        }
        while let Some(row) = best_at(&rows, manifest.end()) {
            manifest.push(row);
        }
        if rows.iter().any(|row| row.extent.end > manifest.end()) {
            Err(manifest.end())
        } else {
            Ok(())
        }
    }
}

/// Says what is missing if a backup that ends at `found` should reach `expected`. `None` stands for no backup,
/// which is less than an empty one.
pub(crate) fn shortfall(found: Option<Offset>, expected: Option<Offset>) -> Option<String> {
    let expected = expected.filter(|expected| found < Some(*expected))?;
    Some(match found {
        Some(found) => format!(
            "the store has the records up to offset {found}, but they were uploaded up to {expected}"
        ),
        None => "the store has no manifest of the partition".to_owned(),
    })
}

fn hole(folder: &Folder, offset: Offset) -> StoreError {
    failed(format_args!(
        "{folder} has no object with offset {offset}, but later ones: delete those, or else the \
         earlier ones and the manifests"
    ))
}

#[cfg(test)]
mod tests {
    use tidelog_state::ClusterId;
    use tidelog_state::archive::{Extent, RowKind};
    use tidelog_types::{Term, TopicId};

    use super::*;

    #[test]
    fn an_absent_backup_is_not_an_empty_one() {
        for (found, expected, is_short) in [
            (None, None, false),
            (None, Some(0), true),
            (Some(0), Some(0), false),
            (Some(9), Some(10), true),
            (Some(11), Some(10), false),
        ] {
            assert_eq!(
                shortfall(found.map(Offset), expected.map(Offset)).is_some(),
                is_short,
                "{found:?} of {expected:?}"
            );
        }
    }

    #[test]
    fn a_manifest_continues_only_with_later_records_and_without_holes() {
        let row = |(start, end, time)| {
            let mut extent = Extent::empty(Offset(start));
            extent.end = Offset(end);
            extent.last_append = Timestamp(time);
            Row::new(
                Origin::new(ClusterId(1), TopicId(2)),
                ObjectId::new(end, Term(1), 0),
                RowKind::Data,
                1,
                &[extent],
            )
        };
        for (rows, end) in [
            (vec![(0, 5, 100), (5, 9, 101)], Ok(9)),
            (vec![(0, 5, 99)], Ok(0)),
            (vec![(0, 5, 100), (6, 9, 101)], Err(Offset(5))),
        ] {
            let mut found = Archived { has_manifest: true, ..Archived::default() };
            found.backup.provenance.get_or_insert_default().complete_to = Timestamp(100);
            assert_eq!(
                found
                    .continue_with(rows.into_iter().map(row).collect())
                    .map(|()| found.manifest.end().0),
                end
            );
        }
    }
}
