//! What the balancer publishes for health, metrics and its status.

use std::collections::BTreeMap;

use tidelog_proto::v1::ReplicaCopy;
use tidelog_types::RaftGroupId;

/// The result of a review.
#[derive(Debug, Default)]
pub(crate) struct Report {
    pub(crate) copies: Vec<ReplicaCopy>,
    pub(crate) warnings: Vec<String>,
    pub(crate) stuck_moves: usize,
    pub(crate) unmet_goals: usize,
    /// The size of each partition.
    pub(crate) bytes: BTreeMap<RaftGroupId, u64>,
}
