//! Who may write to a partition, and what a mirror partition knows about its source.
//!
//! The metadata holds the mode that a topic should have, with a revision, and each leader commits it
//! to its partition's log. The metadata alone would not be enough: a new leader with stale metadata
//! would copy records from the source after local ones.

use std::ops::Range;

use tidelog_types::{Gaps, Offset, Timestamp};

const SET: u8 = 16;
const CHECKPOINT: u8 = 17;

/// The highest offset that a mirror accepts from its source, and the widest failover gap. It bounds
/// the gap batches that a source can make a partition write.
pub const MIRROR_OFFSET_MAX: u64 = 1 << 48;

/// The revision of the mode in which a restore fills a new partition. The metadata has a higher one.
pub const RESTORE_REVISION: u64 = 1;

/// Who may write to a topic.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum WriteMode {
    /// Clients.
    #[default]
    Writable,
    /// No client. Open transactions can still end.
    ReadOnly,
    /// Only the task that copies the topic from another cluster.
    Mirror,
}

/// The replicated write mode of a partition.
///
/// Invariant: no client's record is written below `handover.end` once that is set. So an offset
/// never names one record here and another at the source.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct WriteState {
    /// The revision of the mode. It is 0 until a mode is set, and never decreases.
    pub revision: u64,
    /// The mode.
    pub mode: WriteMode,
    /// The offset at which the mode took effect. It moves past a failover's gap, and past transaction
    /// markers that are written while the partition is read-only.
    pub settled_at: Offset,
    /// The offset at which the partition last became a mirror.
    pub mirrored_from: Offset,
    /// After a promotion: from the end of the copy to the first offset for clients. It is empty
    /// unless the promotion was a failover.
    pub handover: Range<Offset>,
    /// The gaps that the mirror has written.
    pub gaps: Gaps,
    /// What the leaders have learned about the source.
    pub source: SourceCheckpoint,
}

inventory!(WriteState {
    WriteModes: revision, mode, settled_at;
    Offsets: handover, gaps;
    Mirrors: mirrored_from;
} nested: source);

/// The facts about a source partition that must survive a change of leader.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SourceCheckpoint {
    /// A recent high watermark of the source.
    pub end: Offset,
    /// When the copy was last complete, or else when it began.
    pub caught_up: Option<Timestamp>,
    /// The last offsets that the source deleted before they were copied, and when that was noticed.
    pub lost: Option<(Range<Offset>, Timestamp)>,
    /// Why copying has stopped, or an empty string. A new revision clears it.
    pub stop: String,
}

inventory!(SourceCheckpoint {
    Mirrors: end, caught_up;
    Brokers: lost, stop;
});

/// A change to a [`WriteState`]. It needs the feature level `mirroring`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ModeCommand {
    /// Sets the mode, unless the partition has this revision or a later one.
    Set {
        /// The revision in the metadata.
        revision: u64,
        /// The mode.
        mode: WriteMode,
        /// For a failover: how many offsets to skip beyond the source's end. Otherwise 0.
        gap: u64,
        /// The last high watermark of the source that the leader knows.
        source_end: Offset,
    },
    /// Replaces the checkpoint, if the partition still has this revision.
    Checkpoint(u64, SourceCheckpoint),
}

impl WriteState {
    /// Whether the mirror writes the batch at `offset`: as a copy, or to fill a failover's gap.
    #[must_use]
    pub fn is_mirrored_at(&self, offset: Offset) -> bool {
        self.mode == WriteMode::Mirror || offset < self.handover.end
    }

    pub(super) fn apply(&mut self, command: &ModeCommand, high_watermark: Offset) {
        match *command {
            ModeCommand::Set { revision, mode, gap, source_end } if revision > self.revision => {
                // A failover can overtake the command that makes a new partition a mirror.
                let was_mirror = self.mode == WriteMode::Mirror || self.revision == 0 && gap > 0;
                if was_mirror && mode != WriteMode::Mirror {
                    self.hand_over(high_watermark, source_end, gap);
                } else if !was_mirror && mode == WriteMode::Mirror {
                    *self =
                        Self { mirrored_from: high_watermark, gaps: self.gaps, ..Self::default() };
                }
                self.revision = revision;
                self.settled_at = high_watermark.max(self.handover.end);
                self.mode = mode;
                self.source.stop.clear();
            }
            ModeCommand::Checkpoint(revision, ref source) if revision == self.revision => {
                self.source = source.clone();
            }
            _ => {}
        }
    }

    fn hand_over(&mut self, copied: Offset, source_end: Offset, gap: u64) {
        let known = self.source.end.max(source_end).min(Offset(MIRROR_OFFSET_MAX));
        self.source.end = known.max(copied);
        let first =
            if gap == 0 { copied } else { self.source.end.plus(gap.min(MIRROR_OFFSET_MAX)) };
        self.handover = copied..first;
    }
}

impl ModeCommand {
    /// Whether `bytes` are such a command, and not another command of a partition.
    #[must_use]
    pub fn is_encoded_in(bytes: &[u8]) -> bool {
        matches!(bytes, [_, SET | CHECKPOINT, ..])
    }
}

encode_and_decode!(ModeCommand, "write mode command");

stored! {
    enum ModeCommand {
        SET => Set { revision, mode, gap, source_end },
        CHECKPOINT => Checkpoint(revision, source),
    };
    enum WriteMode { 0 => Writable, 1 => ReadOnly, 2 => Mirror };
    struct WriteState { revision, mode, settled_at, mirrored_from, handover, gaps, source };
    struct SourceCheckpoint { end, caught_up, lost, stop };
}
