//! Derives a topic's tiering policy from its configs.

use std::time::Duration;

use tidelog_types::{FeatureLevel, TopicId};

use crate::config_spec::UPLOAD_INTERVAL_MS;
use crate::tiering::policy::{
    COPY_DISABLE, DELETE_ON_DISABLE, ENABLE, LOCAL_RETENTION_BYTES, LOCAL_RETENTION_MS, TierMode,
    TierPolicy, UPLOAD_INTERVAL_MS_DEFAULT,
};
use crate::{Machine, Topic, TopicState};

/// The most topics that a warning names.
const NAMES_MAX: usize = 100;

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

    /// Names the topics whose stored configs start to apply when the feature level rises to `level`.
    #[must_use]
    pub fn tiering_upgrade_warning(&self, level: FeatureLevel) -> Option<String> {
        let is_tiered = |topic: &&Topic| self.configured_policy(topic).mode == TierMode::On;
        let mut names = Vec::from_iter(
            self.live_topics().filter(is_tiered).map(|topic| topic.name.to_string()),
        );
        if self.feature_level() >= FeatureLevel::TIERING
            || level < FeatureLevel::TIERING
            || names.is_empty()
        {
            return None;
        } else if names.len() > NAMES_MAX {
            let more = names.split_off(NAMES_MAX).len();
            names.push(format!("and {more} more"));
        }
        Some(format!(
            "remote.storage.enable starts to apply: brokers that have remote.url upload these topics, and then delete their local data by local.retention.ms and local.retention.bytes: {}",
            names.join(", ")
        ))
    }
}
