//! A member's own view of its group session, which all its partitions share.
//!
//! The coordinator gives a silent member's partitions to others after the session timeout. A member
//! that is cut off does not hear of that, so it counts the same timeout from when it sent its last
//! successful heartbeat. When that expires, delivery stops. The member keeps its marks, because the
//! silence may be an outage of the coordinator. If the membership has survived, delivery resumes and
//! nothing is repeated.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::sync::{Notify, watch};
use tokio::time::Instant;

use crate::monitor::Reporter;

#[derive(Debug)]
pub(super) struct Session {
    pub(super) reporter: Arc<Reporter>,
    origin: Instant,
    /// When the session expires, in milliseconds since `origin`.
    expiry: AtomicU64,
    /// Changes when a partition stops, is paused or resumed, or the session is renewed after expiring.
    changes: watch::Sender<()>,
    /// Notified when the application marks or drops a record of a stopped partition, and after commits.
    pub(super) released: Notify,
}

impl Session {
    pub(super) fn new(reporter: Arc<Reporter>) -> Self {
        let (expiry, changes, released) = Default::default();
        Self { reporter, origin: Instant::now(), expiry, changes, released }
    }

    pub(super) fn is_valid(&self, now: Instant) -> bool {
        now < self.origin + Duration::from_millis(self.expiry.load(Ordering::SeqCst))
    }

    /// Extends the session. Returns whether it had expired, so that partitions must be woken.
    pub(super) fn renew(&self, until: Instant) -> bool {
        let millis = |time: Instant| (time - self.origin).as_millis() as u64;
        let old = self.expiry.swap(millis(until), Ordering::SeqCst);
        old <= millis(Instant::now())
    }

    pub(super) fn announce_change(&self) {
        self.changes.send_replace(());
        self.released.notify_waiters();
    }

    pub(super) fn changes(&self) -> watch::Receiver<()> {
        self.changes.subscribe()
    }
}
