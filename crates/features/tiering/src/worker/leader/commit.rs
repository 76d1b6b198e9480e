//! Uploads a manifest, and replicates its name.

use std::sync::Arc;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use tidelog_core::partition::append_time_at;
use tidelog_metadata::{TierMode, TierPolicy};
use tidelog_remote::ObjectKind;
use tidelog_state::archive::{
    Archive, ArchiveCommand, Manifest, PAGE_ROWS, PartitionBackup, Provenance,
};
use tidelog_types::sync::MutexExt;
use tidelog_types::{Timestamp, canary};
use tokio::time::Instant;
use tracing::info;

use super::Leader;
use crate::store::damage;
use crate::worker::upload_order::Capture;
use crate::{StoreError, failed};

impl Leader<'_> {
    /// A copy of the committed manifest, if the store still has it. The leader must not continue in
    /// another store, such as the empty directory below a missing mount.
    pub(super) async fn manifest(&self) -> Result<Manifest, StoreError> {
        if let Some((id, _)) = self.partition.archive().manifest {
            self.cx
                .bucket
                .size(&self.cx.bucket.folder(self.group(), ObjectKind::Manifest).object(id))
                .await?;
        }
        self.remote().manifest(&self.partition.archive()).await.map(Arc::unwrap_or_clone)
    }

    /// Commits an empty manifest. From then on, compaction keeps the tombstones that are not uploaded.
    pub(super) async fn open_archive(&mut self) -> Result<(), StoreError> {
        let manifest = Manifest {
            compacted_to: self.partition.watermarks().progress.compaction.tombstones_to,
            ..Manifest::default()
        };
        self.commit(manifest).await?;
        info!(group = %self.group(), "started to upload a partition");
        Ok(())
    }

    /// Whether the log start offset or the queues have changed enough for a new manifest.
    pub(super) async fn is_manifest_outdated(
        &mut self,
        policy: TierPolicy,
    ) -> Result<bool, StoreError> {
        let archive = self.partition.archive();
        if self.has_effects() {
            return Ok(self.cleared().is_some_and(|cleared| {
                cleared.queues.revision() > archive.queues_revision
                    || cleared.log_start > archive.extent.start
            }));
        }
        if policy.mode == TierMode::On
            && self.partition.has_queues()
            && self.committed_at.elapsed() >= policy.upload_interval
        {
            if self.partition.queue_tables().await.map_err(failed)?.revision()
                != archive.queues_revision
            {
                return Ok(true);
            }
            self.committed_at = Instant::now();
        }
        Ok(archive.extent.start < self.log_start())
    }

    /// Commits the same objects again, with the current state of the partition.
    pub(super) async fn recommit(&mut self) -> Result<(), StoreError> {
        self.confirm().await?;
        self.commit(self.manifest().await?).await
    }

    pub(super) fn commit(
        &mut self,
        mut manifest: Manifest,
    ) -> BoxFuture<'_, Result<(), StoreError>> {
        async move {
            let progress = self.progress().await?;
            if canary!(DeletesBeforeManifest)
                && let Some(row) =
                    manifest.rows.first().filter(|row| row.extent.end <= progress.log_start)
            {
                self.cx
                    .bucket
                    .delete(self.cx.bucket.folder(self.group(), ObjectKind::of(row)).object(row.id))
                    .await?;
            }
            manifest.trim(progress.log_start);
            let backup = PartitionBackup {
                high_watermark: progress.high_watermark,
                gaps: self.partition.write_state().gaps,
                queues: Arc::unwrap_or_clone(progress.queues),
                provenance: Some(self.provenance(self.complete_to(&manifest).await)),
            };
            let archive = self.put_manifest(&mut manifest, &backup).await?;
            self.replicate(ArchiveCommand::new(self.term, archive)).await?;
            self.remote().keep_manifest(
                archive.manifest.expect("it was just uploaded").0,
                Arc::new(manifest),
            );
            Ok(())
        }
        .boxed()
    }

    /// The progress of the queues that the next manifest may have.
    async fn progress(&self) -> Result<Capture, StoreError> {
        if !self.has_effects() {
            return Capture::of(&self.partition).await;
        }
        let cleared = self.cleared();
        let (None, Some((id, _))) = (&cleared, self.partition.archive().manifest) else {
            return Ok(cleared.unwrap_or_default());
        };
        let folder = self.cx.bucket.folder(self.group(), ObjectKind::Manifest);
        let Ok((manifest, backup)) = damage(self.cx.bucket.manifest(&folder, id).await)? else {
            return Capture::of(&self.partition).await;
        };
        let uploaded = Capture {
            log_start: manifest.log_start,
            high_watermark: backup.high_watermark,
            queues: Arc::new(backup.queues),
        };
        self.shared.cleared.locked().get_or_insert_with(|| uploaded.clone());
        Ok(uploaded)
    }

    fn cleared(&self) -> Option<Capture> {
        self.shared
            .cleared
            .locked()
            .clone()
            .filter(|cleared| cleared.queues.revision() >= self.partition.archive().queues_revision)
    }

    /// A time before which no record was acknowledged that `manifest` lacks.
    async fn complete_to(&self, manifest: &Manifest) -> Timestamp {
        let now = self.cx.core.now();
        let next = manifest.end().max(self.log_start());
        if next >= self.partition.watermarks().progress.high_watermark {
            return now;
        }
        append_time_at(&self.partition, next)
            .await
            .ok()
            .flatten()
            .unwrap_or(manifest.extent().last_append)
    }

    pub(super) fn provenance(&self, complete_to: Timestamp) -> Provenance {
        Provenance {
            base_revision: self.partition.archive().revision,
            complete_to,
            caught_up: self.partition.write_state().source.caught_up,
        }
    }

    /// Uploads a manifest, and returns the state that names it.
    pub(super) async fn put_manifest(
        &mut self,
        manifest: &mut Manifest,
        backup: &PartitionBackup,
    ) -> Result<Archive, StoreError> {
        self.confirm().await?;
        self.arrange_pages(manifest).await?;
        let mut archive = self.partition.archive();
        let last = self.listed.max(archive.manifest.map(|(id, _)| id.number));
        let id = self.cx.new_id(last.unwrap_or(0) + 1, self.term).listing(&manifest.rows);
        let uploaded = self.cx.bucket.put_manifest(self.group(), id, manifest, backup).await;
        if uploaded.is_err() {
            self.unconfirmed = self.unconfirmed.max(Some(id.number));
        }
        archive.manifest = Some((id, uploaded?));
        self.cx.note_upload();
        archive.extent = manifest.extent();
        archive.objects = manifest.objects();
        archive.queues_revision = backup.queues.revision();
        archive.is_closing = false;
        if !self.is_compacted() && !self.has_deleted_values(manifest) {
            archive.evictable_end = manifest.end();
        }
        Ok(archive)
    }

    /// Whether the objects may have values whose tombstones the local log has removed. A reader that
    /// went from those objects to the local log would bring the values back.
    pub(super) fn has_deleted_values(&self, manifest: &Manifest) -> bool {
        manifest.compacted_to.max(manifest.log_start)
            < self.partition.watermarks().progress.compaction.tombstones_to
    }

    pub(super) async fn replicate(&mut self, command: ArchiveCommand) -> Result<(), StoreError> {
        self.partition
            .change_archive(&command)
            .await
            .map_err(|err| failed(format_args!("cannot commit the manifest: {err}")))?;
        self.committed_at = Instant::now();
        Ok(())
    }

    /// Opens the page that retention has reached, and moves new rows to pages.
    async fn arrange_pages(&self, manifest: &mut Manifest) -> Result<(), StoreError> {
        let first = manifest
            .rows
            .first()
            .copied()
            .filter(|row| row.is_page() && row.extent.start < manifest.log_start);
        // A damaged page must not stop the uploads. Reads and checks report it.
        if let Some(page) = first
            && let Ok(rows) = damage(self.cx.bucket.data_rows(self.group().partition, page).await)?
        {
            manifest.rows.splice(..1, rows);
            manifest.trim(manifest.log_start);
        }
        while let Some(start) = manifest.next_page() {
            let rows = &manifest.rows[start..start + PAGE_ROWS];
            let id = self.cx.new_id(rows[PAGE_ROWS - 1].extent.end.0, self.term).listing(rows);
            let page = self.cx.bucket.put_page(self.group(), id, rows).await?;
            manifest.rows.splice(start..start + PAGE_ROWS, [page]);
        }
        Ok(())
    }
}
