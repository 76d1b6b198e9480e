//! Tracks the running handler calls, so that a revoked partition is released only after they
//! finish.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tidelog_types::TopicPartition;
use tidelog_types::sync::MutexExt;
use tokio::sync::watch;
use tokio::time::timeout;

use crate::{ListenerFuture, RebalanceListener};

/// Counts the running calls per partition, and blocks new calls for revoked partitions. Clones
/// share the same state.
#[derive(Clone, Debug)]
pub(super) struct InFlight {
    state: Arc<Mutex<State>>,
    changed: Arc<watch::Sender<()>>,
    /// How long to wait for a revoked partition's running handler calls before releasing the
    /// partition.
    drain_timeout: Duration,
}

#[derive(Debug, Default)]
struct State {
    running: BTreeMap<TopicPartition, usize>,
    revoked: BTreeSet<TopicPartition>,
    stopping: bool,
}

/// A guard that is held during a handler call. The call counts as running until the guard is
/// dropped.
#[derive(Debug)]
pub(super) struct CallGuard {
    in_flight: InFlight,
    partition: TopicPartition,
}

impl InFlight {
    pub(super) fn new(drain_timeout: Duration) -> Self {
        Self { state: Arc::default(), changed: Arc::new(watch::Sender::new(())), drain_timeout }
    }

    /// Counts a handler call for `partition` as running, until the returned guard is dropped.
    /// Returns `None` if the partition is revoked or the runner is stopping.
    pub(super) fn enter(&self, partition: &TopicPartition) -> Option<CallGuard> {
        let mut state = self.state.locked();
        if state.stopping || state.revoked.contains(partition) {
            return None;
        }
        *state.running.entry(partition.clone()).or_default() += 1;
        Some(CallGuard { in_flight: self.clone(), partition: partition.clone() })
    }

    /// Blocks all new calls, and waits up to `within` for the running ones.
    pub(super) async fn stop(&self, within: Duration) {
        self.state.locked().stopping = true;
        self.wait_until(within, |state| state.running.is_empty()).await;
    }

    async fn wait_until(&self, within: Duration, is_done: impl Fn(&State) -> bool) {
        let mut changed = self.changed.subscribe();
        let wait = async {
            while !is_done(&self.state.locked()) {
                // `changed` cannot fail, because `self` keeps the watch channel's sender alive.
                let _ = changed.changed().await;
            }
        };
        // Calls that outlast the timeout keep running, but their records are not committed.
        let _ = timeout(within, wait).await;
    }
}

impl Drop for CallGuard {
    fn drop(&mut self) {
        let mut state = self.in_flight.state.locked();
        if let Some(running) = state.running.get_mut(&self.partition) {
            *running -= 1;
            if *running == 0 {
                state.running.remove(&self.partition);
            }
        }
        drop(state);
        self.in_flight.changed.send_replace(());
    }
}

impl RebalanceListener for InFlight {
    fn assigned<'a>(&'a self, partitions: &'a [TopicPartition]) -> ListenerFuture<'a> {
        let mut state = self.state.locked();
        state.revoked.retain(|partition| !partitions.contains(partition));
        Box::pin(std::future::ready(()))
    }

    fn revoked<'a>(&'a self, partitions: &'a [TopicPartition]) -> ListenerFuture<'a> {
        self.state.locked().revoked.extend(partitions.iter().cloned());
        Box::pin(self.wait_until(self.drain_timeout, |state| {
            partitions.iter().all(|partition| !state.running.contains_key(partition))
        }))
    }

    fn lost<'a>(&'a self, partitions: &'a [TopicPartition]) -> ListenerFuture<'a> {
        self.state.locked().revoked.extend(partitions.iter().cloned());
        Box::pin(std::future::ready(()))
    }
}
