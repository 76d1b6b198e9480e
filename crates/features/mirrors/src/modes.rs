//! Commits the metadata's write modes to the partitions that this broker leads.

use std::sync::Arc;
use std::time::Duration;

use futures_util::{FutureExt, StreamExt, stream};
use tidelog_core::cluster::Cluster;
use tidelog_core::features::Internals;
use tidelog_core::partition::{append_mirrored, propose_error};
use tidelog_core::{Core, Error};
use tidelog_metadata::TopicMode;
use tidelog_raft::Partition;
use tidelog_state::partition::ModeCommand;
use tidelog_types::sync::MutexExt;
use tokio::time::timeout;
use tracing::debug;

use crate::MirrorRuntime;

const CONCURRENCY: usize = 512;
/// After this time, a partition is left to the next pass.
const TIMEOUT: Duration = Duration::from_secs(3);

/// Makes one attempt for each partition whose mode is not in force.
pub(crate) async fn apply_all(core: &Core, cluster: &Arc<Cluster>) {
    let tables = Arc::clone(cluster.machine().mirrors());
    let mut steps = Vec::new();
    for replica in cluster.hosted.all() {
        let Some((wanted, partition)) = tables.mode(replica.group.topic).zip(replica.partition())
        else {
            continue;
        };
        if cluster.refuse_restoring(replica.group.topic).is_err()
            && partition.archive().adopted.is_none()
        {
            continue;
        }
        let writes = partition.write_state();
        let end = partition.watermarks().progress.high_watermark;
        if replica.leads() && (writes.revision < wanted.revision || end < writes.handover.end) {
            steps.push(timeout(TIMEOUT, apply(core, cluster, partition.clone(), wanted)).boxed());
        }
    }
    let mut outcomes = stream::iter(steps).buffer_unordered(CONCURRENCY);
    while let Some(outcome) = outcomes.next().await {
        if let Ok(Err(err)) = outcome {
            debug!(%err, "cannot change a partition's write mode yet");
        }
    }
}

async fn apply(
    core: &Core,
    cluster: &Arc<Cluster>,
    partition: Partition,
    wanted: &TopicMode,
) -> Result<(), Error> {
    let group = partition.group();
    if partition.write_state().revision < wanted.revision {
        let seen = core
            .runtime::<MirrorRuntime>()
            .observations
            .locked()
            .get(&group)
            .and_then(|seen| seen.end);
        let command = ModeCommand::Set {
            revision: wanted.revision,
            mode: wanted.mode,
            gap: wanted.gap(group.partition.0),
            source_end: seen.map(|(end, _)| end).unwrap_or_default(),
        };
        partition
            .change_write_state(&command)
            .await
            .map_err(|err| propose_error(core, cluster, group, &err))?;
    }
    let end = partition.watermarks().progress.high_watermark;
    let writes = partition.write_state();
    append_mirrored(core, cluster, group, writes.revision, end..writes.handover.end, Vec::new())
        .await
}
