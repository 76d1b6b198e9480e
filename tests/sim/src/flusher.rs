//! Flushes that take simulated time or hang. A flush that is pending when the process dies never
//! runs.

use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tidelog_log::flusher::{FlushJob, Flusher};
use tokio::runtime::Handle;
use tokio::sync::watch;

use crate::dice::Dice;

/// A broker's flusher, kept across restarts.
pub(crate) struct SimFlusher {
    dice: Mutex<Dice>,
    usual_ms_max: u64,
    slow_ms: AtomicU64,
    /// The percentage of flushes that hang. Zero while the disk is healthy.
    hangs_percent: watch::Sender<u64>,
}

impl fmt::Debug for SimFlusher {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SimFlusher").finish_non_exhaustive()
    }
}

impl SimFlusher {
    /// Creates a flusher whose flushes take up to `usual_ms_max`.
    pub(crate) fn new(dice: Dice, usual_ms_max: u64) -> Arc<Self> {
        let (dice, slow_ms) = (Mutex::new(dice), AtomicU64::new(0));
        Arc::new(Self { dice, usual_ms_max, slow_ms, hangs_percent: watch::Sender::new(0) })
    }

    /// Adds a random delay of up to `by` to each flush, so flushes of different files can complete
    /// out of order.
    pub(crate) fn slow(&self, by: Duration) {
        self.slow_ms.store(by.as_millis() as u64, Ordering::Relaxed);
    }

    /// Makes `percent` of the flushes hang until this is called with zero. A hung flush blocks only
    /// its own file.
    pub(crate) fn hang(&self, percent: u64) {
        self.hangs_percent.send_replace(percent);
    }

    fn hangs(&self) -> bool {
        let percent = *self.hangs_percent.borrow();
        percent > 0 && self.dice().percent(percent)
    }

    fn dice(&self) -> MutexGuard<'_, Dice> {
        self.dice.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn delay(&self) -> Duration {
        let mut dice = self.dice();
        let slow_ms = self.slow_ms.load(Ordering::Relaxed);
        dice.ms(0..self.usual_ms_max + 1) + dice.ms(0..slow_ms + 1)
    }
}

impl Flusher for SimFlusher {
    fn submit(&self, job: Arc<dyn FlushJob>) {
        // No runtime means that the process is being killed, so drop the flush.
        let Ok(runtime) = Handle::try_current() else { return };
        let (delay, hangs) = (self.delay(), self.hangs());
        let mut hanging = self.hangs_percent.subscribe();
        runtime.spawn(async move {
            tokio::time::sleep(delay).await;
            // The sender is dropped only together with the machine.
            if hangs && hanging.wait_for(|percent| *percent == 0).await.is_err() {
                return;
            }
            job.flush();
        });
    }
}
