//! Deletes a partition's archive, for `remote.log.delete.on.disable`.
//!
//! The records that every replica still has must stay. So the leader first commits that the replicas
//! stop evicting, then asks each where its log starts, and trims the partition to the highest of those.

use tidelog_metadata::TierMode;
use tidelog_state::archive::{Archive, ArchiveCommand, Extent};
use tidelog_types::Offset;
use tracing::info;

use super::Leader;
use crate::{StoreError, call_failed, failed, status};

impl Leader<'_> {
    pub(super) async fn close_archive(&mut self) -> Result<(), StoreError> {
        let mut archive = self.partition.archive();
        if !archive.is_closing {
            archive.is_closing = true;
            self.replicate(ArchiveCommand::new(self.term, archive)).await?;
            self.pause(1).await;
            return Ok(());
        }
        self.cx.cluster.refresh().await.map_err(call_failed)?;
        if self.policy().mode != TierMode::Deleting {
            return Ok(());
        }
        let start = self.highest_local_start(&archive).await?;
        self.check_dispensable(start).await?;
        let mut empty = Archive::default();
        empty.revision = archive.revision;
        empty.adopted = archive.adopted;
        empty.extent = Extent::empty(start);
        self.replicate(ArchiveCommand::new(self.term, empty)).await?;
        (self.listed, self.unconfirmed) = (None, None);
        info!(group = %self.group(), offset = start.0, "deleted the archive of a partition");
        Ok(())
    }

    async fn highest_local_start(&self, archive: &Archive) -> Result<Offset, StoreError> {
        let survey = status::survey(&self.cx.core, &self.cx.cluster, &[self.group().topic]).await;
        let raft = self.partition.raft_status();
        let mut highest = self.partition.local_start();
        for node in raft.voters.iter().chain(&raft.learners) {
            let report = survey
                .of(self.group())
                .iter()
                .find(|report| report.broker == node.broker && report.revision == archive.revision);
            let local = report.and_then(|report| report.partition.local).ok_or_else(|| {
                failed(format_args!("deleting the archive waits for broker {}", node.broker))
            })?;
            highest = highest.max(std::ops::Range::<Offset>::from(local).start);
        }
        // A replica that starts later than any eviction allows has lost records, which others have.
        let placeholders_end = archive.adopted.map(|(end, _)| end).unwrap_or_default();
        Ok(highest.min(archive.evictable_end.max(placeholders_end).max(self.log_start())))
    }

    /// A change of a config must not delete what retention would spare.
    async fn check_dispensable(&self, end: Offset) -> Result<(), StoreError> {
        let is_versioned = self
            .cx
            .cluster
            .machine()
            .topic(self.group().topic)
            .is_some_and(|topic| topic.configs.is_versioned());
        let retained = self.partition.queue_tables().await.map_err(failed)?.retained_from();
        if end > self.log_start()
            && (is_versioned || retained.is_some_and(|retained| retained < end))
        {
            return Err(failed(format_args!(
                "the archive has key versions or unfinished records of a queue: to delete it, trim the partition to offset {end}"
            )));
        }
        Ok(())
    }
}
