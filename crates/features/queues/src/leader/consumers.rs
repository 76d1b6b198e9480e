//! The consumers that are attached to a queue, and the deletion of a queue that is unused.
//!
//! This state is only in the leader's memory. Consumers attach again every few seconds, so a new
//! leader knows all of them after one timeout.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tidelog_core::{Error, limits};
use tidelog_state::queue::Backlog;
use tidelog_types::ErrorCode;
use tokio::time::Instant;

use super::Context;
use crate::Queue;
use crate::owners::delete_unused;

/// The longest time until an unused queue is looked at again.
const CHECK_INTERVAL_MAX: Duration = Duration::from_secs(3_600);

/// The time within which a connected consumer attaches to a new leader.
const RETURN_TIME: Duration = limits::HELD_RENEWAL.saturating_add(Duration::from_secs(1));

#[derive(Debug)]
pub(super) struct Consumers {
    /// In the order in which they attached.
    attached: Vec<Attached>,
    /// When each of them is removed, unless it attaches again.
    deadlines: BTreeMap<u64, Instant>,
    /// From when on `attached` is complete.
    complete_at: Instant,
    /// Until when the consumers of the previous leader are expected to return.
    returning_until: Option<Instant>,
    used_at: Instant,
    /// When a client last declared the queue, unless a consumer has left since.
    declared_at: Option<Instant>,
    /// When to look at the queue again, if it is unused but not deleted yet.
    check_at: Option<Instant>,
    /// When a deletion that is in progress has certainly ended.
    deleting_until: Option<Instant>,
}

#[derive(Debug)]
struct Attached {
    id: u64,
    is_exclusive: bool,
}

impl Consumers {
    pub(super) fn new(is_new_queue: bool) -> Self {
        let now = Instant::now();
        let complete_at = if is_new_queue { now } else { now + limits::HELD_LEASE };
        Self {
            attached: Vec::new(),
            deadlines: BTreeMap::new(),
            complete_at,
            returning_until: (!is_new_queue).then(|| now + RETURN_TIME),
            used_at: now,
            declared_at: None,
            check_at: None,
            deleting_until: None,
        }
    }

    pub(super) fn count(&self) -> usize {
        self.attached.len()
    }

    pub(super) fn touch(&mut self) {
        self.used_at = Instant::now();
    }

    /// Like [`Consumers::touch`], for a client that may be about to attach.
    pub(super) fn declare(&mut self) {
        self.touch();
        self.declared_at = Some(self.used_at);
    }

    /// Whether the leader has proposed to delete the queue.
    pub(super) fn is_deleting(&self) -> bool {
        self.deleting_until.is_some_and(|time| Instant::now() < time)
    }

    /// Extends the time of a consumer. Returns whether it is attached.
    pub(super) fn renew(&mut self, id: u64) -> bool {
        let until = Instant::now() + limits::HELD_LEASE;
        self.deadlines.get_mut(&id).map(|deadline| *deadline = until).is_some()
    }

    pub(super) fn attach(
        &mut self,
        id: u64,
        is_exclusive: bool,
        queue: &Queue,
    ) -> Result<(), Error> {
        if self.renew(id) {
            return Ok(());
        } else if self.attached.first().is_some_and(|first| first.is_exclusive || is_exclusive) {
            let message =
                format!("queue {} is in exclusive use, or has other consumers", queue.name);
            return Err(Error::new(ErrorCode::QueueLocked, message));
        }
        // Only returning consumers are sorted, so that a slow clock cannot displace the active one.
        let index = match self.returning_until {
            Some(_) => self.attached.partition_point(|known| known.id < id),
            None => self.attached.len(),
        };
        self.attached.insert(index, Attached { id, is_exclusive });
        self.deadlines.insert(id, Instant::now() + limits::HELD_LEASE);
        Ok(())
    }

    pub(super) fn detach(&mut self, id: u64) {
        self.deadlines.remove(&id);
        self.remove_departed();
    }

    /// Removes the consumers whose broker has stopped vouching for them.
    pub(super) fn expire(&mut self) {
        let now = Instant::now();
        self.returning_until.take_if(|time| *time <= now);
        self.deadlines.retain(|_, deadline| now < *deadline);
        self.remove_departed();
    }

    /// Whether a worker may lease. `id` is 0 for a worker that is not attached.
    pub(super) fn may_receive(&self, id: u64, queue: &Queue) -> bool {
        match self.attached.first() {
            _ if queue.settings.single_active_consumer && self.returning_until.is_some() => false,
            Some(first) if first.is_exclusive || queue.settings.single_active_consumer => {
                first.id == id
            }
            _ => true,
        }
    }

    pub(super) fn wake_at(&self) -> Option<Instant> {
        self.deadlines.values().copied().chain(self.check_at).chain(self.returning_until).min()
    }

    /// Deletes an auto-delete queue that has lost its last consumer, or a queue that has been unused
    /// for too long. The leader of partition 0 decides that.
    pub(super) fn delete_if_unused(&mut self, cx: &Context, backlog: &Backlog) {
        let (queue, now) = (backlog.queue(), Instant::now());
        let is_abandoned = queue.settings.auto_delete && backlog.table().has_had_consumer;
        let idle_max = if is_abandoned { Some(0) } else { queue.settings.expires_ms };
        let decides = self.attached.is_empty() && cx.partition.group().partition.0 == 0;
        let left = idle_max.filter(|_| decides).map(|idle_max| {
            Duration::from_millis(idle_max)
                .saturating_sub(self.used_at.elapsed())
                .min(CHECK_INTERVAL_MAX)
        });
        // A client that has declared an abandoned queue gets time to consume from it.
        let expected_until =
            self.declared_at.filter(|_| is_abandoned).map(|at| at + limits::HELD_LEASE);
        let not_before = self.deleting_until.unwrap_or(self.complete_at);
        let not_before = not_before.max(expected_until.unwrap_or(not_before));
        self.check_at = left.map(|left| (now + left).max(not_before));
        if self.check_at.is_some_and(|time| time <= now) {
            self.deleting_until = Some(now + limits::ADMIN_TIMEOUT_DEFAULT);
            self.check_at = self.deleting_until;
            let (cluster, queue) = (Arc::clone(&cx.cluster), Arc::clone(queue));
            tokio::spawn(async move { delete_unused(&cluster, &queue).await });
        }
    }

    /// Forgets how long the queue has been unused. A mirror's queue is used at its source.
    pub(super) fn restart_idle_time(&mut self) {
        self.touch();
        self.check_at = None;
    }

    fn remove_departed(&mut self) {
        if self.attached.len() > self.deadlines.len() {
            self.attached.retain(|consumer| self.deadlines.contains_key(&consumer.id));
            self.touch();
            self.declared_at = None;
        }
    }
}
