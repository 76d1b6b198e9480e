//! Makes a consumer group read a partition from its beginning if the partition was created after
//! the group subscribed.
//!
//! In a partition without a committed offset, a member starts where its start policy says (Kafka's
//! `auto.offset.reset`). With *latest*, the member would skip everything written to a new partition
//! before the partition was assigned to it. The coordinator's leader therefore commits a start
//! offset for each new partition *before* it assigns the partition. Members then find an ordinary
//! committed offset, so this works for every kind of client. Nothing is lost if the leader fails
//! between the two steps.
//!
//! The leader recognizes new partitions in three ways:
//!
//! - **While members subscribe**, the group's state lists the topics and their partition counts.
//!   Every partition beyond that list is new ([`rules::added_while_subscribed`]).
//! - **Classic members** assign the partitions themselves, and only those that they have noticed.
//!   The group records the partition counts at each assignment, and every partition beyond them is
//!   new, also after the members have left ([`start_assigned`]).
//! - **Otherwise**, the group has only its offsets. A partition above the highest
//!   committed one is either new, or was left out by an offset reset or by a member that crashed
//!   early. It counts as new unless its first record is older than the group's commits
//!   ([`Candidate`]). This check compares times from the clocks of two leaders: the partition's and
//!   the coordinator's. After a mirror or a restore has copied the offsets, it always counts as new.

mod classic;
mod first_records;
mod rules;

use std::sync::Arc;
use std::time::Duration;

use tidelog_metadata::Machine;
use tidelog_raft::CommandError;
use tidelog_state::group::{Group, OffsetChange, Outcome, Topics};
use tidelog_types::GroupName;
use tokio::time::timeout;
use tracing::info;

use crate::coordinator::{LocalCoordinator, resolve};
use crate::{Core, limits};
pub(crate) use classic::start_assigned;
use first_records::FirstRecord;
pub(super) use rules::added_while_subscribed;
pub(crate) use rules::{Candidate, added_to_committed_topics, matched_since_last_commit};

/// How long storing one chunk of start offsets may take.
const STORE_TIMEOUT: Duration = Duration::from_secs(2);

/// Stores start offsets for the partitions that were added to the group's topics: those that exist
/// in the cluster metadata (`machine`), but that the group's state does not list yet.
pub(crate) async fn start_added(
    led: &LocalCoordinator,
    name: &GroupName,
    machine: &Machine,
) -> Result<(), CommandError> {
    let starts = led.coordinator.group(name.as_str()).map(|group| {
        let current = subscribed_topics(machine, &group);
        added_while_subscribed(&group, &current)
    });
    store(led, name, starts.unwrap_or_default()).await
}

/// Stores start offsets for those partitions in `candidates` that turn out to be newer than the
/// group's subscription.
pub(crate) async fn start_candidates(
    core: &Arc<Core>,
    led: &LocalCoordinator,
    name: &GroupName,
    candidates: Vec<Candidate>,
) -> Result<(), CommandError> {
    if candidates.is_empty() {
        return Ok(());
    }
    let (core, led, name) = (Arc::clone(core), led.clone(), name.clone());
    // Run the lookup and the commit in a task that outlives this call. A member with a short
    // session timeout may cancel its heartbeat while the lookup waits for an offline partition. The
    // task then finishes anyway, so the offsets are stored by the time the member retries.
    let task = tokio::spawn(async move {
        let firsts = first_records::find_with_retries(&core, &led.cluster, &candidates).await;
        let starts = candidates.into_iter().zip(firsts);
        let starts = starts.filter_map(|(candidate, first)| candidate.start(first));
        store(&led, &name, starts.collect()).await
    });
    task.await.unwrap_or(Err(CommandError::Unknown))
}

/// The start offsets of those partitions in `candidates` that are newer than the group's
/// subscription and already hold records. Stores nothing.
pub(crate) async fn with_unread_records(
    core: &Arc<Core>,
    led: &LocalCoordinator,
    candidates: Vec<Candidate>,
) -> Vec<OffsetChange> {
    let firsts = first_records::find(core, &led.cluster, &candidates).await;
    let candidates = candidates.into_iter().zip(firsts);
    let written = candidates.filter(|(_, first)| matches!(first, FirstRecord::At(..)));
    written.filter_map(|(candidate, first)| candidate.start(first)).collect()
}

/// The topics in `machine` that the group's members subscribe to, by name or by pattern.
pub(super) fn subscribed_topics(machine: &Machine, group: &Group) -> Topics {
    resolve(machine, group.named_topics().into_iter(), group.patterns().into_iter())
}

/// Stores start offsets, except for partitions that were committed or assigned in the meantime.
pub(super) async fn store(
    led: &LocalCoordinator,
    name: &GroupName,
    starts: Vec<OffsetChange>,
) -> Result<(), CommandError> {
    for chunk in starts.chunks(limits::GROUP_OFFSETS_MAX) {
        let Some(group) = led.coordinator.group(name.as_str()) else { break };
        let chunk = rules::still_needed(&group, chunk.iter().cloned());
        if chunk.is_empty() {
            continue;
        }
        let command = rules::command(name, &group, chunk.clone());
        // Drop our reference to the group's state. As long as the reference exists, the coordinator
        // has to copy the state in order to apply the command.
        drop(group);
        let stored = timeout(STORE_TIMEOUT, led.coordinator.propose(&command)).await;
        let outcome = stored.unwrap_or(Err(CommandError::Unknown))?;
        if matches!(outcome, Outcome::Committed(results) if results.iter().any(Result::is_err)) {
            // The commit was rejected because a member has just joined, and only members may commit
            // in an active group. Make the caller retry. The retry stores the offsets with an
            // offset reset (a seek), which an active group allows.
            return Err(CommandError::Unknown);
        }
        for starts in chunk.chunk_by(|a, b| a.topic == b.topic) {
            let (topic, partitions) = (&starts[0].name, starts.len());
            info!(group = %name, %topic, partitions, "the consumer group will read newly created partitions from their beginning");
        }
    }
    Ok(())
}
