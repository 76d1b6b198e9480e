//! The fetcher tasks of a reader.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use tidelog_types::TopicPartition;
use tidelog_types::sync::MutexExt;
use tokio::sync::mpsc;
use tokio::task::AbortHandle;

use super::Position;
use super::feed::{Fed, Feed, Progress};
use crate::fetch::{Credit, Fetcher, Source};

/// Starts and stops one fetcher per partition. Dropping it stops them all.
pub(super) struct Fetchers {
    source: Arc<Source>,
    buffer_bytes: usize,
    credit: Credit,
    running: Mutex<BTreeMap<TopicPartition, (AbortHandle, Arc<Progress>)>>,
}

impl Fetchers {
    pub(super) fn new(source: Source, buffer_bytes: usize, partitions: usize) -> Self {
        let credit = Credit::share(buffer_bytes, partitions);
        Self { source: Arc::new(source), buffer_bytes, credit, running: Mutex::default() }
    }

    /// Starts a fetcher for the partition, unless it has had one.
    pub(super) fn start(
        &self,
        name: TopicPartition,
        topic_id: String,
        start: Position,
        chunks: mpsc::UnboundedSender<Fed>,
    ) {
        let mut running = self.running.locked();
        running.entry(name).or_insert_with_key(|name| {
            let (source, credit, progress) =
                (Arc::clone(&self.source), self.credit.clone(), Arc::default());
            let feed = Feed { chunks, progress: Arc::clone(&progress) };
            let fetcher = Fetcher::new(source, name.clone(), topic_id, start, None, credit, feed);
            (tokio::spawn(fetcher.run()).abort_handle(), progress)
        });
    }

    /// Divides the buffer among the partitions, and returns their number.
    pub(super) fn share_buffer(&self) -> usize {
        let partitions = self.running.locked().len();
        self.credit.divide(self.buffer_bytes, partitions);
        partitions
    }

    pub(super) fn stop(&self, name: &TopicPartition) {
        if let Some((task, _)) = self.running.locked().get(name) {
            task.abort();
        }
    }

    pub(super) fn lag(&self) -> u64 {
        self.running.locked().values().map(|(_, progress)| progress.lag()).sum()
    }
}

impl Drop for Fetchers {
    fn drop(&mut self) {
        self.running.locked().values().for_each(|(task, _)| task.abort());
    }
}
