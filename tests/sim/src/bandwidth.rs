//! Limits the rate at which a host receives from other brokers.
//!
//! Senders are not slowed, so their bytes queue up as they do in large socket buffers.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// The most that one read returns on a limited link, so that its connections take turns.
pub(crate) const PACKET_BYTES: usize = 1_500;

/// The link into one host. Clones share it.
#[derive(Clone, Debug, Default)]
pub(crate) struct Bandwidth(Arc<Mutex<Link>>);

#[derive(Debug, Default)]
struct Link {
    bytes_per_second: Option<u64>,
    /// The simulated time at which the link has carried all bytes that were read.
    free_at: Duration,
}

impl Bandwidth {
    pub(crate) fn limit(&self, bytes_per_second: Option<u64>) {
        self.link().bytes_per_second = bytes_per_second;
    }

    pub(crate) fn is_limited(&self) -> bool {
        self.link().bytes_per_second.is_some()
    }

    /// Charges `bytes` to the link, and returns how long their connection must then pause.
    pub(crate) fn carry(&self, bytes: usize, now: Duration) -> Duration {
        let mut link = self.link();
        let Some(rate) = link.bytes_per_second else { return Duration::ZERO };
        link.free_at =
            link.free_at.max(now) + Duration::from_micros(bytes as u64 * 1_000_000 / rate);
        link.free_at - now
    }

    fn link(&self) -> MutexGuard<'_, Link> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
