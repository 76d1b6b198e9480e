//! Configures and starts a [`Consumer`].

use std::sync::Arc;
use std::time::Duration;

use tidelog_types::InstanceId;
use tidelog_types::transaction::Isolation;
use tokio::sync::{mpsc, oneshot};

use super::config::Config;
use super::core::Core;
use super::listener::{self, Listener};
use super::{AssignmentListener, Consumer, StartPolicy, lifecycle};
use crate::cluster::Cluster;
use crate::group::{GroupClient, group_name};
use crate::settings::{invalid, millis, number, size};
use crate::{Error, IntoTopicName, OutOfRange};

/// The range of session and rebalance timeouts that the coordinator accepts.
const TIMEOUT_MIN: Duration = Duration::from_secs(1);
const TIMEOUT_MAX: Duration = Duration::from_secs(1_800);

/// Configures and starts a [`Consumer`].
#[derive(derive_more::Debug)]
#[must_use]
#[debug("ConsumerBuilder {{ group: {group:?}, config: {config:?}, .. }}")]
pub struct ConsumerBuilder {
    cluster: Arc<Cluster>,
    group: String,
    config: Config,
    start: Option<StartPolicy>,
    listener: Option<Listener>,
    setting_error: Option<Error>,
}

impl ConsumerBuilder {
    pub(crate) fn new(cluster: Arc<Cluster>, group: String) -> Self {
        let (config, listener) = (Config::default(), None);
        Self { cluster, group, config, start: None, listener, setting_error: None }
    }

    /// Adds topics to the subscription. They need not exist yet.
    pub fn topics<T: IntoTopicName>(mut self, topics: impl IntoIterator<Item = T>) -> Self {
        for topic in topics {
            match topic.into_topic_name() {
                Ok(topic) => self.config.subscription.topics.push(topic),
                Err(error) => drop(self.setting_error.get_or_insert(error.into())),
            }
        }
        self
    }

    /// Subscribes to every topic whose full name matches `pattern`, including topics created later.
    /// The pattern is a regular expression in RE2 syntax.
    pub fn topic_pattern(mut self, pattern: impl Into<String>) -> Self {
        self.config.subscription.pattern = Some(pattern.into());
        self
    }

    /// Returns the group id, which may not have been validated yet.
    pub(crate) fn group(&self) -> &str {
        &self.group
    }

    /// Sets where to start in partitions that have no committed offset. This setting is required.
    pub fn start(mut self, start: StartPolicy) -> Self {
        self.start = Some(start);
        self
    }

    /// Makes the consumer a static member (KIP-345). It does not leave the group when it closes,
    /// and the next consumer with the same id takes over its partitions. A restart within the
    /// session timeout therefore causes no rebalance. By default, the consumer is a dynamic member.
    pub fn instance_id(mut self, id: &str) -> Self {
        match InstanceId::new(id) {
            Ok(id) => self.config.instance_id = Some(id),
            Err(error) => {
                let error = invalid("group.instance.id", id, error.to_string());
                self.setting_error.get_or_insert(error);
            }
        }
        self
    }

    /// Sets how long the coordinator waits for a heartbeat before it reassigns this consumer's
    /// partitions. The default is 10 s, and the range is 1 s to 30 min. A shorter timeout detects
    /// crashes sooner, but may expire during a brief stall.
    pub fn session_timeout(mut self, within: Duration) -> Self {
        self.config.session_timeout = within;
        self
    }

    /// Sets how long the consumer may take to release revoked partitions, including the call to
    /// [`AssignmentListener::revoked`]. The default is 60 s, and the range is 1 s to 30 min. If it
    /// is too short, work in progress is lost. If it is too long, one slow consumer delays the
    /// others.
    pub fn rebalance_timeout(mut self, within: Duration) -> Self {
        self.config.rebalance_timeout = within;
        self
    }

    /// Sets how often the offsets of records marked as processed are committed. The default is 5 s.
    /// A shorter interval redelivers fewer records after a crash, but each commit costs a write.
    pub fn auto_commit(mut self, every: Duration) -> Self {
        (self.config.auto_commit, self.config.auto_commit_interval) = (true, every);
        self
    }

    /// Disables periodic commits. Records marked as processed are still committed when a partition
    /// is revoked or the consumer closes.
    pub fn manual_commit(mut self) -> Self {
        self.config.auto_commit = false;
        self
    }

    /// Sets the size of the fetch buffer, which all partitions share. The default is 32 MiB, and
    /// each partition gets at least 64 KiB. A larger buffer trades memory for throughput.
    pub fn buffer_bytes(mut self, bytes: usize) -> Self {
        self.config.buffer_bytes = bytes;
        self
    }

    /// Sets a deadline that detects a hung application, like Kafka's `max.poll.interval.ms`. If the
    /// application has unprocessed records and marks none of them as processed for this long, the
    /// consumer leaves the group. Use it only if the application calls [`Consumer::mark`]. By
    /// default, there is no deadline.
    pub fn processing_deadline(mut self, within: Option<Duration>) -> Self {
        self.config.processing_deadline = within;
        self
    }

    /// Sets the listener that is called when partitions are assigned, revoked or lost.
    pub fn on_rebalance(mut self, listener: impl AssignmentListener) -> Self {
        self.listener = Some(listener::erase(listener));
        self
    }

    /// Sets how long the consumer waits, before it releases a partition, for you to mark or drop the
    /// partition's delivered records. Records that take longer are redelivered. It must be shorter than
    /// the rebalance timeout.
    ///
    /// By default, the consumer waits for half of the rebalance timeout. A closing consumer then also
    /// stops waiting when no record is finished for 2 s.
    pub fn drain_timeout(mut self, within: Duration) -> Self {
        self.config.drain_timeout = Some(within);
        self
    }

    /// Sets what the consumer does if the next records of a partition were deleted. By default, that is
    /// an error.
    pub fn out_of_range(mut self, policy: OutOfRange) -> Self {
        self.config.fetch.out_of_range = policy;
        self
    }

    /// Sets which records of transactions are read. The default is [`Isolation::ReadCommitted`].
    pub fn isolation(mut self, isolation: Isolation) -> Self {
        self.config.fetch.isolation = isolation;
        self
    }

    /// Sets how long a partition or the coordinator can be unavailable before the consumer reports
    /// an error. It keeps retrying afterwards. The default is 60 s.
    ///
    /// Unless this is set, a leader that keeps refusing because of a limit is reported after 10 s.
    pub fn unavailable_timeout(mut self, within: Duration) -> Self {
        self.config.fetch.unavailable_timeout = within;
        self.config.fetch.refusal_timeout = within;
        self
    }

    /// Sets the largest size that a batch may have after decompression. The default is 64 MiB.
    pub fn decompressed_bytes_max(mut self, bytes: usize) -> Self {
        self.config.fetch.decompressed_bytes_max = bytes;
        self
    }

    /// Sets an option by its Kafka name: `group.id`, `group.instance.id`, `session.timeout.ms`,
    /// `rebalance.timeout.ms`, `enable.auto.commit`, `auto.commit.interval.ms`, `auto.offset.reset`
    /// (`earliest`, `latest`, `none`, for both [`Self::start`] and
    /// [`Self::out_of_range`]), `max.poll.interval.ms` (the processing deadline),
    /// `fetch.max.bytes` (the buffer), `fetch.min.bytes`, `isolation.level`.
    /// The order of different keys does not
    /// matter. [`ConsumerBuilder::build`] reports an unknown key or an invalid value.
    pub fn set(mut self, key: &str, value: &str) -> Self {
        if key == "group.instance.id" {
            return self.instance_id(value);
        }
        if let Err(error) = self.try_set(key, value) {
            self.setting_error.get_or_insert(error);
        }
        self
    }

    fn try_set(&mut self, key: &str, value: &str) -> Result<(), Error> {
        let config = &mut self.config;
        match (key, value) {
            ("group.id", _) => self.group = value.to_owned(),
            ("session.timeout.ms", _) => config.session_timeout = millis(key, value)?,
            ("rebalance.timeout.ms", _) => config.rebalance_timeout = millis(key, value)?,
            ("enable.auto.commit", "true") => config.auto_commit = true,
            ("enable.auto.commit", "false") => config.auto_commit = false,
            ("enable.auto.commit", _) => {
                return Err(invalid(key, value, "must be true or false"));
            }
            ("auto.commit.interval.ms", _) => config.auto_commit_interval = millis(key, value)?,
            ("auto.offset.reset", _) => {
                (self.start, config.fetch.out_of_range) = match value {
                    "earliest" => (Some(StartPolicy::Earliest), OutOfRange::Earliest),
                    "latest" => (Some(StartPolicy::Latest), OutOfRange::Latest),
                    "none" => (Some(StartPolicy::Error), OutOfRange::Error),
                    _ => return Err(invalid(key, value, "must be earliest, latest or none")),
                };
            }
            ("max.poll.interval.ms", _) => config.processing_deadline = Some(millis(key, value)?),
            ("fetch.max.bytes", _) => config.buffer_bytes = size(key, value)?,
            ("isolation.level", "read_committed") => {
                config.fetch.isolation = Isolation::ReadCommitted
            }
            ("isolation.level", "read_uncommitted") => {
                config.fetch.isolation = Isolation::ReadUncommitted
            }
            ("isolation.level", _) => {
                return Err(invalid(key, value, "must be read_committed or read_uncommitted"));
            }
            ("fetch.min.bytes", _) => {
                config.fetch.min_bytes = number(key, value)?.min(1 << 20) as u32;
            }
            _ => return Err(invalid(key, value, "is not a consumer setting")),
        }
        Ok(())
    }

    /// Makes the consumer a runner's. With `shares_finished`, a partition's next owner skips the
    /// records that were finished out of order.
    pub(crate) fn for_runner(mut self, shares_finished: bool) -> Self {
        (self.config.is_runner, self.config.shares_finished) = (true, shares_finished);
        self
    }

    /// Validates the settings, and returns the start policy.
    pub(crate) fn check(&self) -> Result<StartPolicy, Error> {
        if let Some(error) = &self.setting_error {
            return Err(error.clone());
        }
        if self.config.subscription.topics.is_empty() && self.config.subscription.pattern.is_none()
        {
            return Err(invalid("topics", "", "subscribe to at least one topic or to a pattern"));
        }
        let bounded = |key: &str, timeout: Duration| {
            if (TIMEOUT_MIN..=TIMEOUT_MAX).contains(&timeout) {
                return Ok(());
            }
            Err(invalid(key, &timeout.as_millis().to_string(), "must be between 1000 and 1800000"))
        };
        bounded("session.timeout.ms", self.config.session_timeout)?;
        bounded("rebalance.timeout.ms", self.config.rebalance_timeout)?;
        if self.config.drain_limit() >= self.config.rebalance_timeout {
            let value = self.config.drain_limit().as_millis().to_string();
            return Err(invalid(
                "drain_timeout",
                &value,
                "must be shorter than rebalance.timeout.ms",
            ));
        }
        let positive = |key: &str, period: Option<Duration>| match period {
            Some(Duration::ZERO) => Err(invalid(key, "0", "must be greater than 0")),
            _ => Ok(()),
        };
        positive("auto.commit.interval.ms", self.config.auto_commit_every())?;
        positive("max.poll.interval.ms", self.config.processing_deadline)?;
        self.start.ok_or_else(|| {
            let reason =
                "is required: set a start policy for partitions without a committed offset";
            invalid("auto.offset.reset", "", reason)
        })
    }

    /// Validates the settings, and starts joining the group in the background.
    ///
    /// This method is cancel safe.
    ///
    /// # Errors
    /// [`Error::Setting`] if a setting is missing or invalid. A failure to join the group is
    /// reported later, by [`Consumer::recv`].
    pub async fn build(self) -> Result<Consumer, Error> {
        let start = self.check()?;
        let Self { cluster, group, config, listener, .. } = self;
        let config = Config { start, ..config };
        let calls = GroupClient::new(Arc::clone(&cluster), group_name(&group)?);
        let (events_to, events) = mpsc::unbounded_channel();
        let core = Arc::new(Core::new(cluster, config, calls, listener, events_to));
        let (close, closing) = oneshot::channel();
        core.session.reporter.measure_lag(Arc::downgrade(&core), Core::lag);
        lifecycle::start(Arc::clone(&core), closing);
        Ok(Consumer::new(core, events, close))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Environment;
    use crate::cluster::ClusterConfig;

    fn configured<'a>(settings: impl IntoIterator<Item = (&'a str, &'a str)>) -> ConsumerBuilder {
        let cluster =
            Cluster::new(ClusterConfig::new(Vec::new()), Environment::default(), None).unwrap();
        let builder = ConsumerBuilder::new(cluster, "billing".to_owned());
        settings.into_iter().fold(builder, |builder, (key, value)| builder.set(key, value))
    }

    #[test]
    fn the_commit_interval_does_not_enable_auto_commit() {
        let every = |settings: &[_]| configured(settings.to_vec()).config.auto_commit_every();
        let interval = ("auto.commit.interval.ms", "100");
        let (on, off) = (("enable.auto.commit", "true"), ("enable.auto.commit", "false"));
        assert_eq!(every(&[off, interval]), None);
        assert_eq!(every(&[interval, off]), None);
        assert_eq!(every(&[interval]), Some(Duration::from_millis(100)));
        assert_eq!(every(&[interval, off, on]), Some(Duration::from_millis(100)));
    }

    #[test]
    fn the_order_of_keys_does_not_matter() {
        let settings = [
            ("group.id", "shipping"),
            ("group.instance.id", "till-1"),
            ("session.timeout.ms", "2000"),
            ("rebalance.timeout.ms", "3000"),
            ("enable.auto.commit", "false"),
            ("auto.commit.interval.ms", "100"),
            ("auto.offset.reset", "latest"),
            ("max.poll.interval.ms", "4000"),
            ("fetch.max.bytes", "1000000"),
            ("fetch.min.bytes", "10"),
        ];
        let (forward, backward) = (configured(settings), configured(settings.into_iter().rev()));
        assert!(forward.setting_error.is_none());
        assert_eq!(format!("{forward:?}"), format!("{backward:?}"));
        assert_eq!(forward.start, backward.start);
    }
}
