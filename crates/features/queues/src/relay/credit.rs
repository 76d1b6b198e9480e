//! Limits how many unsettled records a consumer has, like AMQP's prefetch count.

use std::sync::Arc;

use tokio::sync::watch;

/// A limit on unsettled records, which can change at any time. Clones share it.
#[derive(Clone, Debug)]
pub struct Credit(Arc<watch::Sender<Usage>>);

#[derive(Clone, Copy, Debug)]
struct Usage {
    limit: usize,
    used: usize,
}

/// One record's share of a [`Credit`], until it is dropped.
#[derive(Debug)]
pub(crate) struct CreditGuard(Credit);

impl Credit {
    /// Allows `limit` unsettled records.
    #[must_use]
    pub fn new(limit: usize) -> Self {
        Self(Arc::new(watch::Sender::new(Usage { limit, used: 0 })))
    }

    /// Changes the limit. Records that the consumer already has stay with it.
    pub fn set_limit(&self, limit: usize) {
        self.0.send_modify(|usage| usage.limit = limit);
    }

    /// Waits until at least one more record is allowed, and returns how many are.
    pub(crate) async fn available(&self) -> usize {
        let free = |usage: &Usage| usage.limit.saturating_sub(usage.used);
        self.0.subscribe().wait_for(|usage| free(usage) > 0).await.map_or(0, |usage| free(&usage))
    }

    pub(crate) fn try_take(&self) -> Option<CreditGuard> {
        let mut is_taken = false;
        // Waiters need no notification that less is available.
        self.0.send_if_modified(|usage| {
            is_taken = usage.used < usage.limit;
            usage.used += usize::from(is_taken);
            false
        });
        is_taken.then(|| CreditGuard(self.clone()))
    }
}

impl Drop for CreditGuard {
    fn drop(&mut self) {
        self.0.0.send_if_modified(|usage| {
            usage.used -= 1;
            usage.used + 1 == usage.limit
        });
    }
}
