//! Whether a replica has every record that its partition retains. See
//! [`log_start`](crate::store::log_start).

use std::collections::BTreeSet;

use futures_util::future::join_all;
use tidelog_types::{CollectTree, LogIndex, NodeId, Offset};

use super::Replica;
use super::metrics::latest;
use crate::config::position;
use crate::link::read_log::LogStream;
use crate::store::log_start::Missing;

/// How a replica's first segment compares with the replicated log start offset.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Completeness {
    Complete,
    /// The log starts late, but the replica may not know the latest trim.
    Unverified,
    Missing(Missing),
}

/// Why the last attempt to restore the missing records failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum RestoreFailure {
    #[error("no other replica has them: restore the files, or trim the partition to offset {0}")]
    NoCopy(Offset),
    /// A voter that may have the records could not supply them yet.
    #[error("{0}")]
    Delayed(String),
}

impl Replica {
    pub(crate) fn completeness(&self) -> Completeness {
        // Read the log first: the bounds rise before the segments are deleted.
        let first = self.log.log_start();
        let missing = || self.start.known()?.check(first).err();
        if missing().is_none() {
            return Completeness::Complete;
        }
        if !self.knows_start() {
            return Completeness::Unverified;
        }
        // The bounds may have risen just before they became known.
        missing().map_or(Completeness::Complete, Completeness::Missing)
    }

    /// Whether this replica knows every trim that can have deleted its segments.
    fn knows_start(&self) -> bool {
        let applied = latest(&self.raft.metrics(), |now| now.last_applied.as_ref().map(position));
        let is_current = || self.confirmed_claim().is_some() && applied == self.log.last();
        let is_ready = self.leadership.borrow().ready;
        is_ready || self.start.is_told() || is_current()
    }

    /// Asks `nodes` about their replicas, and returns those that are complete and have synced the entries
    /// below `end`.
    pub(crate) async fn complete_among(
        &self,
        nodes: impl IntoIterator<Item = NodeId>,
        end: LogIndex,
    ) -> BTreeSet<NodeId> {
        let ask = |node: NodeId| async move {
            let is_complete = match node == self.me {
                true => self.completeness() == Completeness::Complete,
                false => {
                    LogStream::is_complete(&self.failover.peers.get(node), self.group, end).await
                }
            };
            is_complete.then_some(node)
        };
        join_all(nodes.into_iter().map(ask)).await.into_iter().flatten().collect_tree()
    }
}
