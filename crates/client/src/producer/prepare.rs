//! Prepares a partition for sending: connects to its leader, and bumps the producer epoch if
//! needed.

use std::sync::Arc;
use std::time::Duration;

use tidelog_proto::v1::log_service_client::LogServiceClient;
use tidelog_proto::v1::{InitProducerRequest, ProducerIdentity};
use tidelog_types::TopicPartition;
use tokio::time::{sleep, timeout};

use super::Core;
use super::link::Link;
use super::window::Identity;
use crate::Error;
use crate::cluster::{ANY_BROKER, Backoff, Cluster, Leader, RESPONSE_BYTES_MAX};

/// How long to wait for a produce stream to the leader to open before checking whether the
/// partition has a new leader.
const OPEN_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// How many consecutive metadata refreshes may report the topic as unknown before the producer
/// concludes that it was deleted.
const UNKNOWN_TOPIC_MAX: u32 = 10;

/// An open stream to the last known leader.
#[derive(Clone)]
pub(super) struct Session {
    pub(super) link: Arc<Link>,
    pub(super) leader: Leader,
}

/// What [`prepare`] must obtain before a partition can send again: a stream to its leader, a new
/// producer epoch, or both.
pub(super) struct Needs {
    /// The backoff before starting.
    pub(super) pause: Duration,
    /// The leader that just failed. It is not tried again until the metadata is refreshed.
    pub(super) stale: Option<Leader>,
    /// The open stream to the leader, if it is still usable.
    pub(super) session: Option<Session>,
    /// The producer id and epoch to replace, if any.
    pub(super) to_replace: Option<Identity>,
}

/// The result of [`prepare`]: an open stream to the leader, and the new producer id and epoch if
/// they were requested.
pub(super) struct Ready {
    pub(super) session: Session,
    pub(super) identity: Option<Identity>,
}

/// Opens a stream to the partition's leader, obtains a new producer epoch, or both, as `need`
/// specifies. Retries indefinitely and passes each retriable error to `on_error`. Fails only on a
/// permanent error.
pub(super) async fn prepare(
    core: Arc<Core>,
    partition: TopicPartition,
    topic_id: String,
    need: Needs,
    on_error: impl Fn(Error),
) -> Result<Ready, Error> {
    sleep(need.pause).await;
    let identity = match need.to_replace {
        Some(to_replace) => Some(init_producer(&core.cluster, Some(to_replace), &on_error).await?),
        None => None,
    };
    let session = match need.session {
        Some(session) => session,
        None => find_leader(&core, &partition, &topic_id, need.stale, &on_error).await?,
    };
    Ok(Ready { session, identity })
}

/// Obtains a producer id and epoch from any broker. To bump the epoch, pass the current id and
/// epoch in `held`.
pub(super) async fn init_producer(
    cluster: &Cluster,
    held: Option<Identity>,
    on_error: &impl Fn(Error),
) -> Result<Identity, Error> {
    let to_replace = held;
    let held = held.map(|held| ProducerIdentity::from((held.id, held.epoch)));
    let mut backoff = Backoff::long();
    loop {
        let call = |channel| async move {
            LogServiceClient::new(channel)
                .max_decoding_message_size(RESPONSE_BYTES_MAX)
                .init_producer(InitProducerRequest { held })
                .await
        };
        match cluster.request_any(cluster.request_timeout(), call).await {
            Ok(response) => {
                let identity = response.identity.and_then(|identity| identity.parts());
                let identity = identity.map(|(id, epoch)| Identity { id, epoch });
                // Reject a response that repeats the old producer id and epoch. The producer
                // restarts its sequence numbers at 0, so under the old id and epoch, the leader
                // would discard new batches as duplicates.
                return identity.filter(|identity| Some(*identity) != to_replace).ok_or_else(
                    || Error::protocol(ANY_BROKER, "it lacks a new producer id or epoch"),
                );
            }
            Err(error) if error.is_retriable() => {
                let pause = backoff.next().max(error.retry_after());
                on_error(error);
                sleep(pause).await;
            }
            Err(error) => return Err(error),
        }
    }
}

/// Opens a stream to the leader, and refreshes the metadata after each failed attempt.
async fn find_leader(
    core: &Core,
    partition: &TopicPartition,
    topic_id: &str,
    mut stale: Option<Leader>,
    on_error: &impl Fn(Error),
) -> Result<Session, Error> {
    let cluster = &core.cluster;
    let metadata = cluster.metadata();
    let known = || metadata.leader(&partition.topic, partition.partition);
    let mut backoff = Backoff::short();
    let mut unknown_for = 0;
    loop {
        let leader = known();
        if let Some(leader) = leader.as_ref().filter(|leader| Some(*leader) != stale.as_ref()) {
            let link = core.links.to(cluster, &leader.address)?;
            match timeout(OPEN_POLL_INTERVAL, link.opened()).await {
                Ok(Ok(())) => return Ok(Session { link, leader: leader.clone() }),
                Ok(Err(error)) if error.is_access_denied() => return Err(error),
                Ok(Err(error)) => {
                    let throttle = error.retry_after();
                    on_error(error);
                    if !throttle.is_zero() {
                        sleep(throttle).await;
                    }
                }
                // The produce stream has not opened yet. It keeps connecting in the background, and
                // the next iteration checks it again.
                Err(_) => {}
            }
        }
        let address = leader.as_ref().map(|leader| &*leader.address);
        match cluster.refresh(&partition.topic, address).await {
            Ok(()) => {
                unknown_for = 0;
                if metadata.topic(&partition.topic).is_some_and(|topic| topic.id != topic_id) {
                    return Err(Error::TopicRecreated { topic: partition.topic.clone() });
                }
            }
            // The topic may be about to be re-created, so fail only after several metadata
            // refreshes in a row have reported it as unknown.
            Err(error @ Error::UnknownTopic { .. }) => {
                unknown_for += 1;
                if unknown_for > UNKNOWN_TOPIC_MAX {
                    return Err(error);
                }
                on_error(error);
                sleep(backoff.next()).await;
                continue;
            }
            Err(error) if error.is_access_denied() => return Err(error),
            Err(error) => on_error(error),
        }
        if known() == leader {
            sleep(backoff.next()).await;
        }
        // The first iteration skipped the leader that had just failed. Try it again from now on if
        // the metadata still names it: it may have recovered, or may only have been slow to start
        // leading.
        stale = None;
    }
}
