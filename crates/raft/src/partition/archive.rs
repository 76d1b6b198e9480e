//! A partition's part in tiered storage: changes to its archive, and the eviction of segments.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use tidelog_remote::RemoteLog;
use tidelog_state::archive::{Archive, ArchiveCommand, Damage};
use tidelog_state::partition::RESTORE_REVISION;
use tidelog_types::sync::MutexExt;
use tidelog_types::{BrokerId, ErrorCode, LogIndex, Offset, Timestamp};

use super::Partition;
use crate::ProposeError;
use crate::replica::completeness::{Completeness, RestoreFailure};

/// The log refuses an entry of more than 16 MiB, which would stop the replica.
const COMMAND_BYTES_MAX: usize = 15 << 20;

/// Longer than a topic with `durability=replicated` defers a sync.
const SYNC_WAIT: Duration = Duration::from_millis(1_500);

impl Partition {
    /// The applied state of the archive.
    #[must_use]
    pub fn archive(&self) -> Archive {
        self.tier.archive().unwrap_or_default()
    }

    /// Whether this replica has applied the start of a restore, but not its end. Its log has
    /// placeholders for records that it cannot read yet.
    #[must_use]
    pub fn awaits_restore(&self) -> bool {
        self.writes.borrow().revision == RESTORE_REVISION && self.archive().adopted.is_none()
    }

    /// The reader of the archive, if the node has an object store.
    #[must_use]
    pub const fn remote(&self) -> Option<&Arc<RemoteLog>> {
        self.remote.as_ref()
    }

    /// Replicates a change to the archive, and waits until this node has applied it. Leader only.
    ///
    /// # Errors
    /// See [`ProposeError`]. It is `Retry` if the command was void.
    pub async fn change_archive(&self, command: &ArchiveCommand) -> Result<(), ProposeError> {
        let bytes = command.encode();
        if bytes.len() > COMMAND_BYTES_MAX {
            return Err(ProposeError::Rejected(ErrorCode::MessageTooLarge));
        }
        self.replicate(bytes).await
    }

    /// The first offset that this replica reads from its own disk. It is at least the log start offset.
    #[must_use]
    pub fn local_start(&self) -> Offset {
        let placeholders_end = self.archive().adopted.map(|(end, _)| end).unwrap_or_default();
        let log_start = self.progress.borrow().log_start;
        log_start
            .max(placeholders_end)
            .max(self.tier.evicted_to())
            .max(self.replica.log.log_start())
    }

    /// The offsets that this replica has lost from the start of its disk, unless it has found that no
    /// other replica has them.
    #[must_use]
    pub fn restorable_offsets(&self) -> Option<Range<Offset>> {
        let Completeness::Missing(missing) = self.replica.completeness() else { return None };
        let is_lost = *self.replica.loss.locked() == Some(RestoreFailure::NoCopy(missing.end));
        (!is_lost).then_some(missing.start..missing.end)
    }

    /// The start of the last segment that begins at or below `offset`, and that could be the first.
    #[must_use]
    pub fn segment_start(&self, offset: Offset) -> Offset {
        let starts = self
            .replica
            .log
            .segments()
            .into_iter()
            .filter(|segment| segment.started)
            .map(|segment| segment.base_offset);
        starts.filter(|start| *start <= offset).max().unwrap_or_default()
    }

    /// An estimate of the bytes in the local log from `offset` on.
    #[must_use]
    pub fn bytes_from(&self, offset: Offset) -> u64 {
        let gaps = self.write_state().gaps;
        let shares = self.replica.log.segments().into_iter().map(|segment| {
            let records = |start: Offset| {
                u128::from(gaps.records_in(start.max(segment.base_offset)..segment.end_offset))
            };
            u128::from(segment.bytes) * records(offset) / records(Offset::ZERO).max(1)
        });
        shares.sum::<u128>() as u64
    }

    /// The offset below which this replica has removed all superseded records.
    #[must_use]
    pub fn compacted_to(&self) -> Offset {
        self.replica.log.compacted().to
    }

    /// The end of the closed segments that are older than `age`, or that the local log can lose and
    /// still have `bytes`.
    #[must_use]
    pub fn segments_beyond(
        &self,
        now: Timestamp,
        age: Option<Duration>,
        bytes: Option<u64>,
    ) -> Offset {
        self.replica.log.retention(now, age, bytes).unwrap_or_default()
    }

    /// The end of the last corrupt segment that no other replica could repair. Evicting it helps.
    #[must_use]
    pub fn damaged_to(&self) -> Offset {
        self.tier.damaged_to()
    }

    /// Deletes the local segments below `end`, which must be the start of a segment. The caller has
    /// verified their objects of `archive` in the store. Does nothing while a power loss could make this
    /// replica forget those.
    pub async fn evict(&self, archive: &Archive, end: Offset) {
        let is_synced = || self.replica.log.synced_end() > archive.revision;
        if !is_synced() {
            tokio::time::sleep(SYNC_WAIT).await;
        }
        if is_synced() {
            self.tier.evict_to(end);
            self.replica.clean().await;
        }
    }

    /// The damage in the archive for which this replica, as the leader, sends no snapshots: they would
    /// replace logs that may have the last good copy.
    #[must_use]
    pub fn snapshots_held_for(&self) -> Option<Damage> {
        self.replica.start.held_for()
    }

    /// Lets exactly `followers` get a snapshot despite `damage`.
    pub fn release_snapshots(&self, damage: &Damage, followers: BTreeSet<BrokerId>) {
        self.replica.start.release(damage, followers);
    }

    pub(crate) fn note_damage(&self, first_index: LogIndex) {
        if let Some(segment) =
            self.replica.log.segments().iter().find(|segment| segment.first_index == first_index)
        {
            self.tier.note_damage(segment.end_offset);
        }
    }
}
