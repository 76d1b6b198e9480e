//! Applies the changes to a partition's [`Archive`].

use std::sync::Arc;

use tidelog_types::{LogPosition, Timestamp};

use super::{Machine, Outcome};
use crate::archive::{Archive, ArchiveCommand, PartitionBackup};

impl Machine {
    /// What the partition has in an object store.
    #[must_use]
    pub const fn archive(&self) -> &Archive {
        &self.archive
    }

    /// Applies the committed archive command at `position`. The outcome is [`Outcome::Void`] if the
    /// command is stale, or would leave evicted records without a copy.
    ///
    /// # Panics
    /// If the entry doesn't directly follow the last applied entry.
    pub fn apply_archive_command(
        &mut self,
        position: LogPosition,
        command: &ArchiveCommand,
        append_time: Timestamp,
    ) -> Outcome {
        self.advance(position);
        self.raise_time(append_time);
        if command.term != position.term || !self.accepts(&command.archive) {
            return Outcome::Void;
        }
        self.archive = Archive { revision: position.index, ..command.archive };
        if let Some(backup) = &command.restored {
            self.adopt(backup);
        }
        self.trim(self.archive.extent.start)
    }

    fn accepts(&self, next: &Archive) -> bool {
        let is_deleted = self.archive.is_closing && next.manifest.is_none();
        next.revision == self.archive.revision
            && (is_deleted || next.evictable_end >= self.archive.evictable_end)
            && [next.evictable_end, next.extent.end, self.high_watermark].is_sorted()
    }

    fn adopt(&mut self, backup: &PartitionBackup) {
        let end = self.archive.extent.end;
        let writes = Arc::make_mut(&mut self.writes);
        let old_gaps = backup.gaps.iter().map(|gap| gap.start..gap.end.min(end));
        writes.gaps = old_gaps.chain(std::iter::once(end..self.high_watermark)).collect();
        writes.source.end = backup.high_watermark;
        self.queues = Arc::new(backup.queues.clone());
    }
}
