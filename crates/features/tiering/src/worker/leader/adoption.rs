//! Fills a partition that is being restored. Every step can be repeated by the next leader.
//!
//! The leader appends gap batches up to the end of the old archive, and commits its manifest, which
//! sends reads of those offsets to the store. Only a compacted log is copied, because compaction needs
//! it on disk. The write mode of the metadata then adds the offset gap, as after a mirror's failover.

use std::ops::Range;
use std::sync::Arc;

use tidelog_core::features::Internals;
use tidelog_core::partition::{append_mirrored, decode};
use tidelog_mirrors::copy_batches;
use tidelog_remote::{Access, RemoteLog};
use tidelog_state::archive::{Archive, ArchiveCommand, Manifest, PartitionBackup};
use tidelog_state::partition::{ModeCommand, RESTORE_REVISION, SourceCheckpoint, WriteMode};
use tidelog_state::queue::{Start, Table};
use tidelog_types::Offset;
use tidelog_types::batch::{Batch, BatchKind};
use tracing::info;

use super::{Leader, Step};
use crate::dead_letters::has_unsaved_letters;
use crate::intent::Intent;
use crate::restore::archived::{Archived, shortfall};
use crate::restore::{queues, report};
use crate::store::damage;
use crate::{StoreError, TieringRuntime, call_failed, failed};

impl Leader<'_> {
    pub(super) async fn adopt(&mut self) -> Result<Step, StoreError> {
        if self.partition.archive().adopted.is_some() {
            return Ok(Step::Idle);
        }
        let group = self.group();
        let machine = self.cx.cluster.machine();
        let origin = machine.origins(group.topic).first().copied();
        self.cx.confirm_store(Intent::Upload).await?;
        let mut found = Archived::read(&self.cx, origin, group.partition).await?;
        if let Some(shortfall) = shortfall(found.end(), machine.tiering().plan().end(group)) {
            return Err(failed(format_args!(
                "{shortfall}: check this broker's access to the store, or bring the objects back"
            )));
        }
        let complete_to = found.complete_to();
        if machine.tiering().plan().accepts_loss.contains(&group.topic) {
            self.accept_damage(&mut found).await?;
        }
        let tiering = machine.tiering();
        let rewind_to = tiering.plan().rewind_to.filter(|_| tiering.is_restoring_cluster());
        if let Some((origin, time)) = origin.zip(rewind_to) {
            queues::rewind(&self.cx, origin, group, time, &mut found).await?;
        }
        let Archived { mut manifest, mut backup, .. } = found;
        let provenance = backup.provenance.take().unwrap_or_default();
        self.fit_queues(&manifest, &mut backup);
        manifest.compacted_to = Offset::ZERO;

        let mode = ModeCommand::Set {
            revision: RESTORE_REVISION,
            mode: WriteMode::Mirror,
            gap: 0,
            source_end: Offset::ZERO,
        };
        self.partition.change_write_state(&mode).await.map_err(failed)?;
        let placeholders_end = self.fill(&manifest).await?;

        if machine.mirrors().copying(group.topic).is_some() {
            // The mirror must notice if its source has removed tombstones since.
            let mut source = self.partition.write_state().source.clone();
            source.caught_up = (!manifest.rows.is_empty())
                .then(|| provenance.caught_up.map_or(complete_to, |time| time.min(complete_to)));
            self.partition
                .change_write_state(&ModeCommand::Checkpoint(RESTORE_REVISION, source))
                .await
                .map_err(failed)?;
        }
        // If this cluster is lost too before its first upload, the next one must skip its offsets as well.
        let mut uploaded = backup.clone();
        uploaded.provenance = Some(self.provenance(complete_to));
        let gap = machine.mirrors().mode(group.topic).map_or(0, |mode| mode.gap(group.partition.0));
        uploaded.high_watermark = backup.high_watermark.max(manifest.end()).plus(gap);

        let mut archive = if origin.is_some() {
            self.put_manifest(&mut manifest, &uploaded).await?
        } else {
            Archive::default()
        };
        archive.adopted = Some((placeholders_end, self.term));
        archive.evictable_end = placeholders_end;
        let mut command = ArchiveCommand::new(self.term, archive);
        command.restored = Some(backup);
        self.replicate(command).await?;
        info!(%group, offset = manifest.end().0, bytes = archive.extent.bytes, "restored a partition");
        Ok(Step::Idle)
    }

    async fn accept_damage(&self, found: &mut Archived) -> Result<(), StoreError> {
        let mut gaps = self.bridge_damage(found).await?;
        let line = |gap: &Range<Offset>| {
            format!("offsets {} to {} are lost, and readers skip them", gap.start, gap.end.0 - 1)
        };
        report::add_losses(&self.cx, self.group(), gaps.iter().map(line).collect()).await?;
        gaps.extend(found.backup.gaps.iter());
        gaps.sort_by_key(|gap| gap.start);
        found.backup.gaps = gaps.into_iter().collect();
        Ok(())
    }

    fn fit_queues(&self, manifest: &Manifest, backup: &mut PartitionBackup) {
        let group = self.group();
        let machine = self.cx.cluster.machine();
        backup.queues.fit_to_restore(manifest.end(), |id| {
            machine.queues().get(id).is_some_and(|queue| queue.topic == group.topic)
        });
        // Without a table, these queues would start at the end and skip restored records.
        for queue in
            machine.queues().on_topic(group.topic).filter(|queue| queue.start == Start::Latest)
        {
            let end = backup.high_watermark.min(manifest.end());
            let cursor = queues::first_job(queue, group.partition, manifest.log_start, end);
            backup.queues.add_if_missing(queue.id, Table::new(cursor, machine.protects(queue)));
        }
        let now = self.cx.core.now();
        backup.queues.restart_ttls(manifest.end(), now);
        if self.is_compacted() {
            backup.queues.forget_transactions();
        }
        for queue in machine
            .queues()
            .on_topic(group.topic)
            .filter(|queue| has_unsaved_letters(&machine, queue))
        {
            backup.queues.repeat_dead_letters(queue.id, now);
        }
    }

    /// Appends up to the manifest's end, and returns the offset up to which reads go to the store. A
    /// compacted log with a damaged object stays there too, so that only its readers get an error.
    async fn fill(&self, manifest: &Manifest) -> Result<Offset, StoreError> {
        if self.is_compacted() && self.partition.write_state().source.stop.is_empty() {
            self.append(manifest.log_start, Vec::new()).await?;
            let Err(err) = damage(self.copy_records(manifest).await)? else {
                return Ok(manifest.log_start);
            };
            let loss = format!("readers stop at offset {}: {err}", self.log_end());
            report::add_losses(&self.cx, self.group(), vec![loss]).await?;
            // The next leader must not take the placeholders for copied records.
            let source = SourceCheckpoint { stop: err.to_string(), ..SourceCheckpoint::default() };
            self.partition
                .change_write_state(&ModeCommand::Checkpoint(RESTORE_REVISION, source))
                .await
                .map_err(failed)?;
        }
        self.append(manifest.end(), Vec::new()).await.map(|()| manifest.end())
    }

    /// Appends the committed records that the log lacks.
    async fn copy_records(&self, manifest: &Manifest) -> Result<(), StoreError> {
        let id = self.cx.new_id(0, self.term);
        let archive = Archive {
            manifest: Some((id, 0)),
            extent: manifest.extent(),
            adopted: Some((Offset::ZERO, self.term)),
            ..Archive::default()
        };
        let source = RemoteLog::new(Arc::clone(&self.cx.bucket), self.group());
        source.keep_manifest(id, Arc::new(manifest.clone()));
        while self.log_end() < manifest.end() {
            let _memory = self.cx.core.runtime::<TieringRuntime>().objects.acquire().await;
            let from = self.log_end();
            let mut block =
                source.read(&archive, from, usize::MAX, Access::Until(manifest.end())).await?;
            let end = block.end().expect("a read returns a batch");
            block.batches.retain(|batch| {
                batch.has_records() && !matches!(batch.kind(), BatchKind::Marker { .. })
            });
            let copies =
                decode(&self.cx.core, block.batches, move |batches| copy_batches(batches, from))
                    .await
                    .map_err(call_failed)?;
            self.append(
                end,
                copies.map_err(|err| {
                    failed(format_args!("cannot copy the records from offset {from}: {err}"))
                })?,
            )
            .await?;
        }
        Ok(())
    }

    async fn append(&self, end: Offset, batches: Vec<Batch>) -> Result<(), StoreError> {
        append_mirrored(
            &self.cx.core,
            &self.cx.cluster,
            self.group(),
            RESTORE_REVISION,
            self.log_end()..end,
            batches,
        )
        .await
        .map_err(call_failed)
    }

    fn log_end(&self) -> Offset {
        self.partition.watermarks().progress.high_watermark
    }
}
