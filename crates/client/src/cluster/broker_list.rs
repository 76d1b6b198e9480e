//! Keeps the list of brokers current for clients that never look up a topic.
//!
//! Producers and readers learn the brokers with each topic's metadata. Queue workers, key lookups
//! and admin calls go to any broker, and would be left with only the addresses of brokers that have
//! since been replaced. So when the list is old, or a broker has failed, the next request also asks
//! its broker for the list. The request never waits for that.

use std::future::pending;
use std::sync::Mutex;
use std::time::Duration;

use tidelog_proto::NOT_READY_HEADER;
use tidelog_types::sync::MutexExt;
use tokio::time::Instant;

use super::{Channel, Cluster, describe};

/// The time between refreshes while brokers fail or a refresh has not succeeded.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// Decides when the list of brokers is refreshed.
#[derive(Debug, Default)]
pub(super) struct BrokerListSchedule(Mutex<State>);

#[derive(Debug)]
struct State {
    attempted: Instant,
    is_suspect: bool,
}

impl Default for State {
    fn default() -> Self {
        Self { attempted: Instant::now(), is_suspect: false }
    }
}

impl BrokerListSchedule {
    /// Records that a broker was unreachable or not in service.
    pub(super) fn note_failure(&self) {
        self.0.locked().is_suspect = true;
    }

    /// Returns whether the caller should refresh the list now. Concurrent callers then do not.
    fn claim(&self, age_max: Duration) -> bool {
        let mut state = self.0.locked();
        let interval = if state.is_suspect { RETRY_INTERVAL.min(age_max) } else { age_max };
        let is_due = state.attempted.elapsed() >= interval;
        if is_due {
            // The refresh may fail, or be cancelled with its request.
            *state = State { attempted: Instant::now(), is_suspect: true };
        }
        is_due
    }

    /// Records that a response has carried the list.
    pub(super) fn note_refresh(&self) {
        *self.0.locked() = State::default();
    }
}

impl Cluster {
    /// Awaits `request`. If a refresh of the list is due, runs it meanwhile on the same `channel`.
    pub(super) async fn refresh_brokers_beside<T>(
        &self,
        channel: Channel,
        request: impl Future<Output = T>,
    ) -> T {
        if !self.metadata.broker_list.claim(self.metadata_age()) {
            return request.await;
        }
        let refresh = Box::pin(async {
            self.refresh_brokers(channel).await;
            pending().await
        });
        tokio::select! {
            biased;
            never = refresh => never,
            response = request => response,
        }
    }

    async fn refresh_brokers(&self, channel: Channel) {
        let Ok(response) = describe(channel).await else { return };
        // A broker that is not ready may have an older list, and a removed broker's address may
        // now belong to another cluster.
        let is_ready = !response.metadata().contains_key(NOT_READY_HEADER);
        let described = response.into_inner();
        if is_ready && described.cluster_id == self.id() {
            self.metadata.update_brokers(&described.brokers);
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;
    use crate::cluster::metadata::Metadata;

    const AGE_MAX: Duration = Duration::from_secs(60);

    #[tokio::test(start_paused = true)]
    async fn an_old_list_is_refreshed_by_one_request_until_that_succeeds() {
        let schedule = BrokerListSchedule::default();
        advance(AGE_MAX - RETRY_INTERVAL).await;
        assert!(!schedule.claim(AGE_MAX));
        for _attempt in 0..2 {
            advance(RETRY_INTERVAL).await;
            assert!(schedule.claim(AGE_MAX));
            assert!(!schedule.claim(AGE_MAX));
        }
        schedule.note_refresh();
        advance(RETRY_INTERVAL).await;
        assert!(!schedule.claim(AGE_MAX));
    }

    #[tokio::test(start_paused = true)]
    async fn a_list_that_came_with_a_topic_postpones_the_refresh() {
        let metadata = Metadata::default();
        metadata.broker_list.note_failure();
        advance(AGE_MAX).await;
        metadata.update_brokers(&[tidelog_proto::v1::Broker::default()]);
        advance(AGE_MAX - RETRY_INTERVAL).await;
        assert!(!metadata.broker_list.claim(AGE_MAX));
    }

    #[tokio::test(start_paused = true)]
    async fn a_failure_brings_the_refresh_forward() {
        let schedule = BrokerListSchedule::default();
        schedule.note_failure();
        assert!(!schedule.claim(AGE_MAX));
        advance(RETRY_INTERVAL).await;
        assert!(schedule.claim(AGE_MAX));
    }
}
