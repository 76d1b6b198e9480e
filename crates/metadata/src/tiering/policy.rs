//! The topic configs of tiered storage, which are Kafka's (KIP-405, KIP-950) and the upload interval.

use std::time::Duration;

use tidelog_types::TopicId;

use crate::config_overrides::UPLOAD_INTERVAL_MS;
use crate::{Machine, Topic, TopicState};

pub(crate) const COPY_DISABLE: &str = "remote.log.copy.disable";
pub(crate) const DELETE_ON_DISABLE: &str = "remote.log.delete.on.disable";
pub(crate) const ENABLE: &str = "remote.storage.enable";
pub(crate) const LOCAL_RETENTION_BYTES: &str = "local.retention.bytes";
pub(crate) const LOCAL_RETENTION_MS: &str = "local.retention.ms";
pub(crate) const UPLOAD_INTERVAL_MS_DEFAULT: i64 = 600_000;

/// What a topic does with the object store.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum TierMode {
    /// It uploads and evicts nothing. Earlier uploads stay readable until retention deletes them.
    #[default]
    Off,
    /// It uploads its records.
    On,
    /// It deletes its uploads.
    Deleting,
}

/// The effective configs of a topic.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TierPolicy {
    /// The mode.
    pub mode: TierMode,
    /// Whether the mode is `Off` only because of `remote.log.copy.disable`.
    pub is_paused: bool,
    /// The age at which an uploaded segment is evicted. `None` leaves it to retention.
    pub local_retention: Option<Duration>,
    /// The size of the local log above which uploaded segments are evicted.
    pub local_retention_bytes: Option<u64>,
    /// The age at which a record is uploaded, even if its object is not full.
    pub upload_interval: Duration,
}

impl TierPolicy {
    /// Whether the topic's records are meant to be in the backup.
    #[must_use]
    pub fn is_backed_up(self) -> bool {
        self.mode == TierMode::On || self.is_paused
    }
}

impl Machine {
    /// How a topic uses the object store. It does not use it below the feature level `tiering`.
    #[must_use]
    pub fn tier_policy(&self, id: TopicId) -> TierPolicy {
        let topic = self.topic(id).filter(|topic| topic.state == TopicState::Live);
        topic
            .filter(|_| self.applies_tier_configs())
            .map(|topic| self.configured_policy(topic))
            .unwrap_or_default()
    }

    /// What the configs of a topic ask for, whatever the feature level.
    #[must_use]
    pub fn configured_policy(&self, topic: &Topic) -> TierPolicy {
        let text = |name| topic.configs.raw_value(name).or_else(|| self.configs.raw_value(name));
        let is_set = |name| text(name) == Some("true");
        // Both -1 and -2 mean that there is no local limit.
        let number = |name| text(name)?.parse::<u64>().ok();
        let mode = match is_set(ENABLE) {
            _ if topic.id.is_internal() => TierMode::Off,
            true if !is_set(COPY_DISABLE) => TierMode::On,
            false if is_set(DELETE_ON_DISABLE) => TierMode::Deleting,
            _ => TierMode::Off,
        };
        TierPolicy {
            mode,
            is_paused: is_set(ENABLE) && is_set(COPY_DISABLE) && !topic.id.is_internal(),
            local_retention: number(LOCAL_RETENTION_MS).map(Duration::from_millis),
            local_retention_bytes: number(LOCAL_RETENTION_BYTES),
            upload_interval: Duration::from_millis(
                number(UPLOAD_INTERVAL_MS).unwrap_or(UPLOAD_INTERVAL_MS_DEFAULT as u64),
            ),
        }
    }

    /// Whether a live topic uploads its records, once did, or was restored from uploads.
    #[must_use]
    pub fn may_have_objects(&self, id: TopicId) -> bool {
        self.tiering.ancestors.contains_key(&id) || self.tier_policy(id).mode == TierMode::On
    }
}
