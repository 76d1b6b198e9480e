//! What the store should have of a cluster, so that a restore can tell a missing upload from none.

use std::collections::BTreeMap;

use tidelog_types::{Offset, RaftGroupId, Timestamp};

/// The controller's summary of all uploads.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RecoveryPoints {
    /// The number of the newest snapshot of the metadata.
    pub metadata: u64,
    /// The partitions that must have a manifest.
    pub partitions: BTreeMap<RaftGroupId, RecoveryPoint>,
}

/// How far a partition was uploaded.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RecoveryPoint {
    /// The end of the archive.
    pub end: Offset,
    /// No record from `end` on was acknowledged before this time. An idle partition uploads no manifest
    /// that could say so.
    pub complete_to: Timestamp,
}

impl RecoveryPoint {
    /// Creates a point.
    #[must_use]
    pub const fn new(end: Offset, complete_to: Timestamp) -> Self {
        Self { end, complete_to }
    }
}

encode_and_decode!(RecoveryPoints, "recovery points");

stored! {
    struct RecoveryPoints { metadata, partitions };
    struct RecoveryPoint { end, complete_to };
}
