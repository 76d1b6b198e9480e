//! The periodic checks of a consumer, for the problems that no call would report.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use tidelog_types::{Offset, TopicPartition, with_sources};
use tokio::time::{Instant, sleep};
use tracing::debug;

use super::core::Core;
use crate::Error;
use crate::monitor::EventKind;

const CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// How often a subscribed topic is looked up again while it does not exist.
const MISSING_TOPIC_INTERVAL: Duration = Duration::from_secs(10);
/// How long a dropped record may stay uncommitted if the application has marked no later one either.
/// Such an application may commit explicit offsets instead.
const UNMARKED_PATIENCE: Duration = Duration::from_secs(30);

/// Runs the checks until the future is dropped.
pub(super) async fn run(core: &Arc<Core>) -> Infallible {
    tokio::select! {
        biased;
        never = check_partitions(core) => never,
        never = check_topics(core) => never,
        never = refresh_brokers(core) => never,
    }
}

async fn check_partitions(core: &Core) -> Infallible {
    let mut unmarked = BTreeMap::<TopicPartition, (Offset, Instant)>::new();
    loop {
        sleep(CHECK_INTERVAL).await;
        let (reporter, owned, now) = (&core.session.reporter, core.owned(), Instant::now());
        if !owned.is_empty() && !core.session.is_valid(now) {
            reporter.report(EventKind::SessionExpired, "the coordinator does not respond");
        }
        let mut before = std::mem::take(&mut unmarked);
        for cursor in owned.iter().filter(|cursor| !cursor.is_stopped()) {
            let partition = &cursor.partition;
            if let Some(error) = cursor.failure() {
                reporter.report_in(partition, EventKind::PartitionStopped, with_sources(&error));
            }
            let Some((offset, is_overtaken)) = cursor.abandoned() else { continue };
            let since = before.remove(partition).filter(|it| it.0 == offset).map_or(now, |it| it.1);
            unmarked.insert(partition.clone(), (offset, since));
            if is_overtaken || core.config.auto_commit && now - since >= UNMARKED_PATIENCE {
                core.report_blocked(partition, offset);
            }
        }
    }
}

/// Reports subscribed topics that don't exist, which is usually a misspelling.
async fn check_topics(core: &Arc<Core>) -> Infallible {
    let mut pause = CHECK_INTERVAL;
    loop {
        tokio::select! {
            biased;
            () = core.topics_changed.notified() => sleep(CHECK_INTERVAL).await,
            () = sleep(pause) => {}
        }
        pause = core.cluster.metadata_age().max(MISSING_TOPIC_INTERVAL);
        let (mut topics, owned) = (core.subscription().1.topics, core.owned());
        topics.retain(|topic| !owned.iter().any(|cursor| cursor.partition.topic == *topic));
        let mut missing = Vec::new();
        for topic in topics {
            if let Err(Error::UnknownTopic { topic }) = core.cluster.refresh(&topic, None).await {
                missing.push(topic.to_string());
            }
        }
        if missing.is_empty() {
            core.session.reporter.resolve(EventKind::UnknownTopic, None);
        } else {
            core.session.reporter.report(EventKind::UnknownTopic, missing.join(", "));
            pause = MISSING_TOPIC_INTERVAL;
        }
    }
}

/// Refreshes the broker list, or else an idle consumer would never discover new brokers.
async fn refresh_brokers(core: &Core) -> Infallible {
    loop {
        sleep(core.cluster.metadata_age()).await;
        if let Err(error) = core.cluster.describe(core.cluster.request_timeout()).await {
            debug!(group = %core.calls.group(), err = %error, "cannot refresh the broker list");
        }
    }
}

impl Core {
    pub(super) fn report_blocked(&self, partition: &TopicPartition, offset: Offset) {
        let detail = format_args!("offset {offset}; mark every record, also one that you skip");
        self.session.reporter.report_in(partition, EventKind::CommitBlocked, detail);
    }
}
