//! Finds blocks through the manifest, its pages and the footers.

use std::ops::Range;
use std::sync::Arc;

use tidelog_state::archive::{Archive, Extent, Manifest, ObjectId, Row};
use tidelog_types::sync::MutexExt;
use tidelog_types::{Offset, Timestamp};

use super::RemoteLog;
use crate::cache::{Download, Key};
use crate::layout::name_of;
use crate::{Bucket, Error, ObjectKind};

/// Where a block is.
#[derive(Debug)]
pub(super) struct Location {
    pub(super) key: Key,
    pub(super) extent: Extent,
    /// Whether a predecessor of the topic has uploaded it.
    pub(super) is_adopted: bool,
}

impl Location {
    pub(super) fn download(&self, bucket: &Arc<Bucket>) -> Download {
        bucket.download(&self.key.0, self.range())
    }

    /// The block's bytes in its object.
    pub(super) const fn range(&self) -> Range<u64> {
        self.key.1..self.key.1 + self.extent.bytes
    }
}

impl RemoteLog {
    /// The manifest of `archive`. It is empty if there is none.
    pub async fn manifest(&self, archive: &Archive) -> Result<Arc<Manifest>, Error> {
        let Some((id, bytes)) = archive.manifest else { return Ok(Arc::default()) };
        if let Some((_, manifest)) =
            self.manifest.locked().clone().filter(|(known, _)| *known == id)
        {
            return Ok(manifest);
        }
        let name = &self.bucket.folder(self.group, ObjectKind::Manifest).object(id);
        let manifest = Manifest::decode(&self.bucket.index(name, 0..bytes.into()).await?);
        let manifest = Arc::new(manifest.map_err(|err| Error::corrupt(name, err))?);
        self.keep_manifest(id, Arc::clone(&manifest));
        Ok(manifest)
    }

    /// Saves the download of a manifest that the leader has just committed.
    pub fn keep_manifest(&self, id: ObjectId, manifest: Arc<Manifest>) {
        *self.manifest.locked() = Some((id, manifest));
    }

    /// Returns whether the last manifest in use was not that of `archive`.
    pub(super) fn forget_old_manifest(&self, archive: &Archive) -> bool {
        let current = archive.manifest.map(|(id, _)| id);
        self.manifest.locked().take_if(|(id, _)| Some(*id) != current).is_some()
    }

    pub(super) async fn locate(
        &self,
        archive: &Archive,
        offset: Offset,
    ) -> Result<Location, Error> {
        Ok(self.blocks_from(archive, offset).await?.swap_remove(0))
    }

    /// The block that has `offset`, and the later ones of its object.
    pub(super) async fn blocks_from(
        &self,
        archive: &Archive,
        offset: Offset,
    ) -> Result<Vec<Location>, Error> {
        let pick = |rows: &[Row]| {
            rows.iter()
                .find(|row| row.extent.contains(offset))
                .copied()
                .ok_or_else(|| unknown(offset))
        };
        let row = pick(&self.manifest_until(archive, offset.next()).await?.rows)?;
        let row = pick(&self.data_rows(&row).await?)?;
        let mut blocks = self.blocks(&row).await?;
        blocks.retain(|block| block.extent.end > offset);
        if blocks.is_empty() { Err(unknown(offset)) } else { Ok(blocks) }
    }

    /// The first block in `offsets` that has a timestamp of at least `time`.
    pub(super) async fn find(
        &self,
        archive: &Archive,
        offsets: Range<Offset>,
        time: Timestamp,
    ) -> Result<Option<Location>, Error> {
        let matches = |extent: &Extent| extent.max_timestamp >= time && overlaps(extent, &offsets);
        let matching =
            |rows: &[Row]| Vec::from_iter(rows.iter().filter(|row| matches(&row.extent)).copied());
        for listed in matching(&self.manifest_until(archive, offsets.end).await?.rows) {
            for row in matching(&self.data_rows(&listed).await?) {
                if let Some(block) =
                    self.blocks(&row).await?.into_iter().find(|block| matches(&block.extent))
                {
                    return Ok(Some(block));
                }
            }
        }
        Ok(None)
    }

    pub(super) async fn data_rows(&self, row: &Row) -> Result<Vec<Row>, Error> {
        if !row.is_page() {
            return Ok(vec![*row]);
        }
        let name = &name_of(row, self.group.partition);
        Row::decode_page(&self.bucket.index(name, 0..row.size.into()).await?)
            .map_err(|err| Error::corrupt(name, err))
    }

    /// A manifest that lists the records below `end`. A busy partition commits a new one too often
    /// for each reader to wait for it.
    async fn manifest_until(&self, archive: &Archive, end: Offset) -> Result<Arc<Manifest>, Error> {
        let known = self.manifest.locked().clone();
        match known {
            _ if archive.manifest.is_none() || archive.extent.end < end => {
                Err(unknown(Offset(end.0 - 1)))
            }
            Some((_, manifest)) if manifest.end() >= end => Ok(manifest),
            _ => self.manifest(archive).await,
        }
    }

    async fn blocks(&self, row: &Row) -> Result<Vec<Location>, Error> {
        let name = &name_of(row, self.group.partition);
        let extents = if row.parts == 1 {
            vec![row.extent]
        } else {
            let footer = self.bucket.index(name, row.extent.bytes..row.size.into()).await?;
            Extent::decode_footer(&footer).map_err(|err| Error::corrupt(name, err))?
        };
        let is_adopted = row.origin != self.bucket.origin(self.group.topic);
        let mut end = 0;
        let place = |extent: Extent| {
            end += extent.bytes;
            Location { key: (name.clone(), end - extent.bytes), extent, is_adopted }
        };
        Ok(extents.into_iter().map(place).collect())
    }
}

fn overlaps(extent: &Extent, offsets: &Range<Offset>) -> bool {
    extent.start < offsets.end && offsets.start < extent.end
}

/// A new replica has a checkpoint before it has the commands that uploaded the records below it.
fn unknown(offset: Offset) -> Error {
    Error::Unavailable(format!("this replica's manifest does not list offset {offset} yet"))
}
