//! The cluster's recent throughput, latency and lag, for the console.
//!
//! A broker with a console asks every broker for a `report` of its counters, and keeps the
//! differences in a `history`. The other brokers keep nothing, so a cluster without a console pays
//! nothing. The history is in memory, and starts again when its broker does.
//!
//! # Invariants
//!
//! - The history has a fixed size, and no decision depends on it.
//! - A caller sees a topic or a consumer group only if it may describe it.

// Proving that a future is `Send` walks through openraft's types, which exceeds the default of 128.
#![recursion_limit = "256"]

mod history;
pub mod peer;
pub(crate) mod report;
mod trends;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::{BoxFuture, join};
use tidelog_core::auth::{Operation, Resource};
use tidelog_core::cluster::Cluster;
use tidelog_core::features::Internals;
use tidelog_core::{Core, Error, Session};
use tidelog_proto::v1::ReportActivityRequest;
use tidelog_queues::QueueHandle;
use tidelog_types::sync::MutexExt;
use tidelog_types::{CollectTree, Timestamp};
use tokio::time::{MissedTickBehavior, interval};

use self::history::History;
pub use self::history::{BrokerActivity, GroupLag, QueueActivity, Sample, TopicActivity};

/// The time between two samples.
pub const SAMPLE_INTERVAL: Duration = Duration::from_secs(5);

/// How long a broker may take to report. A sample leaves out the brokers that are late.
const REPORT_TIMEOUT: Duration = Duration::from_secs(2);

/// What this broker has recorded.
#[derive(Debug, Default)]
pub struct Activity(Mutex<History>);

/// The recent activity of the whole cluster.
#[derive(Clone, Debug, Default)]
pub struct ClusterActivity {
    /// Up to an hour of samples, oldest first.
    pub samples: Vec<Sample>,
    /// The brokers that reported for the last sample, by id.
    pub brokers: BTreeMap<u32, BrokerActivity>,
}

/// The background tasks of one broker.
#[must_use]
pub fn tasks(core: &Arc<Core>, cluster: &Arc<Cluster>) -> Vec<BoxFuture<'static, ()>> {
    vec![Box::pin(record(Arc::clone(core), Arc::clone(cluster)))]
}

/// Records samples until the broker stops. Returns at once if the broker has no console.
pub(crate) async fn record(core: Arc<Core>, cluster: Arc<Cluster>) {
    if core.config.console.bind.is_none() {
        return;
    }
    let mut ticks = interval(SAMPLE_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        // The brokers read their counters now, however long the slowest takes to respond.
        let (now, instant) = (core.now(), tokio::time::Instant::now());
        let others =
            cluster.ask_all(cluster.live_brokers(), &ReportActivityRequest {}, REPORT_TIMEOUT);
        let (others, own) = join(others, report::of(&core, &cluster)).await;
        let reports = others.responses.into_iter().chain([(cluster.me.broker, own)]);
        core.runtime::<Activity>().0.locked().add(
            now,
            instant,
            reports.map(|(broker, report)| (broker.0, report)).collect_tree(),
        );
    }
}

/// Returns the cluster's activity.
///
/// # Errors
/// If the caller may not describe the cluster.
pub fn cluster_activity(session: &Session) -> Result<ClusterActivity, Error> {
    session.authorize(Operation::Describe, Resource::Cluster)?;
    let history = session.core.runtime::<Activity>().0.locked();
    let samples = history.samples.iter().cloned().collect();
    Ok(ClusterActivity { samples, brokers: history.brokers.clone() })
}

/// Returns a topic's activity, if the last sample has it and the caller may describe the topic.
#[must_use]
pub fn topic_activity(session: &Session, topic: &str) -> Option<TopicActivity> {
    let activity = session.core.runtime::<Activity>().0.locked().topics.get(topic).cloned();
    activity.filter(|_| session.may_describe(Resource::Topic(topic)))
}

/// Returns a topic's produced and fetched bytes per second for up to 15 minutes, oldest first.
///
/// # Errors
/// If the caller may not describe the topic.
pub fn topic_trend(session: &Session, topic: &str) -> Result<Vec<(Timestamp, [f64; 2])>, Error> {
    session.authorize(Operation::Describe, Resource::Topic(topic))?;
    let history = session.core.runtime::<Activity>().0.locked();
    Ok(history.timed(history.topic_trends.newest_first(&topic.to_owned())))
}

/// Returns a queue's delivered and acked records per second for up to 15 minutes, oldest first.
#[must_use]
pub fn queue_trend(session: &Session, queue: &QueueHandle) -> Vec<(Timestamp, [f64; 2])> {
    let history = session.core.runtime::<Activity>().0.locked();
    history.timed(history.queue_trends.newest_first(&queue.queue().id.0))
}

/// Returns a consumer group's lag in each topic, as far as the caller may describe them.
#[must_use]
pub fn group_lag(session: &Session, group: &str) -> BTreeMap<String, GroupLag> {
    let lags = session.core.runtime::<Activity>().0.locked().groups.get(group).cloned();
    let mut lags =
        lags.filter(|_| session.may_describe(Resource::Group(group))).unwrap_or_default();
    lags.retain(|topic, _| session.may_describe(Resource::Topic(topic)));
    lags
}

/// The consumer groups that read a topic at the last sample, as far as the caller may describe them.
#[must_use]
pub fn groups_of_topic(session: &Session, topic: &str) -> Vec<String> {
    let history = session.core.runtime::<Activity>().0.locked();
    let groups = history
        .groups
        .iter()
        .filter(|(_, topics)| topics.contains_key(topic))
        .map(|(group, _)| group);
    groups
        .filter(|group| {
            session.may_describe(Resource::Topic(topic))
                && session.may_describe(Resource::Group(group))
        })
        .cloned()
        .collect()
}

/// Returns a queue's rates at the last sample.
#[must_use]
pub fn queue_activity(session: &Session, queue: &QueueHandle) -> QueueActivity {
    session
        .core
        .runtime::<Activity>()
        .0
        .locked()
        .queues
        .get(&queue.queue().id.0)
        .copied()
        .unwrap_or_default()
}
