//! Measures consumer lag for metrics. The leader of a group's coordinator asks the partition
//! leaders for their offsets, but only while the metrics are being scraped.

use std::collections::{BTreeMap, HashMap};
use std::ops::Range;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tidelog_proto::v1::list_offsets_result::Result as Listed;
use tidelog_proto::v1::offset_spec::Spec;
use tidelog_proto::v1::{
    ListOffsetsItem, ListOffsetsRequest, ListOffsetsResult, ListedOffset, OffsetBound, OffsetSpec,
};
use tidelog_state::group::Group;
use tidelog_state::metadata::Machine;
use tidelog_types::sync::MutexExt;
use tidelog_types::{
    Gaps, GroupName, NodeId, Offset, PartitionId, RaftGroupId, Timestamp, TopicId,
};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use crate::cluster::Cluster;
use crate::core::Core;
use crate::groups::describe::members;
use crate::limits;

/// The interval between measurements.
const MEASURE_INTERVAL: Duration = Duration::from_secs(5);

/// How long measuring continues after a scrape. It exceeds Prometheus' default scrape interval of
/// one minute.
const IDLE_TIMEOUT: Duration = Duration::from_secs(300);

/// The timeout of one `ListOffsets` call to a partition leader.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);

/// The maximum number of append time lookups per call. Each may read from disk.
const AGE_LOOKUPS_MAX: usize = 500;

/// A consumer group's lag in one topic.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Lag {
    /// Retained records that the group has not committed, summed over all partitions.
    pub(crate) records: u64,
    /// Partitions in which retention has deleted records before the group committed them.
    pub(crate) overrun: u64,
    oldest: Oldest,
}

/// When the first record that a group has not committed was appended.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Oldest {
    /// The group has no lag.
    #[default]
    None,
    /// The append time could not be looked up.
    Unknown,
    At(Timestamp),
}

impl Lag {
    /// The age of the oldest uncommitted record: zero without lag, and `None` if unknown.
    pub(crate) fn age(&self, now: Timestamp) -> Option<Duration> {
        let ms = match self.oldest {
            Oldest::None => 0,
            Oldest::Unknown => return None,
            Oldest::At(time) => now.0.saturating_sub(time.0),
        };
        Some(Duration::from_millis(u64::try_from(ms).unwrap_or_default()))
    }

    /// Adds the lag of one partition.
    fn add(&mut self, records: u64, appended: Option<Timestamp>) {
        self.records += records;
        if records == 0 {
            return;
        }
        self.oldest = match (self.oldest, appended) {
            (Oldest::At(known), Some(time)) => Oldest::At(known.min(time)),
            (_, Some(time)) => Oldest::At(time),
            // Report an unknown age only if no other partition's age is known.
            (Oldest::None, None) => Oldest::Unknown,
            (known, None) => known,
        };
    }
}

/// The result of one lag measurement.
#[derive(Debug, Default)]
pub(crate) struct Measured {
    /// The lag by consumer group and topic.
    pub(crate) lags: BTreeMap<(GroupName, String), Lag>,
    /// The same, with all records of the assigned partitions that have no commit. The metrics omit
    /// those: a consumer that starts at the end of an idle partition never commits, and would alert.
    pub(crate) with_uncommitted: BTreeMap<(GroupName, String), Lag>,
    /// The number of partitions whose lag could not be measured.
    pub(crate) unknown: usize,
}

/// The latest lag measurement, and the time of the last scrape.
#[derive(Debug, Default)]
pub(crate) struct Lags {
    scraped: watch::Sender<Option<Instant>>,
    measured: Mutex<Arc<Measured>>,
}

impl Lags {
    /// Returns the latest measurement, and keeps measuring active for `IDLE_TIMEOUT`.
    pub(crate) fn latest(&self) -> Arc<Measured> {
        self.scraped.send_replace(Some(Instant::now()));
        Arc::clone(&self.measured.locked())
    }

    fn set(&self, measured: Measured) {
        *self.measured.locked() = Arc::new(measured);
    }

    fn wanted(scraped: Option<Instant>) -> bool {
        scraped.is_some_and(|scraped| scraped.elapsed() < IDLE_TIMEOUT)
    }
}

/// Measures lag periodically while the metrics are being scraped, until the broker stops.
pub(crate) async fn measure(core: Arc<Core>, cluster: Arc<Cluster>) {
    let mut scraped = core.lags.scraped.subscribe();
    let mut times = AppendTimes::default();
    loop {
        if !Lags::wanted(*scraped.borrow()) {
            // Clear the measurement: stale lag is more misleading than none.
            core.lags.set(Measured::default());
            times = AppendTimes::default();
            // Sleep until the next scrape. The wait cannot fail, because `core` owns the channel's
            // sender.
            let _ = scraped.wait_for(|scraped| Lags::wanted(*scraped)).await;
        }
        core.lags.set(measure_once(&core, &cluster, &mut times).await);
        sleep(MEASURE_INTERVAL).await;
    }
}

/// For each group and partition, caches the offset and append time of the next record to consume,
/// so that each append time is looked up only once.
type AppendTimes = HashMap<(GroupName, RaftGroupId), (Offset, Timestamp)>;

/// A consumer group's position in a partition that it is assigned or has an offset for.
struct Position {
    group: GroupName,
    topic: String,
    partition: RaftGroupId,
    /// Without a commit, the log start once that is known.
    committed: Offset,
    has_commit: bool,
    /// The range from log start to high watermark. `None` if the leader did not respond.
    retained: Option<Range<Offset>>,
    gaps: Gaps,
    /// When the record at `committed` was appended, if that is known.
    appended: Option<Timestamp>,
}

impl Position {
    fn is_overrun(&self) -> bool {
        self.retained.as_ref().is_some_and(|retained| self.committed < retained.start)
    }

    fn records(&self) -> Option<u64> {
        let retained = self.retained.as_ref()?;
        Some(self.gaps.records_in(self.committed.max(retained.start)..retained.end))
    }

    /// Whether the broker still has to look up when the group's next record was appended, to report
    /// the age of the lag.
    fn lacks_age(&self) -> bool {
        self.appended.is_none() && !self.is_overrun() && self.records() > Some(0)
    }

    fn item(&self, spec: Spec) -> ListOffsetsItem {
        ListOffsetsItem {
            topic: self.topic.clone(),
            partition: self.partition.partition.0,
            spec: Some(OffsetSpec { spec: Some(spec) }),
        }
    }
}

async fn measure_once(
    core: &Arc<Core>,
    cluster: &Arc<Cluster>,
    times: &mut AppendTimes,
) -> Measured {
    let (positions, mut unknown) = committed_positions(cluster, times).await;
    let mut by_leader: BTreeMap<NodeId, Vec<Position>> = BTreeMap::new();
    for position in positions {
        match cluster.leader_of(position.partition) {
            Some((leader, _)) => by_leader.entry(leader).or_default().push(position),
            None => unknown += 1,
        }
    }
    let asked = by_leader.into_iter().map(|(leader, mut positions)| async move {
        fetch_bounds(core, cluster, leader, &mut positions).await;
        fetch_append_times(core, cluster, leader, &mut positions).await;
        positions
    });
    let mut lags: BTreeMap<_, Lag> = BTreeMap::new();
    let mut with_uncommitted: BTreeMap<_, Lag> = BTreeMap::new();
    times.clear();
    for position in futures_util::future::join_all(asked).await.into_iter().flatten() {
        let Some(records) = position.records() else {
            unknown += 1;
            continue;
        };
        if let Some(appended) = position.appended {
            times.insert(
                (position.group.clone(), position.partition),
                (position.committed, appended),
            );
        }
        let (is_overrun, appended) = (position.is_overrun(), position.appended);
        let key = (position.group, position.topic);
        with_uncommitted.entry(key.clone()).or_default().add(records, appended);
        if position.has_commit {
            let lag = lags.entry(key).or_default();
            lag.add(records, appended);
            lag.overrun += u64::from(is_overrun);
        }
    }
    Measured { lags, with_uncommitted, unknown }
}

/// Returns the positions of all groups that this broker coordinates, up to `LAG_PARTITIONS_MAX`,
/// and the number of positions left out.
async fn committed_positions(
    cluster: &Arc<Cluster>,
    times: &AppendTimes,
) -> (Vec<Position>, usize) {
    let machine = cluster.machine();
    let (mut positions, mut beyond) = (Vec::new(), 0);
    for led in cluster.led_coordinators() {
        for (name, group) in led.coordinator.groups() {
            let offsets = group.offsets();
            if positions.len() >= limits::LAG_PARTITIONS_MAX {
                beyond += offsets.len();
                continue;
            }
            let mut partitions = BTreeMap::from_iter(
                assigned(&machine, &group).into_iter().map(|partition| (partition, None)),
            );
            partitions.extend(
                offsets
                    .into_iter()
                    .map(|(partition, committed)| (*partition, Some(committed.offset))),
            );
            for ((topic, number), committed) in &partitions {
                // Skip deleted topics. Their offsets will be removed from the group soon.
                let Some(known) = machine.topic(*topic) else { continue };
                let partition = RaftGroupId::new(*topic, *number);
                let asked = times.get(&(name.clone(), partition));
                positions.push(Position {
                    group: name.clone(),
                    topic: known.name.to_string(),
                    partition,
                    committed: committed.unwrap_or_default(),
                    has_commit: committed.is_some(),
                    retained: None,
                    gaps: Gaps::default(),
                    appended: asked
                        .and_then(|(at, time)| (Some(*at) == *committed).then_some(*time)),
                });
            }
        }
        // Yield, so that this loop does not delay heartbeats on the same thread.
        tokio::task::yield_now().await;
    }
    beyond += positions.len().saturating_sub(limits::LAG_PARTITIONS_MAX);
    positions.truncate(limits::LAG_PARTITIONS_MAX);
    (positions, beyond)
}

/// The partitions that a group's members own.
fn assigned(machine: &Machine, group: &Group) -> Vec<(TopicId, PartitionId)> {
    let holdings = members(group).into_iter().flat_map(|member| member.holdings);
    holdings
        .filter_map(|holding| {
            let topic = machine.topic_by_name(&holding.topic)?;
            ((holding.partition as usize) < topic.partitions.len())
                .then_some((topic.id, PartitionId(holding.partition)))
        })
        .collect()
}

/// Asks a leader for each partition's log start and high watermark, which needs no disk read.
async fn fetch_bounds(
    core: &Arc<Core>,
    cluster: &Arc<Cluster>,
    leader: NodeId,
    positions: &mut [Position],
) {
    for positions in positions.chunks_mut(limits::LIST_OFFSETS_ITEMS_MAX / 4) {
        let bounds = [OffsetBound::Earliest, OffsetBound::Latest];
        let items = positions.iter().flat_map(|position| {
            bounds.iter().map(|bound| position.item(Spec::Bound((*bound).into())))
        });
        let mut found = list(core, cluster, leader, items.collect()).await.into_iter();
        // Markers and aborted records at the end of the log are no lag.
        let offset = |at: ListedOffset| Offset::from_wire(at.records_end.unwrap_or(at.offset));
        let mut next = || found.next().flatten();
        for position in positions {
            let (start, end) = (next(), next());
            position.gaps = end.as_ref().map(ListedOffset::to_gaps).unwrap_or_default();
            position.retained =
                start.and_then(offset).zip(end.and_then(offset)).map(|(start, end)| start..end);
            if let Some(retained) = position.retained.as_ref().filter(|_| !position.has_commit) {
                position.committed = retained.start;
            }
        }
    }
}

/// Asks a leader for the append time of each group's next record.
async fn fetch_append_times(
    core: &Arc<Core>,
    cluster: &Arc<Cluster>,
    leader: NodeId,
    positions: &mut [Position],
) {
    let mut lacking: Vec<_> =
        positions.iter_mut().filter(|position| position.lacks_age()).collect();
    for positions in lacking.chunks_mut(AGE_LOOKUPS_MAX) {
        let items = positions
            .iter()
            .map(|position| position.item(Spec::Offset(position.committed.to_wire())));
        let found = list(core, cluster, leader, items.collect()).await;
        for (position, found) in positions.iter_mut().zip(found) {
            let appended = found.map(|found| found.time_ms).filter(|time| *time >= 0);
            position.appended = appended.map(Timestamp);
        }
    }
}

/// Calls `ListOffsets` on a leader. A failed item yields `None`, as do all items after a timeout.
pub(super) async fn list(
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lag_of_a_topic_is_as_old_as_its_oldest_record_whose_age_is_known() {
        let now = Timestamp(10_000);
        let of = |partitions: &[(u64, Option<i64>)]| {
            let mut lag = Lag::default();
            for (records, appended) in partitions {
                lag.add(*records, appended.map(Timestamp));
            }
            (lag.records, lag.age(now).map(|age| age.as_millis()))
        };
        assert_eq!(of(&[]), (0, Some(0)));
        assert_eq!(of(&[(0, None), (0, None)]), (0, Some(0)));
        assert_eq!(of(&[(3, Some(9_000)), (4, Some(4_000)), (0, None)]), (7, Some(6_000)));
        assert_eq!(of(&[(3, None)]), (3, None));
        assert_eq!(of(&[(3, None), (1, Some(8_000))]), (4, Some(2_000)));
        assert_eq!(of(&[(1, Some(8_000)), (3, None)]), (4, Some(2_000)));
        // The leader's clock is ahead of this broker's.
        assert_eq!(of(&[(1, Some(11_000))]), (1, Some(0)));
    }
}
