//! The exactly-once mode of a runner: commits the handler's output together with its input.
//!
//! Handler calls finish out of order, but a committed offset covers all earlier records. So the
//! output of a record waits here until all earlier records of its partition are finished too. One
//! task commits whatever is ready, one transaction after the other. If a transaction aborts, the
//! consumer delivers its records again, and their old output is dropped. A rebalance waits for the
//! records here, like for any others that are in use.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use tidelog_types::sync::MutexExt;
use tidelog_types::{Offset, TopicPartition};
use tokio::sync::watch;
use tokio::time::sleep;

use crate::cluster::Backoff;
use crate::{ConsumerHandle, ConsumerRecord, Record, TransactionError, TransactionalProducer};

/// The runner takes no more records while this many bytes wait for a transaction.
const BYTES_MAX: usize = 16 << 20;

/// The bytes that each waiting record counts in addition to its data.
const RECORD_BYTES: usize = 256;

/// The handled records that are not committed yet. Clones share the same state.
#[derive(Clone, Debug, Default)]
pub(super) struct Outbox {
    state: Arc<Mutex<State>>,
    changed: Arc<watch::Sender<()>>,
}

#[derive(Debug, Default)]
struct State {
    partitions: BTreeMap<TopicPartition, BTreeMap<Offset, Arc<Handled>>>,
    bytes: usize,
}

#[derive(Debug)]
struct Handled {
    input: ConsumerRecord,
    outputs: Vec<Record>,
    bytes: usize,
}

impl Outbox {
    pub(super) fn push(&self, input: ConsumerRecord, outputs: Vec<Record>) {
        let data = [&input.key, &input.value].into_iter().flatten().map(bytes::Bytes::len);
        let bytes =
            RECORD_BYTES + data.chain(outputs.iter().map(Record::buffer_bytes)).sum::<usize>();
        let mut state = self.state.locked();
        // Check under the lock, so that an outdated record cannot replace its redelivered copy.
        if input.cursor().is_current() {
            let waiting = state.partitions.entry(input.topic_partition()).or_default();
            waiting.insert(input.offset, Arc::new(Handled { input, outputs, bytes }));
            state.bytes += bytes;
        }
        drop(state);
        self.changed.send_replace(());
    }

    /// Drops all records once nothing commits them any more, so that no flush waits for them.
    pub(super) fn close(&self) {
        *self.state.locked() = State::default();
        self.changed.send_replace(());
    }

    pub(super) fn has_space(&self) -> bool {
        self.state.locked().bytes < BYTES_MAX
    }

    /// Waits until the runner may take more records.
    pub(super) async fn wait_for_space(&self) {
        self.wait_until(|| self.has_space()).await;
    }

    /// Waits until every record that can be committed has been.
    pub(super) async fn flush(&self) {
        self.wait_until(|| self.ready().is_empty()).await;
    }

    /// Commits transactions until one fails permanently.
    pub(super) async fn commit_all(
        self,
        mut producer: TransactionalProducer,
        consumer: ConsumerHandle,
    ) -> TransactionError {
        let mut backoff = Backoff::long();
        loop {
            self.wait_until(|| !self.ready().is_empty()).await;
            match self.commit(&mut producer, &consumer).await {
                Ok(()) => backoff = Backoff::long(),
                Err(error) if error.is_retriable() => sleep(backoff.next()).await,
                Err(error) => return error,
            }
            self.wake();
        }
    }

    /// Drops the records that are committed or outdated, and wakes the tasks that wait for that.
    pub(super) fn wake(&self) {
        self.ready();
        self.changed.send_replace(());
    }

    async fn commit(
        &self,
        producer: &mut TransactionalProducer,
        consumer: &ConsumerHandle,
    ) -> Result<(), TransactionError> {
        // Begin first: resolving the previous transaction changes which records are ready.
        let mut transaction = producer.begin().await?;
        for handled in self.ready() {
            transaction.mark_for(consumer, &handled.input);
            for output in &handled.outputs {
                drop(transaction.send(output.clone()).await?);
            }
        }
        transaction.commit().await
    }

    /// The records whose predecessors are all finished. Also drops those that are committed, or that
    /// the consumer will deliver again.
    fn ready(&self) -> Vec<Arc<Handled>> {
        let (mut state, mut ready, mut bytes) = (self.state.locked(), Vec::new(), 0);
        state.partitions.retain(|_, waiting| {
            waiting.retain(|_, handled| handled.input.cursor().is_current());
            let Some(any) = waiting.values().next().cloned() else { return false };
            *waiting = waiting.split_off(&any.input.cursor().first_unmarked(&[]));
            let end = any.input.cursor().first_unmarked(&Vec::from_iter(waiting.keys().copied()));
            // Behind a record that was dropped unfinished, nothing can commit any more.
            if any.input.cursor().abandoned().is_some() {
                return false;
            }
            ready.extend(waiting.range(..end).map(|(_, handled)| Arc::clone(handled)));
            bytes += waiting.values().map(|handled| handled.bytes).sum::<usize>();
            !waiting.is_empty()
        });
        state.bytes = bytes;
        ready
    }

    async fn wait_until(&self, is_done: impl Fn() -> bool) {
        let mut changed = self.changed.subscribe();
        while !is_done() {
            // `changed` cannot fail, because `self` keeps the watch channel's sender alive.
            let _ = changed.changed().await;
        }
    }
}
