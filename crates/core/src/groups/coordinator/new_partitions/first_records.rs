//! Asks partition leaders where their logs begin and when the first record was appended.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::join_all;
use tidelog_proto::v1::offset_spec::Spec;
use tidelog_proto::v1::{ListOffsetsItem, OffsetBound, OffsetSpec};
use tidelog_types::sync::MutexExt;
use tidelog_types::{ErrorCode, NodeId, Offset, Timestamp};
use tokio::time::{Instant, timeout_at};

use super::super::lag::list;
use super::Candidate;
use crate::cluster::Cluster;
use crate::cluster::route::Failure;
use crate::{Core, Error, limits};

/// The timeout for looking up the partitions' first records. It allows time for a leader election,
/// but no more, because a joining member is waiting for the result.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(1);

/// The first record of a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FirstRecord {
    /// The partition is empty, and its next record gets this offset.
    Empty(Offset),
    /// The record's offset and append time.
    At(Offset, Timestamp),
    /// The partition's leader did not respond.
    Unknown,
}

/// Looks up the first record of each partition in `candidates`, in order. Asks each leader once.
pub(super) async fn find(
    core: &Arc<Core>,
    cluster: &Arc<Cluster>,
    candidates: &[Candidate],
) -> Vec<FirstRecord> {
    let mut firsts = vec![FirstRecord::Unknown; candidates.len()];
    fill_in(core, cluster, candidates, &mut firsts, Instant::now() + LOOKUP_TIMEOUT).await;
    firsts
}

/// Like [`find`], but retries unanswered partitions until the lookup times out.
pub(super) async fn find_with_retries(
    core: &Arc<Core>,
    cluster: &Arc<Cluster>,
    candidates: &[Candidate],
) -> Vec<FirstRecord> {
    let deadline = Instant::now() + LOOKUP_TIMEOUT;
    let known = Mutex::new(vec![FirstRecord::Unknown; candidates.len()]);
    let attempt = |_: Option<&Error>| async {
        let mut firsts = known.locked().clone();
        fill_in(core, cluster, candidates, &mut firsts, deadline).await;
        let is_complete = !firsts.contains(&FirstRecord::Unknown);
        *known.locked() = firsts;
        let missing = || Error::new(ErrorCode::LeaderNotAvailable, "a leader did not respond");
        is_complete.then_some(()).ok_or_else(|| Failure::Transient(missing()))
    };
    // After a failure, the remaining partitions stay unknown.
    let _ = cluster.retry(deadline, attempt).await;
    known.locked().clone()
}

/// Looks up the entries of `firsts` that are still unknown.
async fn fill_in(
    core: &Arc<Core>,
    cluster: &Arc<Cluster>,
    candidates: &[Candidate],
    firsts: &mut [FirstRecord],
    deadline: Instant,
) {
    let mut by_leader: BTreeMap<NodeId, Vec<_>> = BTreeMap::new();
    for (candidate, first) in candidates.iter().zip(firsts) {
        if *first == FirstRecord::Unknown
            && let Some((leader, _)) = cluster.leader_of(candidate.raft_group())
        {
            by_leader.entry(leader).or_default().push((candidate, first));
        }
    }
    let lookups = by_leader.into_iter().map(|(leader, mut entries)| async move {
        for chunk in entries.chunks_mut(limits::LIST_OFFSETS_ITEMS_MAX) {
            ask_leader(core, cluster, leader, chunk).await;
        }
    });
    // Partitions that miss the deadline stay unknown.
    let _ = timeout_at(deadline, join_all(lookups)).await;
}

async fn ask_leader(
    core: &Arc<Core>,
    cluster: &Arc<Cluster>,
    leader: NodeId,
    entries: &mut [(&Candidate, &mut FirstRecord)],
) {
    let earliest = Spec::Bound(OffsetBound::Earliest.into());
    let items = entries.iter().map(|(candidate, _)| item(candidate, earliest)).collect();
    let starts = list(core, cluster, leader, items).await;
    let (mut items, mut answered) = (Vec::new(), Vec::new());
    for ((candidate, first), start) in entries.iter_mut().zip(starts) {
        let Some(start) = start.and_then(|start| Offset::from_wire(start.offset)) else { continue };
        items.push(item(candidate, Spec::Offset(start.to_wire())));
        answered.push((start, first));
    }
    let times = list(core, cluster, leader, items).await;
    for ((start, first), listed) in answered.into_iter().zip(times) {
        **first = match listed.map(|listed| listed.time_ms) {
            None => FirstRecord::Unknown,
            Some(..0) => FirstRecord::Empty(start),
            Some(time) => FirstRecord::At(start, Timestamp(time)),
        };
    }
}

fn item(candidate: &Candidate, spec: Spec) -> ListOffsetsItem {
    ListOffsetsItem {
        topic: candidate.topic().to_string(),
        partition: candidate.raft_group().partition.0,
        spec: Some(OffsetSpec { spec: Some(spec) }),
    }
}
