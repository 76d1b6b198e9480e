//! Writes, reads and verifies the objects of a partition. These reads bypass the cache, so they show
//! what the store has now.

use tidelog_state::archive::{Extent, Manifest, ObjectId, Origin, PartitionBackup, Row, RowKind};
use tidelog_types::{PartitionId, RaftGroupId, TopicId};

use super::Bucket;
use crate::frame::{self, Payload, TRAILER_BYTES};
use crate::layout::name_of;
use crate::{Error, Folder, ObjectBuilder, ObjectKind};

impl Bucket {
    /// The origin of this cluster's uploads for a topic.
    #[must_use]
    pub const fn origin(&self, topic: TopicId) -> Origin {
        Origin::new(self.cluster, topic)
    }

    /// This cluster's folder for one kind of a partition's objects.
    #[must_use]
    pub fn folder(&self, group: RaftGroupId, kind: ObjectKind) -> Folder {
        Folder::partition(self.origin(group.topic), group.partition, kind)
    }

    /// Uploads a data object.
    pub async fn put_data(
        &self,
        group: RaftGroupId,
        id: ObjectId,
        object: ObjectBuilder,
    ) -> Result<Row, Error> {
        let mut payloads = object.payloads;
        payloads.push(Payload::new(Extent::encode_footer(&object.blocks)));
        let size =
            self.put_frames(&self.folder(group, ObjectKind::Data).object(id), payloads).await?;
        Ok(Row::new(self.origin(group.topic), id, RowKind::Data, size, &object.blocks))
    }

    /// Uploads a page, and returns the row that replaces `rows`.
    pub async fn put_page(
        &self,
        group: RaftGroupId,
        id: ObjectId,
        rows: &[Row],
    ) -> Result<Row, Error> {
        let size = self
            .put_frames(
                &self.folder(group, ObjectKind::Page).object(id),
                vec![Payload::new(Row::encode_page(rows))],
            )
            .await?;
        Ok(Row::new(
            self.origin(group.topic),
            id,
            RowKind::Page,
            size,
            &Vec::from_iter(rows.iter().map(|row| row.extent)),
        ))
    }

    /// Uploads a manifest, followed by the partition's state. Returns the size of the manifest's frame.
    pub async fn put_manifest(
        &self,
        group: RaftGroupId,
        id: ObjectId,
        manifest: &Manifest,
        backup: &PartitionBackup,
    ) -> Result<u32, Error> {
        let manifest = Payload::new(manifest.encode());
        let bytes = manifest.frame_bytes() as u32;
        self.put_frames(
            &self.folder(group, ObjectKind::Manifest).object(id),
            vec![manifest, Payload::new(backup.encode())],
        )
        .await?;
        Ok(bytes)
    }

    /// The inverse of [`Bucket::put_manifest`].
    pub async fn manifest(
        &self,
        folder: &Folder,
        id: ObjectId,
    ) -> Result<(Manifest, PartitionBackup), Error> {
        let name = &folder.object(id);
        let [manifest, backup] = self.get(name, self.size(name).await?).await?;
        let corrupt = |err| Error::corrupt(name, err);
        Ok((
            Manifest::decode(&manifest).map_err(corrupt)?,
            PartitionBackup::decode(&backup).map_err(corrupt)?,
        ))
    }

    /// The data objects that `row` stands for: itself, or those on its page.
    pub async fn data_rows(&self, partition: PartitionId, row: Row) -> Result<Vec<Row>, Error> {
        if !row.is_page() {
            return Ok(vec![row]);
        }
        let name = &name_of(&row, partition);
        Row::decode_page(&self.frame(name, 0..row.size.into()).await?)
            .map_err(|err| Error::corrupt(name, err))
    }

    /// Checks that an object exists, and has its size.
    pub async fn check_size(&self, partition: PartitionId, row: Row) -> Result<(), Error> {
        let name = &name_of(&row, partition);
        let size = self.size(name).await?;
        if size != u64::from(row.size) {
            return Err(Error::corrupt(
                name,
                format_args!("it has {size} bytes instead of {}", row.size),
            ));
        }
        Ok(())
    }

    /// Downloads an object, and verifies all its checksums.
    pub async fn check_contents(&self, partition: PartitionId, row: Row) -> Result<(), Error> {
        self.check_size(partition, row).await?;
        self.frames(&name_of(&row, partition), row.size.into()).await.map(drop)
    }

    /// Describes a listed data object by its footer, for a manifest that is rebuilt.
    pub async fn row_from_footer(
        &self,
        origin: Origin,
        partition: PartitionId,
        (id, size): (ObjectId, u64),
    ) -> Result<Row, Error> {
        let name = &Folder::partition(origin, partition, ObjectKind::Data).object(id);
        let trailer = self.bytes(name, size.saturating_sub(TRAILER_BYTES)..size).await?;
        let footer = self.frame(name, frame::start(name, size, &trailer)?..size).await?;
        let blocks = Extent::decode_footer(&footer).map_err(|err| Error::corrupt(name, err))?;
        Ok(Row::new(origin, id, RowKind::Data, size as u32, &blocks))
    }
}
