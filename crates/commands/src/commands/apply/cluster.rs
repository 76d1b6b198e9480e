//! The admin requests for topics: describe the topics, validate the changes, and apply them.

use std::collections::BTreeMap;

use tidelog_client::admin::{ConfigEntry, ConfigSource, NewTopic, TopicDescription};
use tidelog_client::{Client, Error};
use tidelog_types::TopicName;

use super::difference::{Existing, Pair};
use super::file::Declared;
use super::plan::Changes;
use super::reset::Inherited;
use crate::terminal::Failure;

/// Brokers reject a request that names more topics than this.
pub(super) const CALL_TOPICS_MAX: usize = 100;

/// Pairs each declared topic with its current state in the cluster, in file order.
pub(super) async fn fetch_pairs(
    client: &Client,
    declared: Vec<Declared>,
) -> Result<Vec<Pair>, Failure> {
    // Older brokers cannot report the cluster's default topic configs, so ignore an error here. The
    // defaults are only needed to show the value that a config will have after it is reset.
    let defaults = client.admin().topic_defaults().await.unwrap_or_default();
    let mut existing = BTreeMap::new();
    for declared in declared.chunks(CALL_TOPICS_MAX) {
        let names: Vec<TopicName> = declared.iter().map(|topic| topic.name.clone()).collect();
        for (name, topic) in client.admin().describe_topics(names).await? {
            match topic {
                Ok(info) => drop(existing.insert(name, Existing::new(info, &defaults))),
                Err(Error::UnknownTopic { .. }) => {}
                Err(error) => return Err(error.into()),
            }
        }
    }
    let pair = |declared: Declared| Pair { existing: existing.remove(&declared.name), declared };
    Ok(declared.into_iter().map(pair).collect())
}

/// Asks the cluster to validate all changes without applying them.
pub(super) async fn check(client: &Client, pairs: &[Pair]) -> Result<(), Failure> {
    let admin = client.admin();
    let mut rejections = Vec::new();
    for new in new_topics(pairs).chunks(CALL_TOPICS_MAX) {
        let topics = new.iter().map(|pair| new_topic(&pair.declared));
        let results = admin.check_topics(topics).await?;
        for (pair, (_, result)) in new.iter().zip(results) {
            rejections.extend(result.err().map(|error| rejection(pair, error)));
        }
    }
    for pair in pairs.iter().filter(|pair| pair.existing.is_some()) {
        let name = &pair.declared.name;
        if let Some((_, wanted)) = pair.more_partitions() {
            let result = admin.check_partitions(name, wanted).await;
            rejections.extend(result.err().map(|error| rejection(pair, error)));
        }
        let changes = pair.config_changes();
        if !changes.is_empty() {
            let result = admin.check_configs(name, changes).await;
            rejections.extend(result.err().map(|error| rejection(pair, error)));
        }
    }
    rejections.into_iter().reduce(Failure::and).map_or(Ok(()), Err)
}

/// Applies all changes. A failed change does not stop the others.
pub(super) async fn change(
    client: &Client,
    pairs: &[Pair],
    changes: &mut Changes,
) -> Result<(), Failure> {
    let admin = client.admin();
    for new in new_topics(pairs).chunks(CALL_TOPICS_MAX) {
        let topics = new.iter().map(|pair| new_topic(&pair.declared));
        let results = admin.create_topics(topics).await?;
        for (pair, (_, result)) in new.iter().zip(results) {
            changes.record(
                pair.creation(),
                result.map(drop).map_err(|error| with_location(pair, error)),
            );
        }
    }
    for pair in pairs.iter().filter(|pair| pair.existing.is_some()) {
        let name = &pair.declared.name;
        if let Some((current, wanted)) = pair.more_partitions() {
            let result = admin.create_partitions(name, wanted).await;
            changes.record(
                vec![pair.partitions_difference(current, wanted)],
                result.map_err(|error| with_location(pair, error)),
            );
        }
        let configs = pair.config_changes();
        if !configs.is_empty() {
            let result = admin.alter_configs(name, configs).await;
            changes.record(
                pair.config_differences(),
                result.map_err(|error| with_location(pair, error)),
            );
        }
    }
    Ok(())
}

fn new_topics(pairs: &[Pair]) -> Vec<&Pair> {
    pairs.iter().filter(|pair| pair.existing.is_none()).collect()
}

fn new_topic(declared: &Declared) -> NewTopic {
    let mut topic = NewTopic::new(declared.name.clone());
    topic.partitions = declared.partitions;
    topic.replication_factor = declared.replication_factor;
    declared.configs.iter().fold(topic, |topic, (key, value)| topic.config(key, value))
}

fn with_location(pair: &Pair, error: Error) -> Failure {
    let Declared { name, location, .. } = &pair.declared;
    Failure::from(error).at(|message| format!("{location}: topic {name}: {message}"))
}

fn rejection(pair: &Pair, error: Error) -> Failure {
    with_location(pair, error).next_step("nothing was changed")
}

impl Existing {
    fn new(info: TopicDescription, defaults: &[ConfigEntry]) -> Self {
        let replication_factor = info.replication_factor();
        let own = info.configs.into_iter().filter(|config| config.source == ConfigSource::Topic);
        Self {
            replication_factor,
            // The cast is lossless: partition numbers are 32 bits.
            partitions: info.partitions.len() as u32,
            configs: own.map(|config| (config.name, config.value)).collect(),
            inherited: defaults
                .iter()
                .map(|one| (one.name.clone(), Inherited::from(one)))
                .collect(),
        }
    }
}
