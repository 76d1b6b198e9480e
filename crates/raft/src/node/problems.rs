//! Names a node's replicas that are not a complete copy of their Raft group, and the work that waits for
//! disk space. The coalesced heartbeats tell all other nodes about those replicas.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use tidelog_types::RaftGroupId;
use tidelog_types::sync::MutexExt;
use tokio::sync::Notify;

use super::recovery::repair::RepairError;
use super::{Node, Shared};
use crate::replica::Replica;
use crate::replica::completeness::Completeness;

const RUNBOOK: &str = "see \"A disk is corrupt\" in docs/runbook.md";

#[derive(Debug, Default)]
pub(super) struct Problems {
    closed: Mutex<BTreeMap<RaftGroupId, Closed>>,
    /// Wakes the task that restores missing records.
    pub(super) found_incomplete: Notify,
}

/// A replica that is quarantined or failed to open.
#[derive(Debug)]
struct Closed {
    reason: String,
    repair_error: Option<String>,
}

impl Closed {
    fn describe(&self) -> String {
        let line = out_of_service(&self.reason);
        let Some(err) = &self.repair_error else { return line };
        format!("{line}; {err}; {RUNBOOK}")
    }
}

impl Node {
    /// One line for each problem of this node's replicas, starting with the metadata's.
    #[must_use]
    pub fn storage_problems(&self) -> Vec<(RaftGroupId, String)> {
        let mut problems = self.shared.damaged_replicas(&self.shared.replicas());
        let waiting = self.shared.budget.waiting().into_iter();
        problems.extend(waiting.map(|(group, refusal)| (group, refusal.to_string())));
        problems.sort_by_key(|(group, _)| *group != RaftGroupId::METADATA);
        problems
    }

    /// The replicas whose copy, repair or compaction waits for disk space.
    #[must_use]
    pub fn waiting_for_space(&self) -> Vec<RaftGroupId> {
        self.shared.budget.waiting().into_iter().map(|(group, _)| group).collect()
    }
}

impl Shared {
    /// Records why a replica is not open, or with `None` that it is open or deleted.
    pub(super) fn set_closed(&self, group: RaftGroupId, reason: Option<String>) {
        let mut closed = self.problems.closed.locked();
        match reason {
            Some(reason) => closed.insert(group, Closed { reason, repair_error: None }),
            None => closed.remove(&group),
        };
    }

    pub(super) fn is_closed(&self, group: RaftGroupId) -> bool {
        self.problems.closed.locked().contains_key(&group)
    }

    /// Records how the latest repair of a closed replica ended. The budget reports a lack of space.
    pub(super) fn record_repair(&self, group: RaftGroupId, err: Option<&RepairError>) {
        if let Some(closed) = self.problems.closed.locked().get_mut(&group) {
            let err = err.filter(|err| !matches!(err, RepairError::NoSpace(_)));
            closed.repair_error = err.map(ToString::to_string);
        }
    }

    /// The closed replicas, and those among the `open` ones that have failed or lack records.
    pub(super) fn damaged_replicas(&self, open: &[Arc<Replica>]) -> Vec<(RaftGroupId, String)> {
        let describe = |(group, closed): (&RaftGroupId, &Closed)| (*group, closed.describe());
        let mut damaged = Vec::from_iter(self.problems.closed.locked().iter().map(describe));
        damaged.extend(
            open.iter().filter_map(|replica| Some((replica.group, self.damage_of(replica)?))),
        );
        damaged.extend(self.scrubber.unrepaired().into_iter().map(|(group, segment)| {
            (group, format!("segment {segment} is corrupt or missing, and could not be repaired yet; {RUNBOOK}"))
        }));
        damaged
    }

    fn damage_of(&self, replica: &Replica) -> Option<String> {
        if let Some(failure) = replica.failure() {
            // openraft wraps an error of the log in its own debug text.
            let cause = replica.log.poisoned().map_or(failure, |err| err.to_string());
            return Some(match replica.group {
                // No repair reopens this replica, because the broker depends on it.
                RaftGroupId::METADATA => format!(
                    "the replica has failed: {cause}; check the broker's log and disk, and restart it"
                ),
                _ => out_of_service(&cause),
            });
        }
        let Completeness::Missing(offsets) = replica.completeness() else { return None };
        self.problems.found_incomplete.notify_one();
        Some(match &*replica.loss.locked() {
            Some(failure) => format!("{offsets}; {failure}"),
            None => format!("{offsets}; they are being copied"),
        })
    }
}

fn out_of_service(reason: &str) -> String {
    format!("the replica is out of service: {reason}")
}
