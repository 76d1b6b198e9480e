//! Quotas per user and broker, as in Kafka (KIP-13, KIP-599).
//!
//! A rate is a leaky bucket. A request is served whole and then charged, and the user's next
//! request waits until the bucket holds at most one second's worth. Only the broker that has the
//! client's connection charges a request, so a forwarded request counts once.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use tidelog_types::ErrorCode;
use tidelog_types::sync::MutexExt;
use tidelog_types::user::QuotaKey;
use tokio::time::{Instant, sleep};

use crate::counters::Gauge;
use crate::limits::{QUOTA_DELAY_MAX, RETRY_AFTER};
use crate::{Budget, Core, Error, GaugeGuard, Session};

/// How often a throttled request looks at its quota again, in case the quota was raised.
pub(crate) const RECHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The usage of each user that is connected or has a bucket that is not empty.
#[derive(Debug, Default)]
pub(super) struct Usages(Mutex<HashMap<String, Arc<Usage>>>);

/// What one user has used on this broker.
#[derive(Debug, Default)]
pub(crate) struct Usage {
    buckets: Mutex<HashMap<QuotaKey, Bucket>>,
    connections: Arc<Gauge>,
    /// The user's share of the memory for Kafka's fetch sessions.
    pub(crate) fetch_sessions: OnceLock<Arc<Budget>>,
}

/// Counts a connection against the quota of its latest user.
#[derive(Debug, Default)]
pub(super) struct ConnectionSlot(Option<(Arc<Usage>, GaugeGuard)>);

#[derive(Clone, Copy, Debug)]
struct Bucket {
    level: f64,
    /// Units per second.
    rate: f64,
    updated: Instant,
}

impl Bucket {
    fn level_now(self) -> f64 {
        (self.level - self.updated.elapsed().as_secs_f64() * self.rate).max(0.0)
    }
}

impl Usage {
    /// Adds `amount` to a bucket, and returns how long the next request must wait.
    fn charge(&self, key: QuotaKey, rate: u64, amount: f64) -> Duration {
        let (mut buckets, rate) = (self.buckets.locked(), rate as f64);
        let level = buckets.get(&key).map_or(0.0, |bucket| bucket.level_now()) + amount;
        buckets.insert(key, Bucket { level, rate, updated: Instant::now() });
        Duration::from_secs_f64((level / rate - 1.0).max(0.0))
    }
}

impl Usages {
    fn of(&self, user: &str) -> Arc<Usage> {
        let mut usages = self.0.locked();
        if usages.len() == usages.capacity() {
            // Keep a bucket that is not empty, or reconnecting would reset it.
            let is_empty =
                |it: &Usage| it.buckets.locked().values().all(|it| it.level_now() == 0.0);
            usages.retain(|_, usage| Arc::strong_count(usage) > 1 || !is_empty(usage));
        }
        Arc::clone(usages.entry(user.to_owned()).or_default())
    }
}

impl ConnectionSlot {
    /// Counts the connection for `user`, and returns that user's usage.
    pub(super) fn take_for(&mut self, core: &Core, user: &str) -> Result<Arc<Usage>, Error> {
        let usage = core.security.usages.of(user);
        if self.0.as_ref().is_some_and(|(held, _)| Arc::ptr_eq(held, &usage)) {
            return Ok(usage);
        }
        let max = quota(core, user, QuotaKey::Connections).unwrap_or(u64::MAX);
        let counted = usage.connections.admit(usize::try_from(max).unwrap_or(usize::MAX));
        let counted = counted.ok_or_else(|| {
            core.security.over_quota.add(1);
            exceeded(user, QuotaKey::Connections, RETRY_AFTER)
        })?;
        self.0 = Some((Arc::clone(&usage), counted));
        Ok(usage)
    }
}

impl Session {
    /// How long the caller's next request must wait to stay within the rate `key`.
    #[must_use]
    pub fn quota_delay(&self, key: QuotaKey) -> Duration {
        self.add_usage(key, 0.0).min(QUOTA_DELAY_MAX)
    }

    /// Counts `amount` against the caller's rate `key`.
    pub fn charge(&self, key: QuotaKey, amount: usize) {
        if !self.add_usage(key, amount as f64).is_zero() {
            self.core.security.over_quota.add(1);
        }
    }

    /// Takes back a charge for something that the caller did not get.
    pub(crate) fn refund(&self, key: QuotaKey, amount: usize) {
        self.add_usage(key, -(amount as f64));
    }

    /// Waits until the caller is within the rate `key`. Fails at once if that would take beyond
    /// `deadline`.
    pub async fn wait_for_quota(&self, key: QuotaKey, deadline: Instant) -> Result<(), Error> {
        loop {
            match self.add_usage(key, 0.0) {
                Duration::ZERO => return Ok(()),
                delay if delay >= deadline.saturating_duration_since(Instant::now()) => {
                    return Err(exceeded(self.login.user(), key, delay.min(QUOTA_DELAY_MAX)));
                }
                delay => sleep(delay.min(RECHECK_INTERVAL)).await,
            }
        }
    }

    fn add_usage(&self, key: QuotaKey, amount: f64) -> Duration {
        let Some(usage) = &self.login.usage else { return Duration::ZERO };
        let rate = quota(&self.core, self.login.user(), key);
        rate.map_or(Duration::ZERO, |rate| usage.charge(key, rate, amount))
    }
}

fn quota(core: &Core, user: &str, key: QuotaKey) -> Option<u64> {
    core.security.tables.borrow().as_ref()?.quota(user, key)
}

fn exceeded(user: &str, key: QuotaKey, retry_after: Duration) -> Error {
    let message = format!("User:{user} has reached its quota {} on this broker", key.name());
    Error::new(ErrorCode::QuotaExceeded, message).with_retry_after(retry_after)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_bucket_allows_one_second_of_burst_and_follows_a_new_rate() {
        let (usage, key) = (Usage::default(), QuotaKey::ProduceRate);
        assert_eq!(usage.charge(key, 100, 100.0), Duration::ZERO);
        assert_eq!(usage.charge(key, 100, 400.0), Duration::from_secs(4));
        assert_eq!(usage.charge(QuotaKey::FetchRate, 100, 0.0), Duration::ZERO);
        sleep(Duration::from_secs(1)).await;
        assert_eq!(usage.charge(key, 200, 0.0), Duration::from_secs(1));
        sleep(Duration::from_secs(3_600)).await;
        assert_eq!(
            usage.charge(key, 200, 400.0),
            Duration::from_secs(1),
            "idle time earns nothing"
        );
    }

    #[tokio::test(start_paused = true)]
    async fn only_idle_users_are_forgotten() {
        let usages = Usages::default();
        usages.of("in debt").charge(QuotaKey::ProduceRate, 1, 10.0);
        let _connected = usages.of("connected");
        (0..1_000).for_each(|n| drop(usages.of(&n.to_string())));
        let known = usages.0.locked();
        assert!(
            known.len() < 100 && known.contains_key("in debt") && known.contains_key("connected")
        );
    }
}
