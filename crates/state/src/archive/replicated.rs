//! What the replicas of a partition know about its archive.

use tidelog_types::{LogIndex, Offset, Term};

use super::{Damage, Extent, ObjectId};

/// The replicated state of a partition's archive.
///
/// Invariant: `evictable_end <= extent.end <= high watermark`. A record at or above the log start is
/// on every replica's disk, or else below `evictable_end`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Archive {
    /// The index of the last change, or 0 if the partition never had an archive.
    pub revision: LogIndex,
    /// The object that has the manifest, and how many of its bytes that takes.
    pub manifest: Option<(ObjectId, u32)>,
    /// The uploaded records.
    pub extent: Extent,
    /// The number of data objects.
    pub objects: u64,
    /// The revision of the queue tables that were uploaded with the manifest.
    pub queues_revision: u64,
    /// Replicas may delete their records below this offset.
    pub evictable_end: Offset,
    /// Whether the archive is about to be deleted, so that replicas must evict nothing more.
    pub is_closing: bool,
    /// For a restored partition: the offset up to which its log has only placeholders, and the term
    /// of the restore, which is the leader epoch of the restored records.
    pub adopted: Option<(Offset, Term)>,
    /// The offsets whose objects were found missing or corrupt, and have not been verified since.
    pub damage: Damage,
}

stored! {
    struct Archive {
        revision, manifest, extent, objects, queues_revision, evictable_end, is_closing, adopted;
        1 => damage needs SAFE_DEFAULTS,
    };
}

impl Archive {
    /// Whether a replica may lack records from `log_start` on.
    #[must_use]
    pub fn may_be_only_copy(&self, log_start: Offset) -> bool {
        self.evictable_end > log_start
    }

    /// Whether compaction may remove the tombstones below `end`. The archive must have them first, and
    /// must not be the only place that has older values: compaction cannot remove those.
    #[must_use]
    pub fn releases_tombstones(&self, log_start: Offset, end: Offset) -> bool {
        self.manifest.is_none() || end <= self.extent.end && !self.may_be_only_copy(log_start)
    }
}
