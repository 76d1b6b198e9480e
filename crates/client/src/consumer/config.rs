//! A consumer's settings and their defaults.

use std::time::Duration;

use tidelog_types::InstanceId;

use super::StartPolicy;
use super::core::Subscription;
use crate::fetch::FetchConfig;
use crate::settings::FOREVER;

#[derive(Clone, Debug)]
pub(super) struct Config {
    /// The initial subscription.
    pub(super) subscription: Subscription,
    pub(super) start: StartPolicy,
    pub(super) instance_id: Option<InstanceId>,
    pub(super) session_timeout: Duration,
    pub(super) rebalance_timeout: Duration,
    pub(super) auto_commit: bool,
    pub(super) auto_commit_interval: Duration,
    pub(super) buffer_bytes: usize,
    pub(super) processing_deadline: Option<Duration>,
    pub(super) drain_timeout: Option<Duration>,
    pub(super) fetch: FetchConfig,
    pub(super) is_runner: bool,
    /// Whether the last commit of a partition lists the finished records behind its offset.
    pub(super) shares_finished: bool,
}

impl Default for Config {
    fn default() -> Self {
        Self {
            subscription: Subscription::default(),
            start: StartPolicy::Error,
            instance_id: None,
            session_timeout: Duration::from_secs(10),
            rebalance_timeout: Duration::from_secs(60),
            auto_commit: true,
            auto_commit_interval: Duration::from_secs(5),
            buffer_bytes: 32 << 20,
            processing_deadline: None,
            drain_timeout: None,
            fetch: FetchConfig::default(),
            is_runner: false,
            shares_finished: false,
        }
    }
}

impl Config {
    /// How long a release waits for the application. The commit needs the rest of the rebalance timeout.
    pub(super) fn drain_limit(&self) -> Duration {
        self.drain_timeout.unwrap_or(self.rebalance_timeout / 2)
    }

    /// How often the offsets of records marked as processed are committed, or `None` if auto commit
    /// is disabled.
    pub(super) fn auto_commit_every(&self) -> Option<Duration> {
        self.auto_commit.then_some(self.auto_commit_interval.min(FOREVER))
    }
}
