//! Shows the progress of a running benchmark.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tidelog_terminal::progress::ThroughputBar;
use tokio::time::{MissedTickBehavior, interval};

/// The redraw interval. A rate measured over a shorter interval would flicker.
const REDRAW_INTERVAL: Duration = Duration::from_millis(500);

/// The records and bytes processed so far.
#[derive(Debug, Default)]
pub(super) struct Counter {
    records: AtomicU64,
    bytes: AtomicU64,
}

impl Counter {
    pub(super) fn add(&self, records: u64, bytes: u64) {
        self.records.fetch_add(records, Ordering::Relaxed);
        self.bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    pub(super) fn records(&self) -> u64 {
        self.records.load(Ordering::Relaxed)
    }

    pub(super) fn bytes(&self) -> u64 {
        self.bytes.load(Ordering::Relaxed)
    }
}

/// Runs `work` while showing its progress and current rate, if stderr is a terminal.
pub(super) async fn with_progress<T>(
    what: &'static str,
    total: u64,
    counter: &Counter,
    work: impl Future<Output = T>,
) -> T {
    let Some(mut live) = ThroughputBar::new(what, total) else { return work.await };
    let redraw = async {
        let mut ticks = interval(REDRAW_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            ticks.tick().await;
            live.reach(counter.records(), counter.bytes());
        }
    };
    tokio::select! {
        biased;
        done = work => done,
        () = redraw => unreachable!("the redrawing never ends"),
    }
}
