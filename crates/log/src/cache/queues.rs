//! The eviction order of cached entries: first in, first out, within each of three pools.

use std::collections::VecDeque;
use std::sync::{Arc, Weak};

use tidelog_types::{LogIndex, Offset};

use crate::log::Log;

/// A queue is swept only once it has more tickets than this.
const SWEEP_TICKETS_MIN: usize = 1024;

/// Why entries are cached. Each pool has its own queue, so that one use cannot displace the others.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Pool {
    /// They were appended to a log that has readers.
    Recent,
    /// They were appended to a follower's log.
    Unread,
    /// A consumer has read them from a file.
    Reread,
}

/// A part of one log's cached entries.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Evictable {
    /// The appended entries below this index.
    Below(LogIndex),
    /// The batches of the read that starts at this offset.
    ReadAt(Offset),
}

/// An item in an eviction queue. Its log may have removed the entries already.
#[derive(Debug)]
pub(super) struct Ticket {
    pub(super) log: Weak<Log>,
    pub(super) what: Evictable,
    pub(super) bytes: u64,
    pub(super) period: u64,
}

#[derive(Debug, Default)]
pub(super) struct Queues {
    recent: Queue,
    unread: Queue,
    reread: Queue,
}

impl Queues {
    /// Adds a ticket. Returns references to logs, which the caller must drop without holding a lock.
    pub(super) fn push(&mut self, pool: Pool, ticket: Ticket) -> Vec<Arc<Log>> {
        let queue = match pool {
            Pool::Recent => &mut self.recent,
            Pool::Unread => &mut self.unread,
            Pool::Reread => &mut self.reread,
        };
        queue.bytes += ticket.bytes;
        queue.tickets.push_back(ticket);
        let is_due = queue.tickets.len() > queue.sweep_at.max(SWEEP_TICKETS_MIN);
        if is_due { queue.sweep() } else { Vec::new() }
    }

    /// The next ticket to evict, if the unread pool exceeds `unread_max` or the cache is full. A full
    /// cache evicts from its largest pool, so a long replay leaves room for the recent entries.
    pub(super) fn pop_excess(&mut self, unread_max: u64, is_full: bool) -> Option<Ticket> {
        if self.unread.bytes > unread_max {
            return self.unread.pop();
        }
        self.all().filter(|_| is_full).max_by_key(|queue| queue.bytes)?.pop()
    }

    /// Any ticket from before `period`.
    pub(super) fn pop_before(&mut self, period: u64) -> Option<Ticket> {
        let is_old = |ticket: &Ticket| ticket.period < period;
        self.all().find(|queue| queue.tickets.front().is_some_and(is_old))?.pop()
    }

    fn all(&mut self) -> impl Iterator<Item = &mut Queue> {
        [&mut self.recent, &mut self.unread, &mut self.reread].into_iter()
    }
}

#[derive(Debug, Default)]
struct Queue {
    tickets: VecDeque<Ticket>,
    /// The sum of the tickets' bytes.
    bytes: u64,
    sweep_at: usize,
}

impl Queue {
    fn pop(&mut self) -> Option<Ticket> {
        self.tickets.pop_front().inspect(|ticket| self.bytes -= ticket.bytes)
    }

    /// Removes the tickets whose entries are no longer cached, because their log was dropped,
    /// truncated or purged. This keeps the queue bounded. It is cheap, because it runs only when the
    /// queue has doubled in length.
    fn sweep(&mut self) -> Vec<Arc<Log>> {
        let mut asked = Vec::new();
        self.tickets.retain(|ticket| {
            let Some(log) = ticket.log.upgrade() else { return false };
            let holds = log.has_cached(ticket.what);
            asked.push(log);
            holds
        });
        self.bytes = self.tickets.iter().map(|ticket| ticket.bytes).sum();
        self.sweep_at = self.tickets.len() * 2;
        asked
    }
}
