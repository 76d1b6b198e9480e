//! Measures consumer lag for metrics. The leader of a group's coordinator asks the partition
//! leaders for their offsets, but only while the metrics are being scraped.

mod lookups;
mod schedule;
mod series;

use std::sync::{Arc, Mutex};
use std::time::Duration;

use tidelog_types::sync::MutexExt;
use tidelog_types::{GroupName, Timestamp};
use tokio::sync::watch;
use tokio::task::consume_budget;
use tokio::time::{Instant, sleep};

pub(super) use self::lookups::list;
use self::lookups::{AppendTimes, Logs};
use self::schedule::Schedule;
use self::series::{Joins, Series, series_of};
use crate::cluster::Cluster;
use crate::{Core, Limit};

/// The interval between measurements.
const MEASURE_INTERVAL: Duration = Duration::from_secs(5);

/// How long measuring continues after a scrape. It exceeds Prometheus' default scrape interval of
/// one minute.
const IDLE_TIMEOUT: Duration = Duration::from_secs(300);

/// A consumer group's lag in one topic.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Lag {
    /// Retained records that the group has not committed, summed over all partitions.
    pub records: u64,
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
    pub fn age(&self, now: Timestamp) -> Option<Duration> {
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
pub struct Measured {
    groups: Vec<Arc<GroupLags>>,
    /// The number of committed offsets in the groups beyond the limit.
    left_out: usize,
}

impl Measured {
    /// The lag by consumer group and topic.
    pub fn topics(&self) -> impl Iterator<Item = (&GroupName, &TopicLag)> {
        self.groups.iter().flat_map(|lags| lags.topics.iter().map(|topic| (&lags.group, topic)))
    }

    /// The number of partitions whose lag could not be measured.
    pub(crate) fn unknown(&self) -> usize {
        self.left_out + self.groups.iter().map(|lags| lags.unknown).sum::<usize>()
    }
}

#[derive(Debug)]
struct GroupLags {
    group: GroupName,
    topics: Vec<TopicLag>,
    unknown: usize,
}

/// What was measured for one group in one topic.
#[derive(Debug)]
pub struct TopicLag {
    pub topic: String,
    /// The lag for the metrics. In a partition without a commit, only the records since its assignment
    /// count: a consumer that starts at the end of an idle partition never commits, and would alert.
    pub(crate) overdue: Option<Lag>,
    /// The same, with all records of the partitions without a commit.
    pub of_all: Lag,
}

/// The latest lag measurement, and the time of the last scrape.
#[derive(Debug, Default)]
pub struct Lags {
    scraped: watch::Sender<Option<Instant>>,
    measured: Mutex<Arc<Measured>>,
}

impl Lags {
    /// Returns the latest measurement, and keeps measuring active for `IDLE_TIMEOUT`.
    pub fn latest(&self) -> Arc<Measured> {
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
    let mut schedule = Schedule::default();
    let mut times = AppendTimes::default();
    let mut joins = Joins::default();
    loop {
        if !Lags::wanted(*scraped.borrow()) {
            // Clear the measurement: stale lag is more misleading than none.
            core.lags.set(Measured::default());
            schedule = Schedule::default();
            times = AppendTimes::default();
            joins = Joins::default();
            // Sleep until the next scrape. The wait cannot fail, because `core` owns the channel's
            // sender.
            let _ = scraped.wait_for(|scraped| Lags::wanted(*scraped)).await;
        }
        core.lags.set(measure_once(&core, &cluster, &mut schedule, &mut times, &mut joins).await);
        sleep(MEASURE_INTERVAL).await;
    }
}

async fn measure_once(
    core: &Arc<Core>,
    cluster: &Arc<Cluster>,
    schedule: &mut Schedule,
    times: &mut AppendTimes,
    joins: &mut Joins,
) -> Measured {
    let machine = cluster.machine();
    let groups =
        Vec::from_iter(cluster.led_coordinators().iter().flat_map(|led| led.coordinator.groups()));
    let (due, mut measured) = schedule.plan(&groups);
    if measured.left_out > 0 {
        cluster.limits.report(Limit::LagSeries, None);
    }
    let mut series = Vec::new();
    for (_, group) in &due {
        series.push(series_of(&machine, group));
        // Heartbeats run on the same thread.
        consume_budget().await;
    }
    let positions = |series: &[Vec<Series>]| {
        Vec::from_iter(series.iter().flatten().flat_map(|series| &series.positions).copied())
    };
    let logs = lookups::logs(core, cluster, &positions(&series)).await;
    let before = std::mem::take(joins);
    for ((name, _), series) in due.iter().zip(&mut series) {
        joins.carry_over(&before, name, series, &logs);
    }
    lookups::update_times(core, cluster, &positions(&series), &logs, times, schedule.round).await;
    for ((name, group), series) in due.into_iter().zip(series) {
        let mut lags = GroupLags::new(name.clone());
        for series in series {
            lags.add(series, &logs, times);
        }
        let lags = Arc::new(lags);
        schedule.record(group, Arc::clone(&lags));
        measured.groups.push(lags);
        consume_budget().await;
    }
    measured
}

impl GroupLags {
    const fn new(group: GroupName) -> Self {
        Self { group, topics: Vec::new(), unknown: 0 }
    }

    fn add(&mut self, series: Series, logs: &Logs, times: &AppendTimes) {
        let mut of_all: Option<Lag> = None;
        let mut overdue: Option<Lag> = None;
        for position in &series.positions {
            let Some(log) = logs.get(&position.partition) else {
                self.unknown += 1;
                continue;
            };
            let next = log.next_offset(position);
            let records = log.records_from(next);
            let appended = times.get(&(position.partition, next)).map(|known| known.time);
            of_all.get_or_insert_default().add(records, appended);
            if position.committed.is_some() {
                let lag = overdue.get_or_insert_default();
                lag.add(records, appended);
                lag.overrun += u64::from(next < log.retained.start);
            } else if let Some(joined) =
                position.joined.filter(|joined| log.records_from(*joined) > 0)
            {
                let appended = times.get(&(position.partition, joined)).map(|known| known.time);
                overdue.get_or_insert_default().add(log.records_from(joined), appended);
            }
        }
        self.topics.extend(of_all.map(|of_all| TopicLag { topic: series.topic, overdue, of_all }));
    }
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
