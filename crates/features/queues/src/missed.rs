//! Counts the publishes that have failed because the route to a queue was suspended. A publisher may not
//! report its nacks, so the operator is told too.
//!
//! The broker that routes a message counts it, in memory.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use tidelog_core::counters::Counter;
use tidelog_core::limits;
use tidelog_types::sync::MutexExt;
use tokio::time::Instant;

use crate::{Queue, QueueId};

#[derive(Debug, Default)]
pub(crate) struct Missed {
    pub(crate) total: Counter,
    by_queue: Mutex<BTreeMap<QueueId, Misses>>,
}

/// What one queue has missed since this broker started.
#[derive(Clone, Debug)]
pub(crate) struct Misses {
    pub(crate) queue: Arc<Queue>,
    pub(crate) messages: u64,
    pub(crate) last_at: Instant,
}

impl Missed {
    /// Counts one message for each of `queues`.
    pub(crate) fn count<'a>(&self, queues: impl Iterator<Item = &'a Arc<Queue>>) {
        for queue in queues {
            self.total.add(1);
            let (mut by_queue, last_at) = (self.by_queue.locked(), Instant::now());
            let messages = by_queue.get(&queue.id).map_or(0, |misses| misses.messages) + 1;
            if messages == 1 && by_queue.len() >= limits::METRICS_REPLICAS_MAX {
                // Ids sort by age.
                by_queue.pop_first();
            }
            by_queue.insert(queue.id, Misses { queue: Arc::clone(queue), messages, last_at });
        }
    }

    pub(crate) fn by_queue(&self) -> Vec<Misses> {
        self.by_queue.locked().values().cloned().collect()
    }
}
