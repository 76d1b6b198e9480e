//! How many records a subscription reads ahead: as many as its client has asked for, or takes in about
//! a second. Slow subscribers would otherwise fill the memory that all subscriptions share.

use std::ops::RangeInclusive;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use tokio::time::Instant;

/// The records of a chunk. Each read may decompress a whole batch, so a chunk is never tiny.
const CHUNK_RECORDS: RangeInclusive<u32> = 32..=500;

const INTERVAL: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(super) struct Demand {
    /// The records that were sent in the previous interval, and since the current one began.
    sent: [usize; 2],
    since: Instant,
    chunk_records: ChunkRecords,
}

/// The size of the next chunks, for the tasks that read them.
#[derive(Clone, Debug)]
pub(super) struct ChunkRecords(Arc<AtomicU32>);

impl Demand {
    pub(super) fn new() -> Self {
        let chunk_records = ChunkRecords(Arc::new(AtomicU32::new(*CHUNK_RECORDS.start())));
        Self { sent: [0; 2], since: Instant::now(), chunk_records }
    }

    pub(super) fn chunk_records(&self) -> ChunkRecords {
        self.chunk_records.clone()
    }

    pub(super) const fn count_sent(&mut self, records: usize) {
        self.sent[1] += records;
    }

    /// Sizes the next chunks, and returns how many records should be buffered.
    pub(super) fn update(&mut self, credit: u32) -> usize {
        let elapsed = self.since.elapsed();
        if elapsed >= INTERVAL {
            self.sent = [self.sent[1] / elapsed.as_secs() as usize, 0];
            self.since = Instant::now();
        }
        let wanted = self.sent.into_iter().fold(credit as usize, usize::max);
        let records = wanted.clamp(*CHUNK_RECORDS.start() as usize, *CHUNK_RECORDS.end() as usize);
        self.chunk_records.0.store(records as u32, Ordering::Relaxed);
        wanted
    }
}

impl ChunkRecords {
    pub(super) fn get(&self) -> u32 {
        self.0.load(Ordering::Relaxed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn chunks_follow_the_credit_and_the_recent_rate() {
        let mut demand = Demand::new();
        for (seconds, sent, credit, records) in
            [(0, 0, 1, 32), (0, 0, 100, 100), (0, 9_000, 1, 500), (1, 0, 1, 500), (10, 900, 1, 90)]
        {
            demand.count_sent(sent);
            tokio::time::advance(Duration::from_secs(seconds)).await;
            demand.update(credit);
            assert_eq!(demand.chunk_records().get(), records);
        }
    }
}
