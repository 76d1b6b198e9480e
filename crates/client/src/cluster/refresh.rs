//! Refreshes a topic's metadata. It queries several brokers at once, because one may have just
//! failed.

use std::collections::HashMap;
use std::iter;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::{BoxFuture, Shared, WeakShared};
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use tidelog_proto::v1::describe_topics_result::Result as Described;
use tidelog_proto::v1::{DescribeTopicsRequest, DescribeTopicsResponse};
use tidelog_types::sync::MutexExt;
use tidelog_types::{ErrorCode, TopicName, TopicPartition};
use tokio::time::{Instant, sleep, sleep_until};

use super::request::while_deferred;
use super::{Backoff, Cluster, TopicMetadata, metadata_client, unreachable};
use crate::Error;
use crate::error::BrokerError;

/// How many brokers a metadata refresh queries in parallel.
const PARALLEL_REQUESTS: usize = 3;
/// How long to wait for the other brokers after the first response. Their metadata may be newer.
const GRACE: Duration = Duration::from_millis(20);
/// How long a metadata refresh waits for each broker to respond, on top of the network's time.
const RESPONSE_TIMEOUT: Duration = Duration::from_millis(500);
/// The delays before the client looks up a topic or partition again after brokers reported it as
/// unknown. A topic or partition that was just created may not be in their metadata yet.
const UNKNOWN_RETRIES: [Duration; 2] = [Duration::from_millis(100), Duration::from_millis(200)];

/// After a metadata refresh, the client pauses for this many times the refresh's duration before it
/// starts another. The pause limits the load when many clients refresh large topics on a busy
/// cluster.
const COOLDOWN_FACTOR: u32 = 4;
const COOLDOWN_MAX: Duration = Duration::from_millis(500);

type Refresh = BoxFuture<'static, Result<(), Error>>;

/// The refreshes in progress, by topic. Concurrent callers share one refresh.
#[derive(Default)]
pub(super) struct Refreshes {
    in_progress: Mutex<HashMap<TopicName, WeakShared<Refresh>>>,
    /// The earliest time at which the next refresh may start.
    not_before: Mutex<Option<Instant>>,
}

impl Cluster {
    /// Returns a topic's metadata from the cache. On a miss, fetches it within the request timeout.
    pub(crate) async fn topic(self: &Arc<Self>, topic: &TopicName) -> Result<TopicMetadata, Error> {
        let deadline = Instant::now() + self.request_timeout();
        let mut unknown = UNKNOWN_RETRIES.iter();
        let mut backoff = Backoff::long();
        loop {
            if let Some(cached) = self.metadata().topic(topic) {
                return Ok(cached);
            }
            let pause = match self.refresh(topic, None).await {
                Ok(()) => continue,
                Err(error @ Error::UnknownTopic { .. }) => *unknown.next().ok_or(error)?,
                Err(error) if error.is_retriable() => {
                    let pause = backoff.next();
                    if Instant::now() + pause >= deadline {
                        return Err(error);
                    }
                    pause
                }
                Err(error) => return Err(error),
            };
            sleep(pause).await;
        }
    }

    /// Refreshes and returns a topic's metadata, since partitions may have been added. Falls back
    /// to the cache if the brokers are unreachable or lagging.
    pub(crate) async fn fresh_topic(
        self: &Arc<Self>,
        topic: &TopicName,
    ) -> Result<TopicMetadata, Error> {
        if self.metadata().topic(topic).is_some() {
            // A failed refresh is harmless: brokers reject requests that are based on stale
            // metadata.
            drop(self.refresh(topic, None).await);
        }
        self.topic(topic).await
    }

    /// Returns the metadata of the partition's topic, and checks that the partition exists. A
    /// missing partition may have just been added, so this refreshes the metadata a few times
    /// before it fails.
    pub(crate) async fn topic_of(
        self: &Arc<Self>,
        partition: &TopicPartition,
    ) -> Result<TopicMetadata, Error> {
        let TopicPartition { topic, partition } = partition;
        let mut pauses = iter::once(&Duration::ZERO).chain(&UNKNOWN_RETRIES);
        loop {
            let cached = self.topic(topic).await?;
            let partitions = cached.partitions;
            if partition.0 < partitions {
                return Ok(cached);
            }
            let Some(pause) = pauses.next() else {
                let (topic, partition) = (topic.clone(), *partition);
                return Err(Error::UnknownPartition { topic, partition, partitions });
            };
            sleep(*pause).await;
            self.refresh(topic, None).await?;
        }
    }

    /// Refreshes the metadata of `topic`, asking the broker at `avoid` last. Fails if no broker
    /// responds, none knows the topic, or the client may not describe it.
    pub(crate) async fn refresh(
        self: &Arc<Self>,
        topic: &TopicName,
        avoid: Option<&str>,
    ) -> Result<(), Error> {
        let (refresh, has_joined) = self.shared_refresh(topic, avoid);
        match refresh.await {
            // That refresh may have asked the brokers before the caller created the topic.
            Err(Error::UnknownTopic { .. }) if has_joined => {
                self.shared_refresh(topic, avoid).0.await
            }
            refreshed => refreshed,
        }
    }

    /// Returns a refresh of the topic, and whether it was already in progress.
    fn shared_refresh(
        self: &Arc<Self>,
        topic: &TopicName,
        avoid: Option<&str>,
    ) -> (Shared<Refresh>, bool) {
        let mut refreshes = self.refreshes.in_progress.locked();
        let in_progress = refreshes.get(topic).and_then(WeakShared::upgrade);
        if let Some(shared) = in_progress.filter(|shared| shared.peek().is_none()) {
            return (shared, true);
        }
        refreshes.retain(|_, shared| shared.upgrade().is_some());
        let cluster = Arc::clone(self);
        let addresses = self.addresses(avoid);
        let asked = topic.clone();
        let not_before = *self.refreshes.not_before.locked();
        let shared = async move {
            if let Some(not_before) = not_before {
                sleep_until(not_before).await;
            }
            let fetch = |_| cluster.fetch_topic(&asked, addresses.clone());
            while_deferred(cluster.request_timeout(), fetch).await
        };
        let shared = shared.boxed().shared();
        if let Some(weak) = shared.downgrade() {
            refreshes.insert(topic.clone(), weak);
        }
        (shared, false)
    }

    async fn fetch_topic(&self, topic: &TopicName, addresses: Vec<String>) -> Result<(), Error> {
        let mut addresses = addresses.into_iter();
        let mut asked = FuturesUnordered::new();
        asked
            .extend(addresses.by_ref().take(PARALLEL_REQUESTS).map(|a| self.describe_at(topic, a)));
        let (started, mut failed) = (Instant::now(), Vec::new());
        let (mut unknown, mut found_by) = (false, None);
        loop {
            let grace = found_by.unwrap_or_else(Instant::now);
            let (address, response) = tokio::select! {
                biased;
                finished = asked.next() => match finished {
                    Some(finished) => finished,
                    None => break,
                },
                () = sleep_until(grace), if found_by.is_some() => break,
            };
            match response {
                Ok(()) if found_by.is_some() => continue,
                Ok(()) => {
                    let now = Instant::now();
                    found_by = Some(now + GRACE);
                    *self.refreshes.not_before.locked() =
                        Some(now + (started.elapsed() * COOLDOWN_FACTOR).min(COOLDOWN_MAX));
                    continue;
                }
                Err(error) if error.code() == Some(ErrorCode::UnknownTopicOrPartition) => {
                    unknown = true;
                }
                Err(error) => failed.push((address, error)),
            }
            asked.extend(addresses.next().map(|address| self.describe_at(topic, address)));
        }
        match found_by {
            Some(_) => Ok(()),
            None if unknown => Err(Error::UnknownTopic { topic: topic.clone() }),
            None => {
                self.note_failures(&failed);
                Err(refresh_error(&failed))
            }
        }
    }

    async fn describe_at(&self, topic: &TopicName, address: String) -> (String, Result<(), Error>) {
        let request = DescribeTopicsRequest {
            topics: vec![topic.to_string()],
            include_configs: true,
            catch_up: false,
        };
        let call = |channel| async move { metadata_client(channel).describe_topics(request).await };
        let response = self.attempt(&address, RESPONSE_TIMEOUT, call).await;
        let learned = response.and_then(|response| self.learn(topic, &address, response));
        (address, learned)
    }

    fn learn(
        &self,
        topic: &TopicName,
        address: &str,
        response: DescribeTopicsResponse,
    ) -> Result<(), Error> {
        self.metadata().update_brokers(&response.brokers);
        match response.results.into_iter().next().and_then(|result| result.result) {
            Some(Described::Topic(described)) => {
                self.metadata().update_topic(topic, described);
                Ok(())
            }
            Some(Described::Error(error)) => Err(BrokerError::new(address, error).into()),
            None => Err(Error::protocol(address, "it lacks the metadata of the requested topic")),
        }
    }
}

/// Picks the error to report after no broker described the topic. The caller retries
/// `Error::Unreachable`, so that error must not hide a denial or a throttle time.
fn refresh_error(failed: &[(String, Error)]) -> Error {
    let find = |is: fn(&Error) -> bool| failed.iter().map(|(_, error)| error).find(|it| is(it));
    let found = find(Error::is_access_denied).or_else(|| find(Error::is_deferral));
    found.cloned().unwrap_or_else(|| unreachable(failed))
}
