//! The audit log: JSON events in the topic `__audit`. `docs/security.md` has their format.
//!
//! A request only adds its event to a bounded queue, and `audit_writer` empties it into the topic.
//! So auditing never delays a request, and works without a quorum for as long as the queue has
//! room. An event that doesn't fit goes to the broker's log, and a later `gap` event counts it.
//!
//! Clients cause failures at will, so those cannot crowd out the administrative `changes`: repeats
//! are only counted, and half of the queue is reserved for changes.

pub mod changes;
mod event;
pub(crate) mod requests;

use std::collections::{BTreeMap, HashSet, VecDeque};
use std::hash::{BuildHasher, Hash, RandomState};
use std::sync::Mutex;

use bytes::Bytes;
use tidelog_types::sync::MutexExt;
use tokio::sync::Notify;
use tracing::warn;

pub(crate) use self::event::{Event, EventKind};
use crate::config::AuthorizationMode;
use crate::counters::Counter;
use crate::limits::AUDIT_QUEUE_BYTES_MAX;
use crate::{Core, Limit};

/// How many different failures are reported per minute. Further ones are only counted by kind.
const REPEATS_MAX: usize = 1_000;

/// How many first accesses are reported per hour. Further ones are only counted.
const ACCESSES_MAX: usize = 100_000;

#[derive(Debug, Default)]
pub(crate) struct Audit {
    queue: Mutex<Queue>,
    queued: Notify,
    /// The failures of the current minute, and how often each has recurred.
    repeats: Mutex<BTreeMap<Event, u64>>,
    /// The hashes of the accesses of the current hour.
    accesses: Mutex<HashSet<u64>>,
    hasher: RandomState,
    pub(crate) written: Counter,
    pub(crate) lost: Counter,
}

/// The events that are not in the topic yet, oldest first.
#[derive(Debug, Default)]
struct Queue {
    events: VecDeque<Bytes>,
    bytes: usize,
    /// How many events did not fit since the last `gap` event.
    lost: u64,
}

impl Audit {
    /// Queues an event that stands for `count` occurrences.
    fn record(&self, core: &Core, event: &Event, count: u64) {
        if core.authorization() == AuthorizationMode::Off {
            return;
        }
        let json = event.to_json(core, count);
        let is_change = matches!(event.event, EventKind::Change | EventKind::Gap);
        let share = if is_change && !event.is_failure { 1 } else { 2 };
        if self.queue.locked().push(&json, AUDIT_QUEUE_BYTES_MAX / share) {
            self.queued.notify_one();
        } else {
            self.lost.add(1);
            core.limits.report(Limit::AuditQueue, None);
            warn!(event = json, "the audit queue is full");
        }
    }

    /// Queues a failure, or only counts it if the same one was queued in the current minute.
    pub(crate) fn record_repeated(&self, core: &Core, event: Event) {
        if core.authorization() == AuthorizationMode::Off {
            return;
        }
        let event = Event { is_failure: true, ..event };
        let mut repeats = self.repeats.locked();
        if let Some(count) = repeats.get_mut(&event) {
            *count += 1;
        } else if repeats.len() >= REPEATS_MAX {
            *repeats.entry(Event::new(event.event)).or_default() += 1;
        } else {
            self.record(core, &event, 1);
            repeats.insert(event, 0);
        }
    }

    /// Queues an event unless `access` was seen in the current hour.
    pub(crate) fn record_access(
        &self,
        core: &Core,
        access: impl Hash,
        event: impl FnOnce() -> Event,
    ) {
        let hash = self.hasher.hash_one(access);
        let mut accesses = self.accesses.locked();
        if accesses.contains(&hash) {
            return;
        }
        let has_room = accesses.len() < ACCESSES_MAX && accesses.insert(hash);
        drop(accesses);
        if has_room {
            self.record(core, &event(), 1);
        } else {
            *self.repeats.locked().entry(Event::new(EventKind::Access)).or_default() += 1;
        }
    }

    /// Waits for events, and returns the oldest, at most `count`. They stay queued.
    pub(crate) async fn oldest(&self, count: usize) -> Vec<Bytes> {
        while self.is_empty() {
            self.queued.notified().await;
        }
        self.queue.locked().events.iter().take(count).cloned().collect()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.queue.locked().events.is_empty()
    }

    /// Removes the oldest `count` events, which are in the topic now. Reports a gap if events were
    /// lost while the queue was full.
    pub(crate) fn mark_written(&self, core: &Core, count: usize) {
        self.written.add(count as u64);
        self.queue.locked().pop(count);
        let lost = std::mem::take(&mut self.queue.locked().lost);
        if lost > 0 {
            self.record(core, &Event::new(EventKind::Gap), lost);
        }
    }

    /// Removes all events.
    pub(crate) fn take_unwritten(&self) -> VecDeque<Bytes> {
        std::mem::take(&mut *self.queue.locked()).events
    }

    /// Starts a new hour, in which each access is reported again.
    pub(crate) fn end_hour(&self) {
        self.accesses.locked().clear();
    }

    /// Queues the counts of the failures that have recurred, and starts a new minute.
    pub(crate) fn end_minute(&self, core: &Core) {
        let repeats = std::mem::take(&mut *self.repeats.locked());
        for (event, count) in repeats.into_iter().filter(|(_, count)| *count > 0) {
            self.record(core, &event, count);
        }
    }
}

impl Queue {
    fn push(&mut self, json: &str, bytes_max: usize) -> bool {
        let fits = self.bytes + json.len() <= bytes_max;
        if fits {
            self.bytes += json.len();
            self.events.push_back(Bytes::copy_from_slice(json.as_bytes()));
        } else {
            self.lost += 1;
        }
        fits
    }

    fn pop(&mut self, count: usize) {
        self.bytes -= self.events.drain(..count).map(|json| json.len()).sum::<usize>();
    }
}
