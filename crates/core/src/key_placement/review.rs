//! Lists the stored topics that rely on the placement of their keys without enforcing it, or that have
//! misplaced keys.

use futures_util::stream::{self, StreamExt};
use tidelog_metadata::{Machine, Topic};
use tidelog_proto::v1::survey_keys_request::Counted;
use tidelog_types::TopicId;
use tokio::time::Instant;

use super::census::Census;
use super::copy_advice;
use crate::{Error, Session};

/// How many topics are checked at a time.
const CONCURRENCY: usize = 4;

/// Returns the name of each such topic, with the reason and the remedy, sorted by name. A topic that
/// cannot be checked by `deadline` is listed too. The caller authorizes its client.
pub(crate) async fn review_stored_topics(
    session: &Session,
    deadline: Instant,
) -> Result<Vec<(String, String)>, Error> {
    let machine = session.core.cluster()?.machine();
    let is_in_doubt = |topic: &&Topic| {
        let relies_on_hash = topic.is_read_by_hash() || has_ordered_queue(&machine, topic);
        relies_on_hash && topic.producers_place_keys() && !topic.has_placed_keys()
    };
    let ids = Vec::from_iter(machine.live_topics().filter(is_in_doubt).map(|topic| topic.id));
    let reviews = stream::iter(ids).map(|id| review(session, &machine, id, deadline));
    let reviews: Vec<_> = reviews.buffered(CONCURRENCY).collect().await;
    let mut listed = Vec::from_iter(reviews.into_iter().flatten());
    listed.sort();
    Ok(listed)
}

fn has_ordered_queue(machine: &Machine, topic: &Topic) -> bool {
    machine.queues().on_topic(topic.id).any(|queue| queue.settings.ordered)
}

async fn review(
    session: &Session,
    machine: &Machine,
    id: TopicId,
    deadline: Instant,
) -> Option<(String, String)> {
    let topic = machine.topic(id)?;
    let reason = match Census::take(&session.core, topic, Counted::KeyedRecords, deadline).await {
        Ok(census) => reason(topic, &census)?,
        Err(error) => error.message,
    };
    Some((topic.name.to_string(), reason))
}

fn reason(topic: &Topic, census: &Census) -> Option<String> {
    let risk = match topic.is_read_by_hash() {
        true => "a read by key that could be stale fails",
        false => "its ordered queue can reorder a key",
    };
    let own = topic.configs.key_hash();
    if own.is_none()
        && let Some(hash) = census.hash()
    {
        return Some(format!(
            "it accepts a key in any partition, after which {risk}: set key.hash={}, which all its \
             keys follow",
            hash.name()
        ));
    }
    let violation = census.violation(topic, own.unwrap_or_default())?;
    Some(format!("it has misplaced keys ({violation}), so {risk}: {}", copy_advice(topic)))
}
