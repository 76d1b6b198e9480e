//! Turns the brokers' counters into rates, and keeps an hour of them.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use tidelog_proto::v1::ReportActivityResponse as Report;
use tidelog_types::{Timestamp, Tree};
use tokio::time::Instant;

use crate::SAMPLE_INTERVAL;
use crate::trends::{RATES_MAX, Trends, push_bounded};

const SAMPLES_MAX: usize = (3_600 / SAMPLE_INTERVAL.as_secs()) as usize;

/// The number of samples in a group's trend.
const TREND_MAX: usize = 120;

/// The whole cluster during one sample interval.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Sample {
    /// When the interval ended.
    pub time: Timestamp,
    /// Acked records per second.
    pub produced_records: f64,
    /// Acked bytes per second.
    pub produced_bytes: f64,
    /// Bytes per second that were sent to consumers.
    pub fetched_bytes: f64,
    /// The median ack latency, estimated from a histogram. `None` if nothing was acked.
    pub ack_p50: Option<Duration>,
    /// The same for the 99th percentile.
    pub ack_p99: Option<Duration>,
    /// The lag of all consumer groups, in records.
    pub lag: u64,
}

/// A broker at the last sample.
#[derive(Clone, Debug, Default)]
pub struct BrokerActivity {
    /// The size of its topic replicas.
    pub log_bytes: u64,
    /// The free space on its disk.
    pub free_bytes: Option<u64>,
}

/// A topic at the last sample.
#[derive(Clone, Debug, Default)]
pub struct TopicActivity {
    /// Acked bytes per second.
    pub produced_bytes: f64,
    /// Bytes per second that were sent to consumers.
    pub fetched_bytes: f64,
    /// The size in bytes and the number of offsets of each replica, by partition and broker.
    replicas: BTreeMap<u32, BTreeMap<u32, (u64, u64)>>,
}

/// A queue at the last sample.
#[derive(Clone, Copy, Debug, Default)]
pub struct QueueActivity {
    /// Records per second that were sent to workers.
    pub delivered: f64,
    /// Records per second that workers acked.
    pub acked: f64,
}

/// A consumer group's lag in one topic.
#[derive(Clone, Debug, Default)]
pub struct GroupLag {
    /// The lag in records at each of the last samples, oldest first. It is not empty.
    pub records: VecDeque<u64>,
    /// The age of the oldest uncommitted record, if it is known.
    pub age: Option<Duration>,
    /// For how many samples no broker has reported this lag.
    missed: u32,
}

#[derive(Debug, Default)]
pub(crate) struct History {
    pub(crate) samples: VecDeque<Sample>,
    pub(crate) brokers: BTreeMap<u32, BrokerActivity>,
    pub(crate) topics: BTreeMap<String, TopicActivity>,
    pub(crate) groups: BTreeMap<String, BTreeMap<String, GroupLag>>,
    pub(crate) queues: BTreeMap<u64, QueueActivity>,
    pub(crate) topic_trends: Trends<String>,
    pub(crate) queue_trends: Trends<u64>,
    previous: Option<(Instant, BTreeMap<u32, Report>)>,
}

impl TopicActivity {
    /// The size of one copy of the topic.
    #[must_use]
    pub fn log_bytes(&self) -> u64 {
        self.replicas.keys().map(|partition| self.partition_bytes(*partition)).sum()
    }

    /// The number of retained offsets. Compaction and transactions leave offsets without a record.
    #[must_use]
    pub fn offsets(&self) -> u64 {
        self.replicas.values().filter_map(|replicas| replicas.values().map(|it| it.1).max()).sum()
    }

    /// The size of a partition's largest replica.
    #[must_use]
    pub fn partition_bytes(&self, partition: u32) -> u64 {
        let replicas = self.replicas.get(&partition).into_iter().flat_map(BTreeMap::values);
        replicas.map(|it| it.0).max().unwrap_or(0)
    }

    /// The size of a partition's replica on one broker.
    #[must_use]
    pub fn replica_bytes(&self, partition: u32, broker: u32) -> u64 {
        self.replicas.get(&partition).and_then(|it| it.get(&broker)).map_or(0, |it| it.0)
    }
}

impl History {
    pub(crate) fn add(
        &mut self,
        time: Timestamp,
        instant: Instant,
        reports: BTreeMap<u32, Report>,
    ) {
        self.set_sizes(&reports);
        let lag = self.add_lags(&reports);
        if let Some((then, before)) = self.previous.take() {
            // A broker needs two reports in a row for a rate.
            let pairs: Vec<_> =
                reports.iter().filter_map(|(id, now)| Some((before.get(id)?, now))).collect();
            let seconds = (instant - then).as_secs_f64();
            self.queues.clear();
            for (before, now) in &pairs {
                self.add_topic_rates(before, now, seconds);
                self.add_queue_rates(before, now, seconds);
            }
            self.topic_trends
                .add(&self.topics, |topic| [topic.produced_bytes, topic.fetched_bytes]);
            self.queue_trends.add(&self.queues, |queue| [queue.delivered, queue.acked]);
            // A restart resets a broker's counters.
            let increase = |counter: &dyn Fn(&Report) -> u64| -> u64 {
                pairs.iter().map(|(before, now)| counter(now).saturating_sub(counter(before))).sum()
            };
            let bounds = pairs.first().into_iter().flat_map(|(_, now)| &now.ack_latencies);
            let count =
                |index: usize| increase(&|it| it.ack_latencies.get(index).map_or(0, |it| it.count));
            let buckets: Vec<_> =
                bounds.enumerate().map(|(index, it)| (it.seconds, count(index))).collect();
            let acks = increase(&|it| it.acks);
            let sample = Sample {
                time,
                produced_records: increase(&|it| it.produced_records) as f64 / seconds,
                produced_bytes: increase(&|it| it.produced_bytes) as f64 / seconds,
                fetched_bytes: increase(&|it| it.fetched_bytes) as f64 / seconds,
                ack_p50: quantile(&buckets, acks, 0.5),
                ack_p99: quantile(&buckets, acks, 0.99),
                lag,
            };
            push_bounded(&mut self.samples, sample, SAMPLES_MAX);
        }
        self.previous = Some((instant, reports));
    }

    /// Gives each of a trend's rates the time of its sample, and returns them oldest first.
    pub(crate) fn timed(
        &self,
        newest_first: impl Iterator<Item = [f64; 2]>,
    ) -> Vec<(Timestamp, [f64; 2])> {
        let times = self.samples.iter().rev().take(RATES_MAX).map(|sample| sample.time);
        let mut rates = Vec::from_iter(times.zip(newest_first));
        rates.reverse();
        rates
    }

    fn set_sizes(&mut self, reports: &BTreeMap<u32, Report>) {
        (self.brokers, self.topics) = Default::default();
        for (&broker, report) in reports {
            let log_bytes = report.replicas.iter().map(|it| it.log_bytes).sum();
            self.brokers
                .insert(broker, BrokerActivity { log_bytes, free_bytes: report.free_bytes });
            for replica in &report.replicas {
                let partitions =
                    &mut self.topics.entry(replica.topic.clone()).or_default().replicas;
                partitions
                    .entry(replica.partition)
                    .or_default()
                    .insert(broker, (replica.log_bytes, replica.offsets));
            }
        }
    }

    fn add_topic_rates(&mut self, before: &Report, now: &Report, seconds: f64) {
        let counters = before
            .replicas
            .iter()
            .map(|it| ((&it.topic, it.partition), (it.produced_bytes, it.fetched_bytes)));
        let before = BTreeMap::from_items(counters);
        for replica in &now.replicas {
            let (produced, fetched) =
                before.get(&(&replica.topic, replica.partition)).copied().unwrap_or_default();
            if let Some(topic) = self.topics.get_mut(&replica.topic) {
                topic.produced_bytes +=
                    replica.produced_bytes.saturating_sub(produced) as f64 / seconds;
                topic.fetched_bytes +=
                    replica.fetched_bytes.saturating_sub(fetched) as f64 / seconds;
            }
        }
    }

    fn add_queue_rates(&mut self, before: &Report, now: &Report, seconds: f64) {
        let before = BTreeMap::from_items(
            before.queues.iter().map(|queue| ((queue.queue_id, queue.partition), *queue)),
        );
        for queue in &now.queues {
            let earlier =
                before.get(&(queue.queue_id, queue.partition)).copied().unwrap_or_default();
            let rates = self.queues.entry(queue.queue_id).or_default();
            rates.delivered += queue.delivered.saturating_sub(earlier.delivered) as f64 / seconds;
            rates.acked += queue.acked.saturating_sub(earlier.acked) as f64 / seconds;
        }
    }

    /// Extends each group's trend, and returns the total lag.
    fn add_lags(&mut self, reports: &BTreeMap<u32, Report>) -> u64 {
        /// A new coordinator takes this many samples to measure its groups. They keep their last lag
        /// meanwhile, so that a failover does not look as if they had caught up.
        const MISSED_MAX: u32 = 3;
        for lag in self.groups.values_mut().flat_map(BTreeMap::values_mut) {
            let last = lag.records.back().copied().unwrap_or(0);
            push_bounded(&mut lag.records, last, TREND_MAX);
            lag.missed += 1;
        }
        for reported in reports.values().flat_map(|report| &report.groups) {
            let topics = self.groups.entry(reported.group_id.clone()).or_default();
            let lag = topics.entry(reported.topic.clone()).or_default();
            lag.records.pop_back();
            lag.records.push_back(reported.lag_records);
            (lag.age, lag.missed) = (reported.lag_ms.map(Duration::from_millis), 0);
        }
        self.groups.retain(|_, topics| {
            topics.retain(|_, lag| lag.missed <= MISSED_MAX);
            !topics.is_empty()
        });
        self.groups.values().flat_map(BTreeMap::values).filter_map(|lag| lag.records.back()).sum()
    }
}

/// Interpolates a quantile of `total` durations within cumulative buckets, as Prometheus does.
fn quantile(buckets: &[(f64, u64)], total: u64, share: f64) -> Option<Duration> {
    let (rank, mut below) = (total as f64 * share, (0.0, 0.0));
    for &(bound, count) in buckets.iter().filter(|_| total > 0) {
        if count as f64 >= rank {
            let seconds = below.0 + (bound - below.0) * (rank - below.1) / (count as f64 - below.1);
            return Duration::try_from_secs_f64(seconds).ok();
        }
        below = (bound, count as f64);
    }
    Duration::try_from_secs_f64(below.0).ok().filter(|_| total > 0)
}

#[cfg(test)]
mod tests {
    use tidelog_proto::v1::{ActivityOfGroup, ActivityOfReplica};

    use super::*;

    fn report(produced_bytes: u64, lag: Option<u64>) -> Report {
        let replica = ActivityOfReplica {
            topic: "t".into(),
            log_bytes: produced_bytes,
            produced_bytes,
            ..Default::default()
        };
        let group = |lag_records| ActivityOfGroup {
            group_id: "g".into(),
            topic: "t".into(),
            lag_records,
            lag_ms: None,
        };
        Report {
            produced_bytes,
            replicas: vec![replica],
            groups: lag.map(group).into_iter().collect(),
            ..Default::default()
        }
    }

    fn history(rounds: impl IntoIterator<Item = Vec<(u32, Report)>>) -> History {
        let (mut history, start) = (History::default(), Instant::now());
        for (round, reports) in (0..).zip(rounds) {
            history.add(
                Timestamp(0),
                start + SAMPLE_INTERVAL * round,
                reports.into_iter().collect(),
            );
        }
        history
    }

    #[test]
    fn a_broker_that_restarts_or_returns_causes_no_spike() {
        let history = history([
            vec![(1, report(0, None)), (2, report(9_000, None))],
            vec![(1, report(50, None)), (2, report(0, None))],
            vec![(1, report(100, None))],
            vec![(1, report(200, None)), (2, report(7_000, None))],
        ]);
        assert_eq!(
            Vec::from_iter(history.samples.iter().map(|it| it.produced_bytes)),
            [10.0, 10.0, 20.0]
        );
        assert_eq!(
            (history.topics["t"].produced_bytes, history.topics["t"].log_bytes()),
            (20.0, 7_000)
        );
    }

    #[test]
    fn a_lag_outlasts_a_failover_but_not_its_group() {
        let lags = [Some(5), None, Some(7), None, None, None, None];
        let history = history(lags.map(|lag| vec![(1, report(0, lag))]));
        assert_eq!(Vec::from_iter(history.samples.iter().map(|it| it.lag)), [5, 7, 7, 7, 7, 0]);
        assert!(history.groups.is_empty());
    }

    #[test]
    fn only_the_last_hour_is_kept() {
        let history = history((0..800).map(|round| vec![(1, report(0, Some(round)))]));
        assert_eq!((history.samples.len(), history.groups["g"]["t"].records.len()), (720, 120));
    }

    #[test]
    fn quantiles_are_interpolated_within_their_bucket() {
        let buckets = [(1.0, 0), (2.0, 8), (4.0, 9)];
        assert_eq!(quantile(&buckets, 10, 0.4), Some(Duration::from_millis(1_500)));
        assert_eq!(quantile(&buckets, 10, 0.99), Some(Duration::from_secs(4)));
        assert_eq!(quantile(&buckets, 0, 0.5), None);
    }
}
