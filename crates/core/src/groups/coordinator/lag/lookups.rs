//! Asks the partitions' leaders for offsets and append times, once for all groups that need them.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use tidelog_proto::v1::list_offsets_result::Result as Listed;
use tidelog_proto::v1::{
    ListOffsetsItem, ListOffsetsRequest, ListOffsetsResult, ListedOffset, OffsetBound, OffsetSpec,
};
use tidelog_types::{CollectTree, Gaps, NodeId, Offset, RaftGroupId, Timestamp};
use tokio::time::timeout;

use super::schedule::CYCLE_ROUNDS;
use super::series::Position;
use crate::Core;
use crate::cluster::Cluster;

/// The timeout of one `ListOffsets` call to a partition leader.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);

/// The most lookups per call. That of an append time may read from disk.
const LOOKUPS_PER_CALL_MAX: usize = 500;

/// The most append times that one measurement looks up. The next one continues.
const TIME_LOOKUPS_MAX: usize = 10_000;

/// The logs whose leaders have responded.
pub(super) type Logs = BTreeMap<RaftGroupId, Log>;

/// When the records were appended that groups will consume next. A time stays known after retention
/// has deleted its record.
pub(super) type AppendTimes = BTreeMap<(RaftGroupId, Offset), AppendTime>;

pub(super) struct AppendTime {
    pub(super) time: Timestamp,
    /// The last round that needed it.
    round: u64,
}

pub(super) struct Log {
    pub(super) retained: Range<Offset>,
    gaps: Gaps,
}

impl Log {
    fn between(start: &ListedOffset, end: &ListedOffset) -> Option<Self> {
        // Markers and aborted records at the end of the log are no lag.
        let offset = |at: &ListedOffset| Offset::from_wire(at.records_end.unwrap_or(at.offset));
        Some(Self { retained: offset(start)?..offset(end)?, gaps: end.to_gaps() })
    }

    pub(super) fn next_offset(&self, position: &Position) -> Offset {
        position.committed.unwrap_or(self.retained.start)
    }

    pub(super) fn records_from(&self, next: Offset) -> u64 {
        self.gaps.records_in(next.max(self.retained.start)..self.retained.end)
    }
}

/// Looks up each partition's log start and high watermark, which needs no disk read.
pub(super) async fn logs(core: &Arc<Core>, cluster: &Arc<Cluster>, positions: &[Position]) -> Logs {
    let mut partitions = BTreeSet::new();
    partitions.extend(positions.iter().map(|position| position.partition));
    let bounds = [OffsetBound::Earliest, OffsetBound::Latest];
    let wanted = Vec::from_iter(
        partitions.iter().flat_map(|partition| bounds.map(|bound| (*partition, bound.into()))),
    );
    let found = look_up(core, cluster, wanted).await;
    let pairs = partitions.into_iter().zip(found.chunks(bounds.len()));
    pairs
        .filter_map(|(partition, ends)| {
            Some((partition, Log::between(ends[0].as_ref()?, ends[1].as_ref()?)?))
        })
        .collect_tree()
}

/// Looks up the missing append times, earlier positions first, and drops those that are not needed.
pub(super) async fn update_times(
    core: &Arc<Core>,
    cluster: &Arc<Cluster>,
    positions: &[Position],
    logs: &Logs,
    times: &mut AppendTimes,
    round: u64,
) {
    times.retain(|_, known| round - known.round <= CYCLE_ROUNDS);
    let mut missing = BTreeSet::new();
    for position in positions {
        let Some(log) = logs.get(&position.partition) else { continue };
        for next in [log.next_offset(position)].into_iter().chain(position.joined) {
            let record = (position.partition, next);
            if let Some(known) = times.get_mut(&record) {
                known.round = round;
            } else if next >= log.retained.start
                && log.records_from(next) > 0
                && missing.len() < TIME_LOOKUPS_MAX
            {
                missing.insert(record);
            }
        }
    }
    let wanted =
        Vec::from_iter(missing.iter().map(|(partition, offset)| (*partition, (*offset).into())));
    let found = look_up(core, cluster, wanted).await;
    for (record, found) in missing.into_iter().zip(found) {
        times.extend(
            found
                .filter(|found| found.time_ms >= 0)
                .map(|found| (record, AppendTime { time: Timestamp(found.time_ms), round })),
        );
    }
}

/// Asks all leaders at once. The results have the order of `wanted`.
async fn look_up(
    core: &Arc<Core>,
    cluster: &Arc<Cluster>,
    wanted: Vec<(RaftGroupId, OffsetSpec)>,
) -> Vec<Option<ListedOffset>> {
    let machine = cluster.machine();
    let mut results = vec![None; wanted.len()];
    let mut by_leader: BTreeMap<NodeId, (Vec<usize>, Vec<ListOffsetsItem>)> = BTreeMap::new();
    for (index, (group, spec)) in wanted.into_iter().enumerate() {
        let Some(((leader, _), topic)) = cluster.leader_of(group).zip(machine.topic(group.topic))
        else {
            continue;
        };
        let (indexes, items) = by_leader.entry(leader).or_default();
        indexes.push(index);
        items.push(ListOffsetsItem {
            topic: topic.name.to_string(),
            partition: group.partition.0,
            spec: Some(spec),
        });
    }
    let asked = by_leader.into_iter().map(|(leader, (indexes, items))| async move {
        let mut found = Vec::new();
        for items in items.chunks(LOOKUPS_PER_CALL_MAX) {
            found.extend(list(core, cluster, leader, items.to_vec()).await);
        }
        indexes.into_iter().zip(found)
    });
    for (index, found) in join_all(asked).await.into_iter().flatten() {
        results[index] = found;
    }
    results
}

/// Calls `ListOffsets` on a leader. A failed item yields `None`, as do all items after a timeout.
pub(crate) async fn list(
    core: &Arc<Core>,
    cluster: &Arc<Cluster>,
    leader: NodeId,
    items: Vec<ListOffsetsItem>,
) -> Vec<Option<ListedOffset>> {
    if items.is_empty() {
        return Vec::new();
    }
    let count = items.len();
    let request = ListOffsetsRequest { items, unconfirmed: true, ..Default::default() };
    let response = if leader == cluster.me {
        let session = core.peer_session();
        let listed = timeout(REQUEST_TIMEOUT, session.list_offsets(request)).await;
        listed.ok().and_then(Result::ok)
    } else {
        cluster.forward(leader.broker, &request, REQUEST_TIMEOUT).await.ok()
    };
    let results = response.map(|it| it.results).filter(|results| results.len() == count);
    let Some(results) = results else { return vec![None; count] };
    let found = |result: ListOffsetsResult| match result.result {
        Some(Listed::Found(found)) => Some(found),
        Some(Listed::Error(_)) | None => None,
    };
    results.into_iter().map(found).collect()
}
