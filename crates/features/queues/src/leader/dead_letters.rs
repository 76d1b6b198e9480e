//! Builds the dead letters of dying records, and writes them.
//!
//! A new leader writes the dead letters again. Each has an id that is derived from its record's
//! death, so a target with a deduplication window stores it once.

use std::sync::Arc;

use futures_util::future::{FutureExt, ready};
use tidelog_core::Error;
use tidelog_core::features::Internals;
use tidelog_core::partition::headers::{number_header, remove_header, set_header, text_header};
use tidelog_core::security::permit::{Permit, Route};
use tidelog_proto::v1::Record;
use tidelog_state::queue::{DeathReason, Entry, EntryState};
use tidelog_types::{Offset, PartitionId, Timestamp, queue};

use super::Context;
use super::letter::Letter;
use super::targets::{discount_keys, targets};
use crate::headers::HISTORY;
use crate::relay::publisher::{Published, publish};
use crate::{CC, DeadLetterTarget, Death, EXCHANGE, Queue, QueueId, ROUTING_KEY, deaths, deleted};

/// The most deaths that a record remembers.
const DEATHS_MAX: usize = 8;

/// Dead letters that are ready to be written.
pub(super) struct Letters {
    pub(super) queue: Arc<Queue>,
    pub(super) letters: Vec<(Letter, Record)>,
}

/// The result of [`Letters::write`].
pub(super) struct Written {
    pub(super) queue: QueueId,
    pub(super) results: Vec<(Letter, Result<(), Error>)>,
}

impl Letters {
    pub(super) async fn write(self, cx: Context) -> Written {
        let mut pending = Vec::new();
        for (letter, mut record) in self.letters {
            let ignores_keys = discount_keys(&cx, &self.queue, &letter, &mut record);
            let record = dead_letter(&cx, &self.queue, letter.offset, &letter.entry, record);
            let targets = targets(&cx, &self.queue, &letter, &record, ignores_keys);
            let mut sends = Vec::new();
            for (target, route) in targets.iter().flat_map(|targets| &targets.queues) {
                if !letter.copies.contains(&target.id) {
                    let sent = send(&cx, &self.queue, (target, *route), record.clone()).await;
                    sends.push((target.id, sent.unwrap_or_else(|error| ready(Err(error)).boxed())));
                }
            }
            let result = targets.and_then(|targets| targets.pending.map_or(Ok(()), Err));
            pending.push((letter, result, sends));
        }
        let mut results = Vec::new();
        for (mut letter, mut result, sends) in pending {
            for (target, send) in sends {
                match send.await {
                    Ok(_) => _ = letter.copies.insert(target),
                    Err(error) => result = Err(error),
                }
            }
            results.push((letter, result));
        }
        Written { queue: self.queue.id, results }
    }
}

/// Queues a dead letter on behalf of the user who chose the queue's dead-letter target.
async fn send(
    cx: &Context,
    from: &Queue,
    (target, route): (&Arc<Queue>, Route),
    letter: Record,
) -> Result<Published, Error> {
    let machine = cx.cluster.machine();
    let topic = machine.topic(target.topic).ok_or_else(deleted)?.name.as_str();
    let permit = match &from.delegator {
        Some(delegator) => Permit::obtain(&cx.core.delegated_session(delegator), topic, route)?,
        None => Permit::obtain(&cx.core.own_session(), topic, Route::Delegated)?,
    };
    Ok(publish(&cx.core, &cx.cluster, permit, target, letter).await)
}

fn dead_letter(
    cx: &Context,
    from: &Queue,
    offset: Offset,
    entry: &Entry,
    mut record: Record,
) -> Record {
    let EntryState::Dying { reason, since, error } = &entry.state else {
        unreachable!("only a dying record gets a dead letter")
    };
    let PartitionId(partition) = cx.partition.group().partition;
    let topic = cx.cluster.machine().topic(from.topic).map(|it| it.name.to_string());
    record_death(&mut record, from, *reason, *since);
    record
        .headers
        .retain(|header| ![queue::DELAY, queue::DELIVER_AT, queue::TTL].contains(&&*header.name));
    for (name, value) in [
        (queue::DEAD_LETTER_TOPIC, topic.unwrap_or_default()),
        (queue::DEAD_LETTER_PARTITION, partition.to_string()),
        (queue::DEAD_LETTER_OFFSET, offset.to_string()),
        (queue::DEAD_LETTER_QUEUE, from.name.name.to_string()),
        (queue::DEAD_LETTER_QUEUE_ID, from.id.0.to_string()),
        (queue::DEAD_LETTER_REASON, reason.name().to_owned()),
        (queue::DEAD_LETTER_ERROR, error.to_string()),
        (queue::DEAD_LETTER_ATTEMPTS, entry.failures.to_string()),
        (queue::ID, format!("dead/{}/{partition}/{offset}/{}", from.id.0, since.0)),
    ] {
        set_header(&mut record, name, value);
    }
    Record { time_ms: None, ..record }
}

/// Adds a death to the record's history, and addresses the record to the dead-letter exchange.
fn record_death(record: &mut Record, from: &Queue, reason: DeathReason, time: Timestamp) {
    let name = &*from.name.name;
    let routing_key = text_header(record, ROUTING_KEY).unwrap_or(name).to_owned();
    let mut history = deaths(record);
    let earlier = history.iter().position(|it| it.queue == name && it.reason == reason.name());
    let death = earlier.map(|index| history.remove(index)).unwrap_or_else(|| Death {
        queue: name.to_owned(),
        reason: reason.name().to_owned(),
        count: 0,
        time_ms: time.0,
        exchange: text_header(record, EXCHANGE).unwrap_or_default().to_owned(),
        routing_key: routing_key.clone(),
        ttl_ms: number_header(record, queue::TTL),
    });
    history.insert(0, Death { count: death.count.saturating_add(1), ..death });
    history.truncate(DEATHS_MAX);
    set_header(record, HISTORY, serde_json::to_vec(&history).expect("a death is valid JSON"));
    if let DeadLetterTarget::Exchange(exchange, new_key) = &from.settings.dead_letter {
        set_header(record, EXCHANGE, exchange.clone());
        set_header(record, ROUTING_KEY, new_key.clone().unwrap_or(routing_key));
        if new_key.is_some() {
            remove_header(record, CC);
        }
    }
}
