//! Connects a reader's fetchers to the application's side.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use tidelog_types::Offset;
use tokio::sync::mpsc;

use crate::fetch::{Chunk, FetchPosition, Sink};

/// A chunk, with the progress of its partition.
pub(super) type Fed = (Chunk, Arc<Progress>);

/// The sink of one partition's fetcher.
pub(super) struct Feed {
    pub(super) chunks: mpsc::UnboundedSender<Fed>,
    pub(super) progress: Arc<Progress>,
}

/// How far a partition has been fetched and delivered. The values only feed the lag, so they need
/// not be consistent with each other.
#[derive(Debug, Default)]
pub(super) struct Progress {
    high_watermark: AtomicU64,
    /// The offset after the last record that the application has received or will never receive.
    delivered: AtomicU64,
    /// The chunks that wait for the application.
    buffered: AtomicU64,
}

impl Progress {
    pub(super) fn deliver(&self, next: Offset) {
        self.delivered.store(next.0, Ordering::Relaxed);
    }

    /// Records that the application has finished a chunk that ends at `next`.
    pub(super) fn finish_chunk(&self, next: Offset) {
        self.deliver(next);
        self.buffered.fetch_sub(1, Ordering::Relaxed);
    }

    pub(super) fn lag(&self) -> u64 {
        let high_watermark = self.high_watermark.load(Ordering::Relaxed);
        high_watermark.saturating_sub(self.delivered.load(Ordering::Relaxed))
    }
}

impl Sink for Feed {
    fn put(&self, chunk: Chunk) {
        if let Ok(records) = &chunk.records {
            self.advance(chunk.high_watermark, records.first_offset().into());
            self.progress.buffered.fetch_add(1, Ordering::Relaxed);
        }
        // The send fails only if the reader was dropped, which also aborts this fetcher.
        let _ = self.chunks.send((chunk, Arc::clone(&self.progress)));
    }

    fn advance(&self, high_watermark: Offset, next: FetchPosition) {
        if self.progress.buffered.load(Ordering::Relaxed) == 0 {
            self.progress.deliver(next.offset);
        }
        self.progress.high_watermark.store(high_watermark.0, Ordering::Relaxed);
    }
}
