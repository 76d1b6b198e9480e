//! The reference model: what the clients know about each message.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tidelog_client::{Offset, PartitionId, ReadRecord};
use tidelog_types::queue::PRIORITY;

use super::recipe::{PRIORITY_MAX, TTL};
use crate::history::Place;
use crate::workload::now;

/// The number of a message. Its value starts with it.
pub(super) type Id = usize;

#[derive(Debug)]
pub(super) struct Model {
    messages: Vec<Message>,
    /// The messages that can count against a length limit.
    outstanding: BTreeSet<Id>,
    /// The partition in which each key was first accepted.
    partitions: BTreeMap<u64, PartitionId>,
    /// A record that a worker has acked.
    pub(super) last_acked: Option<Place>,
    clock_error: Duration,
    pub(super) violations: Vec<(&'static str, String)>,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Message {
    pub(super) key: u64,
    pub(super) is_poison: bool,
    pub(super) delay: Duration,
    /// A TTL of its own.
    pub(super) ttl: Option<Duration>,
    /// The earliest time at which a queue could have it: its first send, or its commit.
    sent: Duration,
    fate: Fate,
    /// Whether a worker has tried to ack it.
    is_acked: bool,
}

/// What a message's writer has learned.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fate {
    /// It is in a transaction whose commit was not requested.
    Uncommitted,
    Unknown,
    Confirmed,
}

pub(super) fn id_of(record: &ReadRecord) -> Id {
    let digits = record.value.iter().flatten().take_while(|byte| byte.is_ascii_digit());
    digits.fold(0, |id, digit| id * 10 + usize::from(digit - b'0'))
}

/// The priority that a message is sent with.
pub(super) fn priority_of(id: Id) -> u8 {
    [0, 0, PRIORITY_MAX, 1, 0, PRIORITY_MAX + 1, 1][id % 7]
}

/// The priority that a record has in a queue whose highest one is `max`.
pub(super) fn priority_in(record: &ReadRecord, max: u8) -> u8 {
    let text = record.header(PRIORITY).and_then(|text| std::str::from_utf8(text).ok());
    text.and_then(|text| text.parse::<u8>().ok()).unwrap_or_default().min(max)
}

impl Message {
    pub(super) fn new(key: u64, is_poison: bool, fate: Fate) -> Self {
        Self {
            key,
            is_poison,
            delay: Duration::ZERO,
            ttl: None,
            sent: now(),
            fate,
            is_acked: false,
        }
    }
}

impl Model {
    pub(super) fn new(clock_error: Duration) -> Self {
        let (messages, outstanding, partitions, violations) = Default::default();
        Self { messages, outstanding, partitions, last_acked: None, clock_error, violations }
    }

    pub(super) fn add(&mut self, message: Message) -> Id {
        let id = self.messages.len();
        self.messages.push(message);
        self.outstanding.extend((message.fate != Fate::Uncommitted).then_some(id));
        id
    }

    pub(super) fn committing(&mut self, id: Id) {
        (self.messages[id].sent, self.messages[id].fate) = (now(), Fate::Unknown);
        self.outstanding.insert(id);
    }

    pub(super) fn confirmed(&mut self, id: Id) {
        self.messages[id].fate = Fate::Confirmed;
    }

    /// Notes where a topic with `key.hash` has accepted a message.
    pub(super) fn placed(&mut self, id: Id, partition: PartitionId) {
        let key = self.messages[id].key;
        let first = *self.partitions.entry(key).or_insert(partition);
        if first != partition {
            let what = format!("key {key} is in partitions {first} and {partition}");
            self.violations.push(("keys_have_one_partition", what));
        }
    }

    pub(super) fn delivered(&mut self, record: &ReadRecord) {
        let message = self.seen(record);
        self.check_age(record, message.delay, "was delivered");
    }

    /// Checks the order of the records of one lease, which the leader has chosen at one moment.
    pub(super) fn leased_together(&mut self, records: &[&ReadRecord], priority_max: u8) {
        let priorities =
            Vec::from_iter(records.iter().map(|record| priority_in(record, priority_max)));
        if !priorities.is_sorted_by(|earlier, later| earlier >= later) {
            let what = format!("a lease has the priorities {priorities:?}");
            self.violations.push(("urgent_records_come_first", what));
        }
    }

    /// Checks a record of the dead-letter topic. `may_evict` says whether the queue was too long.
    pub(super) fn dead_lettered(&mut self, record: &ReadRecord, reason: &[u8], may_evict: bool) {
        let message = self.seen(record);
        if reason == b"expired" {
            self.check_age(record, message.delay + message.ttl.unwrap_or(TTL), "has expired");
        } else if reason == b"maxlen" && !may_evict {
            self.violations
                .push(("only_excess_is_evicted", format!("{}: {message:?}", id_of(record))));
        }
    }

    pub(super) fn acking(&mut self, record: &ReadRecord) {
        self.messages[id_of(record)].is_acked = true;
        self.last_acked = Some((record.partition, record.offset));
    }

    /// Notes that a message no longer counts against a length limit, if that `is_certain`.
    pub(super) fn left_the_queue(&mut self, id: Id, is_certain: bool) {
        if is_certain {
            self.outstanding.remove(&id);
        }
    }

    pub(super) fn outstanding(&self) -> usize {
        self.outstanding.len()
    }

    pub(super) fn is_poison(&self, id: Id) -> bool {
        self.messages[id].is_poison
    }

    pub(super) fn confirmed_count(&self) -> u64 {
        self.messages.iter().filter(|message| message.fate == Fate::Confirmed).count() as u64
    }

    /// The confirmed messages that no worker has acked, and that are not `unfinished`.
    pub(super) fn missing(&self, unfinished: &BTreeSet<Id>) -> Vec<(Id, Message)> {
        let is_missing = |(id, message): &(Id, Message)| {
            message.fate == Fate::Confirmed && !message.is_acked && !unfinished.contains(id)
        };
        self.messages.iter().copied().enumerate().filter(is_missing).collect()
    }

    fn seen(&mut self, record: &ReadRecord) -> Message {
        let message = self.messages[id_of(record)];
        if message.fate == Fate::Uncommitted {
            let Offset(offset) = record.offset;
            let what = format!("{} at offset {offset} of {}", id_of(record), record.topic);
            self.violations.push(("aborted_records_stay_hidden", what));
        }
        message
    }

    fn check_age(&mut self, record: &ReadRecord, least: Duration, what: &str) {
        let (id, message) = (id_of(record), self.messages[id_of(record)]);
        // Brokers round times to the millisecond, and each host's step can be ahead of another's.
        let age = now() - message.sent + Duration::from_millis(5);
        if age + self.clock_error < least {
            let what = format!("{id} {what} after {age:?}: {message:?}");
            self.violations.push(("nothing_happens_early", what));
        }
    }
}
