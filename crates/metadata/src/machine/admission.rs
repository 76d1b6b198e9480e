//! Rules that a broker checks before it proposes a command.
//!
//! [`Machine::apply`] cannot enforce these rules. Existing logs hold commands that violate them,
//! and older brokers accept such commands, so replicas would diverge if newer brokers rejected
//! them.
//!
//! Because the check happens before the proposal, two concurrent requests can each pass it and
//! together violate a rule. The rules only catch users' mistakes: no invariant may depend on them.

use tidelog_state::Rejection;
use tidelog_types::{ErrorCode, FeatureLevel, TopicId};

use crate::config::resolve;
use crate::config_key::truncate;
use crate::config_overrides::{Catalog, invalid_config};
use crate::{
    AssignmentTarget, Command, ConfigChange, ConfigKey, ConfigOverrides, ConfigScope, ConfigValue,
    Machine, Topic, TopicConfig,
};

const COMPACTS_PROTECTED: &str = "a topic that protects its queues cannot be compacted, because \
    compaction deletes unfinished records: set cleanup.policy=delete or queue.protection=false";

impl Machine {
    /// Checks that a command from a client doesn't set configs that contradict each other.
    ///
    /// A contradiction that already exists doesn't block changes to other configs. Unknown topics
    /// and invalid keys or values pass this check, because applying the command rejects them.
    ///
    /// # Errors
    /// `INVALID_CONFIG` if `min.compaction.lag.ms` would exceed `max.compaction.lag.ms`, in a topic
    /// or in the cluster's defaults, or if a protected topic would be compacted. `UNSUPPORTED` if a
    /// config needs the feature level `kafka`. `INVALID_PARTITIONS` for new partitions while
    /// something depends on their count.
    pub fn admit(&self, command: &Command) -> Result<(), Rejection> {
        match command {
            // A retry adds nothing.
            Command::AddPartitions { topic, partitions, .. }
                if self
                    .topic(*topic)
                    .is_some_and(|it| it.partitions.len() == *partitions as usize) =>
            {
                self.refuse_mirror(*topic)
            }
            Command::AddPartitions { topic, .. }
            | Command::CreateAssigned {
                topic,
                target: AssignmentTarget::ExistingTopic { .. },
                ..
            } => self.admit_new_partitions(*topic),
            Command::CreateTopic { configs, .. }
            | Command::CreateAssigned {
                target: AssignmentTarget::NewTopic { configs, .. }, ..
            } => {
                let pairs = configs.iter().map(|(key, value)| (key.as_str(), Some(value.as_str())));
                self.admit_topic_configs(None, &ConfigOverrides::default(), pairs)
            }
            Command::SetConfigs { scope: ConfigScope::Topic(id), changes } => {
                let Some(topic) = self.topic(*id) else { return Ok(()) };
                self.admit_topic_configs(Some(*id), &topic.configs, pairs(changes))
            }
            Command::SetConfigs { scope: ConfigScope::Cluster, changes } => {
                self.admit_defaults(changes)
            }
            _ => Ok(()),
        }
    }

    /// New partitions move keys and ids to other partitions.
    fn admit_new_partitions(&self, topic: TopicId) -> Result<(), Rejection> {
        self.refuse_mirror(topic)?;
        let harm = self.queues.on_topic(topic).find_map(|queue| match &queue.settings {
            settings if settings.ordered => Some(format!(
                "the ordered queue {} would deliver some keys out of order",
                queue.name
            )),
            settings => settings.dedup_window_ms.map(|_| {
                format!("the deduplication window of queue {} would miss repeated ids", queue.name)
            }),
        });
        let Some(Topic { name, configs, .. }) = self.topic(topic) else { return Ok(()) };
        let by_config = if configs.key_config().is_some_and(|keys| !keys.is_versioned) {
            Some("the topic has key.index, and reads by key would miss the keys that move")
        } else {
            configs
                .key_hash()
                .map(|_| "the topic has key.hash, which keeps each key in one partition")
        };
        match harm.as_deref().or(by_config) {
            Some(harm) => {
                let message = format!(
                    "cannot add partitions: {harm}; move the records to a larger topic with \
                     `tidelog topic copy {name} NEW --partitions N`"
                );
                Err(Rejection::new(ErrorCode::InvalidPartitions, message))
            }
            None => Ok(()),
        }
    }

    fn admit_topic_configs<'a>(
        &self,
        topic: Option<TopicId>,
        before: &ConfigOverrides,
        changes: impl Iterator<Item = (&'a str, Option<&'a str>)> + Clone,
    ) -> Result<(), Rejection> {
        self.admit_at_level(changes.clone())?;
        let Some(after) = changed(before, changes) else { return Ok(()) };
        let conflicts = |configs| self.compacts_protected(topic, &self.configs, configs);
        if conflicts(&after) && !conflicts(before) {
            return Err(invalid_config(COMPACTS_PROTECTED.to_owned()));
        }
        topic.map_or(Ok(()), |topic| self.admit_key_hash(topic, before, &after))?;
        let lags = |topic| CompactionLags::resolve(&self.configs, topic);
        lags(before).check_change_to(lags(&after)).map_err(invalid_config)
    }

    /// Another hash moves keys and ids to other partitions, and none lets producers do so. An ordered
    /// queue's topic may still get its first hash, which names what its producers already use.
    fn admit_key_hash(
        &self,
        topic: TopicId,
        before: &ConfigOverrides,
        after: &ConfigOverrides,
    ) -> Result<(), Rejection> {
        let (old, new) = (before.key_hash(), after.key_hash());
        if old == new || !self.topic(topic).is_some_and(Topic::producers_place_keys) {
            return Ok(());
        }
        let moves_keys = old.unwrap_or_default() != new.unwrap_or_default();
        let dependent = self.queues.on_topic(topic).find(|queue| {
            (queue.settings.dedup_window_ms.is_some() && moves_keys)
                || (queue.settings.ordered && old.is_some())
        });
        let is_indexed = after.key_config().is_some_and(|keys| !keys.is_versioned);
        let problem = match dependent {
            Some(queue) => format!(
                "queue {} needs each key to stay in its partition: give the producers the current \
                 hash, or set key.hash on an empty topic before you create the queue",
                queue.name
            ),
            None if is_indexed && new.is_none() => {
                "reads by key rely on it, so keep it or also set key.index=false".to_owned()
            }
            None => return Ok(()),
        };
        Err(invalid_config(format!("cannot change key.hash: {problem}")))
    }

    /// Whether a topic with these defaults and configs is both protected and compacted.
    fn compacts_protected(
        &self,
        topic: Option<TopicId>,
        defaults: &ConfigOverrides,
        configs: &ConfigOverrides,
    ) -> bool {
        let mut queues = topic.into_iter().flat_map(|topic| self.queues.on_topic(topic));
        (configs.queue_protection() == Some(true) || queues.any(|queue| configs.protects(queue)))
            && TopicConfig::resolve(defaults, configs).compaction.is_some()
    }

    /// Rejects config changes that need the feature level `kafka` while the cluster is at a lower
    /// level. The error tells the user to finalize the upgrade. Without this check, the state
    /// machine would call the config unknown or invalid, because it must behave exactly like older
    /// brokers.
    fn admit_at_level<'a>(
        &self,
        mut changes: impl Iterator<Item = (&'a str, Option<&'a str>)>,
    ) -> Result<(), Rejection> {
        let is_new = |(name, text): &(&str, Option<&str>)| {
            Catalog::Base.check(name, *text).is_err() && Catalog::Kafka.check(name, *text).is_ok()
        };
        let what = match changes.find(is_new) {
            Some((name, Some(text))) => format!("{name}={}", truncate(text)),
            Some((name, None)) => name.to_owned(),
            None => return Ok(()),
        };
        self.require(FeatureLevel::KAFKA, &what)
    }

    /// Checks a change to the cluster-wide topic defaults, and its effect on every topic. For
    /// example, a topic's own `min.compaction.lag.ms` can exceed a new default for
    /// `max.compaction.lag.ms`.
    fn admit_defaults(&self, changes: &[ConfigChange]) -> Result<(), Rejection> {
        self.admit_at_level(pairs(changes))?;
        let Some(after) = changed(&self.configs, pairs(changes)) else { return Ok(()) };
        let check = |topic: &ConfigOverrides| {
            let lags = |defaults| CompactionLags::resolve(defaults, topic);
            lags(&self.configs).check_change_to(lags(&after))
        };
        check(&ConfigOverrides::default()).map_err(invalid_config)?;
        self.live_topics().try_for_each(|topic| {
            let conflicts =
                |defaults| self.compacts_protected(Some(topic.id), defaults, &topic.configs);
            let checked = match conflicts(&after) && !conflicts(&self.configs) {
                true => Err(COMPACTS_PROTECTED.to_owned()),
                false => check(&topic.configs),
            };
            checked.map_err(|problem| invalid_config(format!("topic {}: {problem}", topic.name)))
        })
    }
}

/// The effective `min.compaction.lag.ms` and `max.compaction.lag.ms`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct CompactionLags {
    min_ms: i64,
    max_ms: i64,
}

impl CompactionLags {
    fn resolve(defaults: &ConfigOverrides, topic: &ConfigOverrides) -> Self {
        let mut lags = Self::default();
        for entry in resolve(defaults, topic) {
            match (entry.key, entry.value) {
                (ConfigKey::MinCompactionLagMs, ConfigValue::Number(ms)) => lags.min_ms = ms,
                (ConfigKey::MaxCompactionLagMs, ConfigValue::Number(ms)) => lags.max_ms = ms,
                _ => {}
            }
        }
        lags
    }

    fn check_change_to(self, after: Self) -> Result<(), String> {
        let Self { min_ms, max_ms } = after;
        if after == self || min_ms <= max_ms {
            return Ok(());
        }
        Err(format!(
            "min.compaction.lag.ms ({min_ms}) must not exceed max.compaction.lag.ms ({max_ms})"
        ))
    }
}

/// Returns a copy of `before` with `changes` applied, or `None` if a change is invalid.
fn changed<'a>(
    before: &ConfigOverrides,
    changes: impl Iterator<Item = (&'a str, Option<&'a str>)>,
) -> Option<ConfigOverrides> {
    let mut after = before.clone();
    after.change(Catalog::Spelled, changes).is_ok().then_some(after)
}

fn pairs(changes: &[ConfigChange]) -> impl Iterator<Item = (&str, Option<&str>)> + Clone {
    changes.iter().map(|change| (change.key.as_str(), change.value.as_deref()))
}

#[cfg(test)]
mod tests {
    use tidelog_types::{BrokerId, ErrorCode, Incarnation, LogPosition, Timestamp, TopicId};

    use super::*;
    use crate::BrokerSpec;
    use tidelog_state::ClusterId;

    const MIN: &str = "min.compaction.lag.ms";
    const MAX: &str = "max.compaction.lag.ms";
    const ORDERS: TopicId = TopicId(300);

    fn apply(machine: &mut Machine, command: &Command) {
        let last = machine.applied().unwrap_or_default();
        let next = LogPosition { index: last.index.next(), ..last };
        machine.apply(next, command, Timestamp(0)).reply.unwrap();
    }

    fn cluster() -> Machine {
        let broker = BrokerSpec {
            id: BrokerId(1),
            incarnation: Incarnation(1),
            rack: None,
            addresses: Vec::new(),
            software: None,
        };
        let (cluster, level) = (ClusterId(1), FeatureLevel::FIRST);
        let mut machine = Machine::new();
        apply(&mut machine, &Command::FormCluster { cluster, level, brokers: vec![broker] });
        machine.feature_level = FeatureLevel::COMPACTION;
        machine
    }

    fn create(configs: &[(&str, &str)]) -> Command {
        Command::CreateTopic {
            topic: ORDERS,
            name: "orders".to_owned(),
            partitions: None,
            replication_factor: None,
            configs: configs.iter().map(|(k, v)| ((*k).to_owned(), (*v).to_owned())).collect(),
            rotation: 0,
            unreachable: Vec::new(),
        }
    }

    fn set(scope: ConfigScope, key: &str, value: Option<&str>) -> Command {
        let change = ConfigChange { key: key.to_owned(), value: value.map(str::to_owned) };
        Command::SetConfigs { scope, changes: vec![change] }
    }

    #[test]
    fn a_new_topic_needs_a_min_lag_of_at_most_the_max() {
        let machine = cluster();
        assert_eq!(machine.admit(&create(&[(MIN, "5"), (MAX, "5")])), Ok(()));
        let rejection = machine.admit(&create(&[(MAX, "5"), (MIN, "6")])).unwrap_err();
        assert_eq!(rejection.code, ErrorCode::InvalidConfig);
        assert_eq!(rejection.message, format!("{MIN} (6) must not exceed {MAX} (5)"));
    }

    #[test]
    fn inherited_lags_count_in_both_directions() {
        let (mut machine, topic) = (cluster(), ConfigScope::Topic(ORDERS));
        apply(&mut machine, &create(&[(MIN, "100")]));
        let rejection = machine.admit(&set(ConfigScope::Cluster, MAX, Some("50"))).unwrap_err();
        assert!(rejection.message.starts_with("topic orders: "), "{rejection}");

        apply(&mut machine, &set(topic, MAX, Some("200")));
        let lower_default = set(ConfigScope::Cluster, MAX, Some("50"));
        assert_eq!(machine.admit(&lower_default), Ok(()));
        apply(&mut machine, &lower_default);
        assert!(machine.admit(&set(topic, MAX, None)).is_err(), "it would inherit 50");
        assert!(machine.admit(&set(ConfigScope::Cluster, MIN, Some("51"))).is_err());
    }

    #[test]
    fn a_stored_contradiction_is_replayed_and_blocks_no_other_change() {
        let (mut machine, topic) = (cluster(), ConfigScope::Topic(ORDERS));
        apply(&mut machine, &create(&[(MIN, "100"), (MAX, "5")]));
        for scope in [topic, ConfigScope::Cluster] {
            assert_eq!(machine.admit(&set(scope, "retention.ms", Some("1000"))), Ok(()));
        }
        assert!(machine.admit(&set(topic, MIN, Some("99"))).is_err());
        assert_eq!(machine.admit(&set(topic, MIN, None)), Ok(()));
    }
}
