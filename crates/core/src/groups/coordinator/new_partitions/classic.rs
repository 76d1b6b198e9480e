//! Stores the start offsets of a classic group, before its members get their assignment.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tidelog_metadata::Machine;
use tidelog_raft::CommandError;
use tidelog_state::TOPICS_MAX;
use tidelog_state::group::{AssignedTopics, Group, consumer_protocol};
use tidelog_types::{CollectTree, FeatureLevel, GroupName, TopicName};
use tokio::time::{Instant, timeout_at};

use super::{added_to_committed_topics, start_candidates};
use crate::Core;
use crate::coordinator::LocalCoordinator;

/// How long an assignment waits for newer metadata. Groups must rebalance without the controller.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(1);

/// Stores start offsets for the new partitions of the topics that the classic members subscribe to.
/// Returns those topics, which the group must record together with `assignments`.
pub(crate) async fn start_assigned(
    core: &Arc<Core>,
    led: &LocalCoordinator,
    name: &GroupName,
    assignments: &[Bytes],
) -> Result<AssignedTopics, CommandError> {
    if led.cluster.machine().feature_level() < FeatureLevel::SAFE_DEFAULTS {
        return Ok(AssignedTopics::new());
    }
    // The members may have newer metadata than this broker. A new partition that this broker has not
    // heard of would be assigned without a start offset.
    if !assignments.iter().all(|assignment| is_known(&led.cluster.machine(), assignment)) {
        let deadline = Instant::now() + CATCH_UP_TIMEOUT;
        // The assignment may also name a deleted topic, so continue after a failure.
        let _ = timeout_at(deadline, led.cluster.catch_up_in_memory(deadline)).await;
    }
    let machine = led.cluster.machine();
    let found = led.coordinator.group(name.as_str()).map(|group| {
        (subscribed_topics(&machine, &group), added_to_committed_topics(&machine, &group))
    });
    let (topics, mut candidates) = found.unwrap_or_default();
    candidates.retain(|candidate| topics.contains_key(candidate.topic()));
    start_candidates(core, led, name, candidates).await?;
    Ok(topics)
}

/// Whether `machine` has every partition of a member's assignment.
fn is_known(machine: &Machine, assignment: &[u8]) -> bool {
    let topics = consumer_protocol::read_assignment(assignment).unwrap_or_default();
    topics.iter().all(|(name, partitions)| {
        let count = machine.topic_by_name(name).map_or(0, |topic| topic.partitions.len());
        partitions.iter().all(|partition| (*partition as usize) < count)
    })
}

fn subscribed_topics(machine: &Machine, group: &Group) -> AssignedTopics {
    let Some(classic) = group.classic() else { return AssignedTopics::new() };
    let subscriptions = classic
        .members()
        .filter_map(|(_, member)| consumer_protocol::subscription(classic, member));
    let names: BTreeSet<_> = subscriptions.flatten().collect_tree();
    let describe = |name: TopicName| {
        let topic = machine.topic_by_name(name.as_str());
        (name, topic.map(|topic| (topic.id, topic.partitions.len() as u32)))
    };
    let valid = names.into_iter().filter_map(|name| TopicName::new(name).ok());
    valid.take(TOPICS_MAX).map(describe).collect_tree()
}
