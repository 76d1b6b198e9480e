//! Writes the dead letters of dying records, and then finishes those records.
//!
//! A new leader writes the dead letters again. Each has an id that is derived from its record's
//! death, so a target with a deduplication window stores it once.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use tidelog_proto::v1::Record;
use tidelog_state::queue::{DeathReason, Entry, EntryState};
use tidelog_types::{ErrorCode, Offset, PartitionId, Timestamp, queue};
use tokio::time::Instant;
use tracing::warn;

use super::Context;
use super::active::ActiveQueue;
use crate::queues::headers::HISTORY;
use crate::queues::relay::publisher::publish;
use crate::queues::{
    DeadLetterTarget, Death, EXCHANGE, Queue, QueueId, ROUTING_KEY, deaths, number_header,
    set_header, text_header, topic_name,
};
use crate::{Error, invalid};

/// The most records and bytes that are being dead-lettered at once, per queue.
const LETTERS_MAX: usize = 256;
const BYTES_MAX: usize = 1 << 20;

/// The most deaths that a record remembers.
const DEATHS_MAX: usize = 8;

const RETRY_DELAY: Duration = Duration::from_secs(1);

/// The state of a queue's dead-lettering.
#[derive(Debug, Default)]
pub(super) struct DeadLetters {
    is_writing: bool,
    pub(super) retry_at: Option<Instant>,
    /// Why the last attempt failed. Empty if it did not.
    pub(super) error: String,
    copies: Copies,
    /// Where the next attempt starts, so that a letter that keeps failing does not block the others.
    next: Offset,
}

/// The targets that already have a record's dead letter, while another target refuses it.
/// A redriven record can die again, so the time of death is part of the key.
type Copies = BTreeSet<(Offset, Option<Timestamp>, QueueId)>;

/// Dead letters that are ready to be written.
pub(super) struct Letters {
    queue: Arc<Queue>,
    letters: Vec<(Offset, Entry, Record)>,
    copies: Copies,
}

/// The result of [`Letters::write`].
pub(super) struct Written {
    pub(super) queue: QueueId,
    done: Vec<(Offset, Entry)>,
    copies: Copies,
    error: Option<Error>,
}

impl ActiveQueue {
    /// Takes the next dying records. Call this only while all changes are committed.
    pub(super) async fn next_dead_letters(&mut self, cx: &Context) -> Option<Letters> {
        let state = &mut self.dead_letters;
        state.retry_at.take_if(|time| *time <= Instant::now());
        if state.is_writing || state.retry_at.is_some() {
            return None;
        }
        let (mut letters, mut bytes) = (Vec::new(), 0);
        let later = self.backlog.dying().filter(|offset| *offset >= state.next);
        let earlier = self.backlog.dying().take_while(|offset| *offset < state.next);
        for offset in Vec::from_iter(later.chain(earlier).take(LETTERS_MAX)) {
            state.next = offset.plus(1);
            match self.records.get(cx, offset).await {
                Ok(Some(record)) => {
                    bytes += record.encoded.len();
                    letters.push((
                        offset,
                        self.backlog.table().entries[&offset].clone(),
                        record.decode(),
                    ));
                }
                Ok(None) => {
                    self.backlog.finish(offset);
                    self.resume_at = Some(Instant::now());
                }
                Err(_) => state.retry_at = Some(Instant::now() + RETRY_DELAY),
            }
            if bytes >= BYTES_MAX || state.retry_at.is_some() {
                break;
            }
        }
        state.is_writing = !letters.is_empty();
        if self.backlog.counts().dying == 0 {
            state.error.clear();
        }
        let queue = Arc::clone(self.backlog.queue());
        state.is_writing.then(|| Letters {
            queue,
            letters,
            copies: std::mem::take(&mut state.copies),
        })
    }

    pub(super) fn finish_dead_letters(&mut self, cx: &Context, written: &Written) {
        for (offset, entry) in &written.done {
            // A seek or a redrive may have changed the entry meanwhile.
            if self.backlog.table().entries.get(offset) == Some(entry) {
                self.backlog.finish(*offset);
            }
        }
        cx.core.queues.dead_lettered.add(written.done.len() as u64);
        let error = written.error.as_ref().map(|error| error.message.clone()).unwrap_or_default();
        if !error.is_empty() && self.dead_letters.error.is_empty() {
            warn!(queue = %self.backlog.queue().name, err = error, "cannot write dead letters, retrying");
        }
        let retry_at = written.error.as_ref().map(|_| Instant::now() + RETRY_DELAY);
        let entries = &self.backlog.table().entries;
        let died = |offset| entries.get(offset).and_then(death_time);
        let copies = written
            .copies
            .iter()
            .filter(|(offset, since, _)| died(offset) == *since)
            .copied()
            .collect();
        let next = if written.error.is_some() { self.dead_letters.next } else { Offset::ZERO };
        self.dead_letters = DeadLetters { is_writing: false, retry_at, error, copies, next };
    }
}

impl Letters {
    pub(super) async fn write(mut self, cx: Context) -> Written {
        let (mut done, mut error, mut pending) = (Vec::new(), None, Vec::new());
        for (offset, entry, record) in self.letters {
            let died = death_time(&entry);
            let letter = dead_letter(&cx, &self.queue, offset, &entry, record);
            match targets(&cx, &self.queue, &letter) {
                Ok(targets) => {
                    let mut sends = Vec::new();
                    for target in
                        targets.iter().filter(|it| !self.copies.contains(&(offset, died, it.id)))
                    {
                        sends.push((
                            target.id,
                            publish(&cx.core, &cx.cluster, target, letter.clone()).await,
                        ));
                    }
                    pending.push((offset, entry, sends));
                }
                Err(missing) => error = Some(missing),
            }
        }
        for (offset, entry, sends) in pending {
            let mut is_done = true;
            for (target, send) in sends {
                match send.await {
                    Ok(_) => drop(self.copies.insert((offset, death_time(&entry), target))),
                    Err(failed) => (error, is_done) = (Some(failed), false),
                }
            }
            if is_done {
                done.push((offset, entry));
            }
        }
        Written { queue: self.queue.id, done, copies: self.copies, error }
    }
}

const fn death_time(entry: &Entry) -> Option<Timestamp> {
    if let EntryState::Dying { since, .. } = &entry.state { Some(*since) } else { None }
}

/// The queues that get a dead letter. As in RabbitMQ, an exchange may route it to none.
fn targets(cx: &Context, from: &Queue, letter: &Record) -> Result<Vec<Arc<Queue>>, Error> {
    let machine = cx.cluster.machine();
    let missing = |kind: &str, name: &str| {
        let message = format!("the dead-letter {kind} {} does not exist", from.name.sibling(name));
        Error::new(ErrorCode::ResourceNotFound, message)
    };
    let tables = machine.queues();
    // The permission to write to a queue was checked by its name, but a queue of that name can later
    // be created on any topic that its creator may read.
    let check_topic = |queue: &Arc<Queue>| {
        let topic = machine.topic(queue.topic).map(|it| it.name.as_str());
        let foreign = || {
            invalid(format!(
                "the dead-letter queue {} must be on the topic of the same name",
                queue.name
            ))
        };
        (topic == Some(&topic_name(&queue.name))).then(|| Arc::clone(queue)).ok_or_else(foreign)
    };
    let mut targets = match &from.settings.dead_letter {
        DeadLetterTarget::Queue(name) => {
            let target = tables.named(&from.name.sibling(name));
            vec![check_topic(target.ok_or_else(|| missing("queue", name))?)?]
        }
        DeadLetterTarget::Exchange(name, _) => {
            let exchange = from.name.sibling(name);
            let routed = crate::api::queues::route(tables, &exchange, letter);
            match tables.exchange(&exchange) {
                _ if name.is_empty() => routed.iter().map(check_topic).collect::<Result<_, _>>()?,
                Some(_) => routed,
                None => return Err(missing("exchange", name)),
            }
        }
        _ => Vec::new(),
    };
    let history = deaths(letter);
    targets.retain(|target| !is_cycle(&history, target));
    Ok(targets)
}

/// Whether a record would return to a queue without any worker having rejected it since. It would
/// then circle forever.
fn is_cycle(history: &[Death], target: &Queue) -> bool {
    let by_workers = [DeathReason::Rejected.name(), DeathReason::DeliveryLimit.name()];
    let mut automatic = history.iter().take_while(|death| !by_workers.contains(&&*death.reason));
    automatic.any(|death| *death.queue == *target.name.name)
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
    record.headers.retain(|header| ![queue::DELIVER_AT, queue::TTL].contains(&&*header.name));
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
    }
}
