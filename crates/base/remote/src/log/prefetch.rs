//! Downloads blocks ahead of a sequential reader.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::FutureExt;
use tidelog_state::archive::Archive;
use tidelog_types::Offset;
use tokio::sync::oneshot;

use super::RemoteLog;
use super::locate::Location;
use crate::{Bucket, frame};

/// The most blocks that are downloaded ahead of one reader.
const BLOCKS_MAX: usize = 64;
/// The most blocks in one request. Stores bill each request, and it costs both sides CPU time.
const SPAN_BLOCKS: usize = 8;

/// Adjacent blocks of one object that have room in the cache, each with its waiting download.
#[derive(Default)]
struct Span(Vec<(Location, oneshot::Sender<Bytes>)>);

impl RemoteLog {
    /// Prefetches from `offsets` for a reader that has `run` blocks behind it.
    pub(super) async fn prefetch(
        self: Arc<Self>,
        archive: Archive,
        mut offsets: Range<Offset>,
        run: usize,
    ) {
        let mut runs = run + 1..window_end(run);
        // The reader gets any error when it arrives at the block.
        while !offsets.is_empty()
            && let Ok(blocks) = self.blocks_from(&archive, offsets.start).await
        {
            let mut span = Span::default();
            let continues = blocks.into_iter().all(|at| {
                offsets.start = at.extent.end;
                at.extent.start < offsets.end
                    && runs.next().is_some_and(|run| span.add(&self.bucket, at, run))
            });
            span.start(&self.bucket);
            if !continues {
                return;
            }
        }
    }
}

/// The window is half as long as the run, so that a reader who stops wastes little. A long window
/// advances by whole spans.
fn window_end(run: usize) -> usize {
    let blocks = (run / 2 + 1).min(BLOCKS_MAX);
    let end = run + 1 + blocks;
    if blocks < 2 * SPAN_BLOCKS { end } else { end - end % SPAN_BLOCKS }
}

impl Span {
    /// Adds a block unless the cache has it. Returns false if there is no room for it.
    fn add(&mut self, bucket: &Arc<Bucket>, at: Location, run: usize) -> bool {
        if self.0.len() == SPAN_BLOCKS
            || self.0.last().is_some_and(|(last, _)| last.range().end != at.range().start)
        {
            std::mem::take(self).start(bucket);
        }
        bucket.blocks.prefetch(at.key.clone(), at.extent.bytes, run, || {
            let (sender, payload) = oneshot::channel();
            let alone = at.download(bucket);
            self.0.push((at, sender));
            // After a failure, each block tries alone, so that damage affects only its own block.
            async move {
                match payload.await {
                    Ok(payload) => Ok(payload),
                    Err(_) => alone.await,
                }
            }
            .boxed()
        })
    }

    /// Sends the request. A single block downloads itself once its sender is dropped.
    fn start(self, bucket: &Arc<Bucket>) {
        if self.0.len() > 1 {
            tokio::spawn(self.download(Arc::clone(bucket)));
        }
    }

    async fn download(self, bucket: Arc<Bucket>) {
        let [(first, _), .., (last, _)] = &self.0[..] else { return };
        let Ok(mut bytes) = bucket.bytes(&first.key.0, first.range().start..last.range().end).await
        else {
            return;
        };
        for (Location { key: (name, position), extent, .. }, sender) in self.0 {
            // Without the copy, one cached block would keep the whole response in memory.
            let own = Bytes::copy_from_slice(&bytes.split_to(extent.bytes as usize));
            if let Ok(payload) = frame::open(&name, position, own) {
                _ = sender.send(payload);
            }
            tokio::task::yield_now().await;
        }
    }
}
