//! Has replicas repaired whose committed entries the Raft group has given up. See
//! [`divergence`](crate::replica::divergence).

use tidelog_types::{RaftGroupId, with_sources};
use tokio::sync::mpsc;
use tracing::error;

use crate::node::Node;

/// The maximum number of replicas that wait to be quarantined. Further reports wait for room.
pub(in crate::node) const REPORTS_MAX: usize = 64;

const REASON: &str = "its Raft group has continued without committed entries that this replica has";

/// Quarantines each reported replica. Runs until the node stops.
pub(in crate::node) async fn quarantine_diverged(
    node: Node,
    mut reports: mpsc::Receiver<RaftGroupId>,
) {
    while let Some(group) = reports.recv().await {
        error!(%group, "the leader lacks committed entries of this replica: copying the leader's log, and keeping the last segment as a .rotten file");
        if group != RaftGroupId::METADATA {
            node.shared.request_quarantine(group, REASON.to_owned()).await;
            continue;
        }
        // The broker cannot run without the metadata, and repairs it when it starts.
        let next = match node.quarantine(group).await {
            Ok(_) => "start the broker again to repair it".to_owned(),
            Err(err) => with_sources(&err),
        };
        node.shared.fatal.get_or_init(|| format!("closed the metadata, because {REASON}: {next}"));
    }
}
