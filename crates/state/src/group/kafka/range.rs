//! The range assignor, which keeps topics co-partitioned.
//!
//! Each topic is cut into one contiguous range per subscriber. If two topics have the same
//! subscribers and partition count, a member gets the same partition numbers in both, and can
//! therefore join their records by key.

use std::collections::{BTreeMap, BTreeSet};

use tidelog_types::{MemberId, PartitionId, TopicId};

use crate::group::Partition;

/// Computes which member should own each partition of the subscribed topics. Members get their
/// ranges in the given order. If a topic doesn't divide evenly, the first members get one extra
/// partition each.
pub(super) fn assign(
    members: &[(&MemberId, &BTreeSet<TopicId>)],
    partitions: &BTreeMap<TopicId, u32>,
) -> BTreeMap<Partition, MemberId> {
    let mut target = BTreeMap::new();
    for (topic, count) in partitions {
        let subscribers: Vec<_> = members.iter().filter(|(_, it)| it.contains(topic)).collect();
        let mut unassigned = 0..*count;
        for (index, (member, _)) in subscribers.iter().enumerate() {
            let share = unassigned.len().div_ceil(subscribers.len() - index);
            for partition in unassigned.by_ref().take(share) {
                target.insert((*topic, PartitionId(partition)), (*member).clone());
            }
        }
    }
    target
}
