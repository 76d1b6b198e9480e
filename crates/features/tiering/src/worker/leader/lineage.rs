//! Checks that the partition's log explains the newest manifest in the store.
//!
//! The cluster's claim covers a rollback of all disks. This covers one partition: its only replica comes
//! from a disk snapshot, or an unsafe recovery has cut its log.

use std::collections::BTreeSet;

use tidelog_core::partition::epoch_end;
use tidelog_remote::ObjectKind;
use tidelog_state::archive::ObjectId;
use tidelog_types::{Durability, LogIndex, Offset, Term};

use super::repair::Evidence;
use super::{Leader, Loss};
use crate::custody::newer_uploads;
use crate::intent::Intent;
use crate::store::damage;
use crate::{StoreError, call_failed, failed};

/// Committed state of a partition: what the uploader of a manifest knew, or what this leader knows.
#[derive(Clone, Copy, Debug)]
struct Knowledge {
    term: Term,
    /// The revision of the archive.
    revision: LogIndex,
    /// The end of the records up to the uploader's term.
    end: Offset,
}

impl Knowledge {
    /// A leader has everything that earlier leaders have committed (section 5.4 of the Raft paper).
    fn explains(self, upload: Self) -> bool {
        upload.term <= self.term && upload.revision <= self.revision && upload.end <= self.end
    }
}

impl Leader<'_> {
    /// Fails unless this leader may upload.
    pub(super) async fn confirm(&mut self) -> Result<(), StoreError> {
        self.cx.confirm_store(Intent::Upload).await?;
        if self.listed.is_none() {
            self.list_manifests().await?;
        }
        Ok(())
    }

    /// Returns the newest manifest in the store. A restore takes that one, so the next gets a higher number.
    pub(super) async fn list_manifests(&mut self) -> Result<Option<ObjectId>, StoreError> {
        self.listed = None;
        let newest = self.newest_manifest().await?;
        let committed = self.partition.archive().manifest.map(|(id, _)| id);
        if let Some(id) = newest.filter(|_| newest > committed)
            && !self.is_explained(id).await?
        {
            return Err(newer_uploads("this partition's log"));
        }
        self.listed = Some(newest.map_or(0, |id| id.number));
        Ok(newest)
    }

    /// Commits a manifest that supersedes all in the store, including those from another history.
    pub(super) async fn overrule(&mut self) -> Result<(), StoreError> {
        let newest = self.newest_manifest().await?;
        self.listed = Some(newest.map_or(0, |id| id.number));
        match self.partition.archive().manifest {
            committed if committed.map(|(id, _)| id) == newest => Ok(()),
            None => self.open_archive().await,
            Some(_) => self.repair(&BTreeSet::new(), Evidence::Checksum, Loss::Refused).await,
        }
    }

    /// A deposed leader must not learn the numbers of its successor.
    async fn newest_manifest(&self) -> Result<Option<ObjectId>, StoreError> {
        let mut ids =
            self.cx.bucket.ids(&self.cx.bucket.folder(self.group(), ObjectKind::Manifest)).await?;
        self.partition.linearize().await.map_err(failed)?;
        if self.partition.leadership().borrow().term != self.term {
            return Err(failed("the leader's term has ended"));
        }
        Ok(ids.pop().map(|(id, _)| id))
    }

    async fn is_explained(&self, id: ObjectId) -> Result<bool, StoreError> {
        let folder = self.cx.bucket.folder(self.group(), ObjectKind::Manifest);
        let (manifest, backup) =
            damage(self.cx.bucket.manifest(&folder, id).await)?.unwrap_or_default();
        let mut upload = Knowledge { term: id.term, revision: LogIndex::ZERO, end: Offset::ZERO };
        // With `durability=replicated`, a power loss may take committed entries.
        if self
            .cx
            .cluster
            .machine()
            .topic_config(self.group().topic)
            .is_some_and(|config| config.durability == Durability::Fsync)
        {
            upload.revision = backup.provenance.unwrap_or_default().base_revision;
            upload.end = manifest.end();
        }
        let end =
            epoch_end(&self.partition, id.term).await.map_err(call_failed)?.unwrap_or_default();
        Ok(Knowledge { term: self.term, revision: self.partition.archive().revision, end }
            .explains(upload))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_uploads_from_this_history_are_explained() {
        let known = |(term, revision, end)| Knowledge {
            term: Term(term),
            revision: LogIndex(revision),
            end: Offset(end),
        };
        for (why, upload, is_explained) in [
            ("a failed commit", (5, 20, 100), true),
            ("a deposed leader", (4, 10, 90), true),
            ("a later leader", (6, 20, 100), false),
            ("an unknown commit", (4, 21, 100), false),
            ("unknown records", (4, 20, 101), false),
        ] {
            assert_eq!(known((5, 20, 100)).explains(known(upload)), is_explained, "{why}");
        }
    }
}
