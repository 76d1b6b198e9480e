//! Tracks the range of a partition that can be read.

use std::sync::Arc;

use tidelog_log as log;
use tidelog_types::{Offset, canary};
use tokio::sync::watch;

use crate::store::machines::Progress;

/// The range of offsets that can currently be read from a local replica.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Watermarks {
    /// The replica's applied state, including its log start offset and high watermark.
    pub progress: Progress,
    /// The end of the readable records (exclusive). It is the high watermark, or lower while this
    /// replica's disk lags behind the quorum.
    pub readable: Offset,
}

impl Watermarks {
    pub(crate) fn of(progress: Progress, log: &log::Log) -> Self {
        let written = log.written_end();
        let readable =
            if canary!(ReadAboveCommit) { written } else { progress.high_watermark.min(written) };
        Self { progress, readable }
    }
}

/// Spawns a task that publishes a partition's watermarks as entries are applied and written
/// locally.
pub(crate) fn track_watermarks(
    log: &Arc<log::Log>,
    mut progress: watch::Receiver<Progress>,
) -> watch::Receiver<Watermarks> {
    let (sender, watermarks) = watch::channel(Watermarks::default());
    let written = Arc::new(tokio::sync::Notify::new());
    let wake = Arc::clone(&written);
    log.on_written(Arc::new(move || wake.notify_one()));
    let log = Arc::downgrade(log);
    tokio::spawn(async move {
        loop {
            let now = *progress.borrow_and_update();
            let Some(log) = log.upgrade() else { return };
            let next = Watermarks::of(now, &log);
            drop(log);
            sender.send_if_modified(|watermarks| std::mem::replace(watermarks, next) != next);
            let behind = next.readable < now.high_watermark || canary!(ReadAboveCommit);
            tokio::select! {
                biased;
                changed = progress.changed() => if changed.is_err() { return },
                // If this disk is slower than the quorum, records are committed before they are
                // written here. They then become readable when the local write finishes.
                () = written.notified(), if behind => {}
            }
        }
    });
    watermarks
}
