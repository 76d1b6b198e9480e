//! Gives a restored topic the committed offsets that it had when it was deleted.
//!
//! The coordinators keep them under the old topic id for as long as the topic can be restored. No client
//! sees them meanwhile, because every read of offsets goes through the live topics.

use std::collections::BTreeMap;

use tidelog_core::coordinator::coordinators;
use tidelog_core::groups::COPIED;
use tidelog_metadata::{Machine, Topic};
use tidelog_state::group::{Group, OffsetChange};
use tidelog_types::{RaftGroupId, TopicId};

use super::backup;
use super::offsets::{bounds, missing, send_all, within};
use crate::schedule::{Task, run_everywhere};
use crate::status::Survey;
use crate::store::Context;
use crate::{StoreError, failed};

/// Commits the offsets of the deleted topics that `topics` are restored from.
pub(super) async fn restore(
    cx: &Context,
    topics: &[TopicId],
    survey: &Survey,
) -> Result<(), StoreError> {
    let machine = cx.cluster.machine();
    if coordinators(&machine) == 0 {
        return Ok(());
    }
    // The last periodic snapshots can be older than the last commits.
    for (broker, problems) in run_everywhere(cx, &[Task::Offsets]).await {
        if let Some(problem) = problems.first() {
            return Err(failed(format_args!("broker {broker}: {problem}")));
        }
    }
    let snapshots = backup::coordinators(cx, cx.bucket.cluster(), None).await?;
    missing(snapshots.len(), coordinators(&machine))?;
    let successors = successors(&machine, topics);
    for snapshot in snapshots {
        let groups = snapshot.groups();
        let offsets = groups.map(|(name, group)| (name.clone(), moved(group, &successors, survey)));
        send_all(cx, offsets.collect()).await?;
    }
    Ok(())
}

/// The restored `topics`, by the ids that they had before their deletion.
fn successors<'a>(machine: &'a Machine, topics: &[TopicId]) -> BTreeMap<TopicId, &'a Topic> {
    let mut successors = BTreeMap::new();
    for id in topics {
        if let Some(old) = machine.tiering().ancestors(*id).first()
            && let Some(topic) = machine.topic(*id)
        {
            successors.insert(old.topic, topic);
        }
    }
    successors
}

fn moved(
    group: &Group,
    successors: &BTreeMap<TopicId, &Topic>,
    survey: &Survey,
) -> Vec<OffsetChange> {
    let offsets = group.offsets().filter_map(|(&(old, partition), committed)| {
        let topic = successors.get(&old)?;
        let (restored, end) = bounds(survey, RaftGroupId::new(topic.id, partition))?;
        Some(OffsetChange {
            topic: topic.id,
            name: topic.name.clone(),
            partition,
            offset: within(committed.offset, &restored, end),
            leader_epoch: COPIED,
            metadata: committed.metadata.clone(),
        })
    });
    offsets.collect()
}
