//! The admin requests for topics: describe the topics, validate the changes, and plan them.
//!
//! If the files change both a topic and the defaults, neither order is safe: the topic would have half of its
//! new configs in between. So its own change *pins* the new defaults as overrides, which gives it all its new
//! values at once. The pins are removed after the defaults have changed.

use std::collections::BTreeMap;

use futures_util::FutureExt;
use tidelog_client::admin::{ConfigSource, NewTopic, TopicDescription};
use tidelog_client::{Client, Error, ErrorCode};
use tidelog_terminal::Failure;
use tidelog_terminal::connection::{Risks, describe_latest};
use tidelog_types::{CollectTree, TopicName, Tree};

use super::defaults::TopicDefaults;
use super::difference::{Existing, Pair};
use super::plan::{Plan, Resource, Stage};
use super::reset::Inherited;
use crate::apply::declarations::Declared;

/// Brokers reject a request that names more topics than this.
pub(super) const CALL_TOPICS_MAX: usize = 100;

/// What topics inherit once the defaults have changed.
pub(super) async fn inherited(
    client: &Client,
    defaults: &TopicDefaults,
) -> BTreeMap<String, Inherited> {
    // The caller may not be allowed to read the defaults.
    let current = client.admin().topic_defaults().await.unwrap_or_default();
    let current = current.iter().map(|config| (config.name.clone(), Inherited::from(config)));
    current.chain(defaults.resulting()).collect_tree()
}

/// Pairs each declared topic with its current state in the cluster, in file order.
pub(super) async fn fetch_pairs(
    client: &Client,
    declared: Vec<Declared>,
    inherited: &BTreeMap<String, Inherited>,
) -> Result<Vec<Pair>, Failure> {
    let mut existing = BTreeMap::new();
    for declared in declared.chunks(CALL_TOPICS_MAX) {
        let names: Vec<TopicName> = declared.iter().map(|topic| topic.name.clone()).collect();
        for (name, topic) in describe_latest(client, &names).await? {
            match topic {
                Ok(info) => drop(existing.insert(name, Existing::new(info, inherited))),
                Err(Error::UnknownTopic { .. }) => {}
                Err(error) => return Err(error.into()),
            }
        }
    }
    let pair = |declared: Declared| Pair { existing: existing.remove(&declared.name), declared };
    Ok(declared.into_iter().map(pair).collect())
}

/// Asks the cluster to validate all changes without applying them.
pub(super) async fn check(
    client: &Client,
    pairs: &[Pair],
    defaults: &TopicDefaults,
) -> Result<(), Failure> {
    let admin = client.admin();
    let mut rejections = Vec::new();
    for new in new_topics(pairs).chunks(CALL_TOPICS_MAX) {
        let topics = new.iter().map(|pair| new_topic(pair, defaults));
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
        let changes = pinned_changes(pair, defaults);
        if !changes.is_empty() {
            let result = admin.check_configs(name, changes).await;
            rejections.extend(result.err().map(|error| rejection(pair, error)));
        }
    }
    rejections.into_iter().reduce(Failure::and).map_or(Ok(()), Err)
}

/// Adds the steps for the defaults and the topics.
pub(super) fn plan<'a>(
    plan: &mut Plan<'a>,
    client: &'a Client,
    pairs: &[Pair],
    defaults: &TopicDefaults,
    risks: &Risks,
) {
    let existing = pairs.iter().filter(|pair| pair.existing.is_some());
    let needs_pins =
        risks.may_have(|_| true) || existing.clone().any(|pair| !pair.config_changes().is_empty());
    defaults.plan(plan, client, if needs_pins { Stage::Defaults } else { Stage::Harmless });
    let unchanged = TopicDefaults::default();
    let pinned = if needs_pins { defaults } else { &unchanged };
    new_topics(pairs)
        .chunks(CALL_TOPICS_MAX)
        .for_each(|new| plan_creations(plan, client, new, pinned));
    for pair in existing {
        let resource = resource(pair);
        if let Some((current, wanted)) = pair.more_partitions() {
            let name = pair.declared.name.clone();
            plan.add(&resource, [pair.partitions_difference(current, wanted)], async move {
                client.admin().create_partitions(&name, wanted).await
            });
        }
        let stage = if resource.is_at_risk(risks) { Stage::Topics } else { Stage::Harmless };
        plan.add_at(
            stage,
            &resource,
            pair.config_differences(),
            alter(client, pair.declared.name.clone(), pinned_changes(pair, pinned)),
        );
    }
    for pair in pairs {
        let resets = Vec::from_iter(pins(pair, pinned).map(|(key, _)| (key, None)));
        if !resets.is_empty() {
            plan.follow_up(
                Stage::Unpinning,
                &resource(pair),
                alter(client, pair.declared.name.clone(), resets),
            );
        }
    }
}

/// The steps share one call, which the first of them makes.
fn plan_creations<'a>(
    plan: &mut Plan<'a>,
    client: &'a Client,
    new: &[&Pair],
    pinned: &TopicDefaults,
) {
    let topics = Vec::from_iter(new.iter().map(|pair| new_topic(pair, pinned)));
    let call = async move { client.admin().create_topics(topics).await }.boxed_local().shared();
    for (index, pair) in new.iter().enumerate() {
        plan.add(
            &resource(pair),
            pair.creation(),
            call.clone().map(move |results| results?.swap_remove(index).1),
        );
    }
}

async fn alter(
    client: &Client,
    name: TopicName,
    configs: Vec<(String, Option<String>)>,
) -> Result<(), Error> {
    client.admin().alter_configs(&name, configs).await
}

/// A topic's config changes with its pins.
pub(super) fn pinned_changes(
    pair: &Pair,
    defaults: &TopicDefaults,
) -> Vec<(String, Option<String>)> {
    let mut changes = BTreeMap::from_items(pair.config_changes());
    changes.extend(pins(pair, defaults).map(|(key, value)| (key, Some(value))));
    changes.into_iter().collect()
}

/// The new defaults that a new or changed topic will inherit. A topic with key versions inherits no retention.
fn pins(pair: &Pair, defaults: &TopicDefaults) -> impl Iterator<Item = (String, String)> {
    let own = &pair.declared.configs;
    let is_changed = pair.existing.is_none() || !pair.config_changes().is_empty();
    let is_versioned = own.get("key.versions").is_some_and(|value| value == "true");
    let inherits = move |key: &String| {
        !(own.contains_key(key) || (is_versioned && key.starts_with("retention.")))
    };
    defaults
        .resulting()
        .filter(move |(key, _)| is_changed && inherits(key))
        .map(|(key, inherited)| (key, inherited.value))
}

fn new_topics(pairs: &[Pair]) -> Vec<&Pair> {
    pairs.iter().filter(|pair| pair.existing.is_none()).collect()
}

fn new_topic(pair: &Pair, pinned: &TopicDefaults) -> NewTopic {
    let declared = &pair.declared;
    let mut topic = NewTopic::new(declared.name.clone());
    topic.partitions = declared.partitions;
    topic.replication_factor = declared.replication_factor;
    declared
        .configs
        .clone()
        .into_iter()
        .chain(pins(pair, pinned))
        .fold(topic, |topic, (key, value)| topic.config(key, value))
}

fn resource(pair: &Pair) -> Resource {
    Resource::new("topic", pair.declared.name.as_str(), &pair.declared.location)
}

fn rejection(pair: &Pair, error: Error) -> Failure {
    resource(pair).locate(error).next_step("nothing was changed").next_step_for(
        ErrorCode::InvalidReplicationFactor,
        "nothing was changed: on a smaller cluster, pass --replication-factor",
    )
}

impl Existing {
    fn new(info: TopicDescription, inherited: &BTreeMap<String, Inherited>) -> Self {
        let replication_factor = info.replication_factor();
        let own = info.configs.into_iter().filter(|config| config.source == ConfigSource::Topic);
        Self {
            replication_factor,
            // The cast is lossless: partition numbers are 32 bits.
            partitions: info.partitions.len() as u32,
            configs: own.map(|config| (config.name, config.value)).collect_tree(),
            inherited: inherited.clone(),
        }
    }
}
