//! What a restore must bring back.

use std::collections::{BTreeMap, BTreeSet};

use tidelog_types::{Offset, RaftGroupId, Timestamp, TopicId};

use crate::MoveReport;

/// What the preview of a restore has found, and what the operator has chosen.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RestorePlan {
    /// For each partition of the new topics, the end of its backup if it has one.
    pub ends: BTreeMap<TopicId, Vec<Option<Offset>>>,
    /// The writable topics that come back read-only.
    pub read_only: BTreeSet<TopicId>,
    /// For a cluster: the number of coordinators that have a backup.
    pub coordinators: u32,
    /// For a cluster: the time whose offsets the groups get, instead of the newest.
    pub rewind_to: Option<Timestamp>,
    /// For a cluster: a checksum that changes when its backup does.
    pub fingerprint: Option<u32>,
    /// The new topics whose missing and damaged records become gaps.
    pub accepts_loss: BTreeSet<TopicId>,
    /// The first report of the restore. It moves to the cluster's list when the restore starts.
    pub report: Option<MoveReport>,
}

impl RestorePlan {
    /// The offset up to which a partition must be restored.
    #[must_use]
    pub fn end(&self, group: RaftGroupId) -> Option<Offset> {
        *self.ends.get(&group.topic)?.get(group.partition.0 as usize)?
    }
}
