//! Restores a lost cluster or a deleted topic. The job is in the metadata, so it survives a failover.
//!
//! 1. The call makes a [`preview`], and commits the definitions with the ends that it has found. The topics
//!    refuse all clients.
//! 2. Each partition's leader adopts its archive, at least up to that end, see `leader::adoption`. In the
//!    restore of a cluster, it rewinds the [`queues`].
//! 3. The controller stores the committed [`offsets`] of a cluster, or the [`deleted_offsets`] of a topic.
//! 4. The controller opens the topics.
//!
//! The first two steps fill the [`report`].

pub(crate) mod archived;
pub(crate) mod backup;
mod deleted_offsets;
pub(crate) mod notes;
pub(crate) mod offsets;
pub(crate) mod preview;
pub(crate) mod queues;
pub(crate) mod repeated;
pub(crate) mod report;

use std::time::Duration;

use tidelog_core::features::Internals;
use tidelog_metadata::TieringChange;
use tidelog_types::{PartitionId, RaftGroupId, TopicId};
use tracing::info;

use crate::store::Context;
use crate::{StoreError, TieringRuntime, status};

const INTERVAL: Duration = Duration::from_secs(1);

/// Runs until the broker stops. It works while the broker is the controller.
pub(crate) async fn finish(cx: &Context) {
    loop {
        cx.cluster.node.ticker().tick(INTERVAL).await;
        cx.core.runtime::<TieringRuntime>().problems.record("restore", step(cx).await);
    }
}

async fn step(cx: &Context) -> Result<(), StoreError> {
    let machine = cx.cluster.machine();
    let tables = machine.tiering();
    let lost_cluster = tables.restored_from().filter(|_| tables.is_restoring_cluster());
    if cx.cluster.controller() != Some(cx.cluster.me)
        || (tables.restoring().is_empty() && lost_cluster.is_none())
    {
        return Ok(());
    }
    let mut topics = Vec::from_iter(tables.restoring().iter().copied());
    let survey = status::survey(&cx.core, &cx.cluster, &topics).await;
    let is_filled = |id: &TopicId| {
        let mut partitions = 0..machine.topic(*id).map_or(0, |topic| topic.partitions.len() as u32);
        partitions.all(|number| {
            survey
                .leader(RaftGroupId::new(*id, PartitionId(number)))
                .is_some_and(|partition| !partition.is_restoring)
        })
    };
    topics.retain(is_filled);
    match lost_cluster {
        Some(lost) if topics.len() == tables.restoring().len() => {
            offsets::restore(cx, lost, &survey).await?
        }
        None if !topics.is_empty() => deleted_offsets::restore(cx, &topics, &survey).await?,
        _ => return Ok(()),
    }
    let count = topics.len();
    cx.propose(TieringChange::Finish(topics)).await?;
    info!(topics = count, "finished a restore");
    Ok(())
}
