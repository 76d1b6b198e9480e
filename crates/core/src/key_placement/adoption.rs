//! Checks the records of a topic that gets an index or an ordered queue, and gives it the `key.hash`
//! that they follow.

use tidelog_metadata::{Command, ConfigChange, ConfigScope, Machine, Topic};
use tidelog_proto::v1::survey_keys_request::Counted;
use tidelog_types::partitioner::{KEY_HASH_CONFIG, KeyHash};
use tidelog_types::{ErrorCode, FeatureLevel, TopicId};
use tokio::time::Instant;
use tracing::{info, warn};

use super::census::Census;
use super::copy_advice;
use crate::auth::{Operation, Resource};
use crate::cluster::rejected;
use crate::security::audit::changes::Change;
use crate::security::audit::requests::format_configs;
use crate::{Error, Session, limits};

/// Checks config changes that turn on a topic's index, or that replace the hash of an indexed topic.
/// If the topic would have no hash, adds the one that its keys follow to `changes`.
///
/// A key that a producer misplaces before the change takes effect makes no read stale, because reads
/// ask all partitions until the topic is confirmed.
pub(crate) async fn adopt_hash_for_index(
    session: &Session,
    machine: &Machine,
    scope: ConfigScope,
    changes: &mut Vec<ConfigChange>,
    deadline: Instant,
) -> Result<(), Error> {
    let Some((before, after)) = change_to_check(session, machine, scope, changes) else {
        return Ok(());
    };
    let wanted = after.configs.key_hash();
    let fitting = |census: &Census| match wanted {
        Some(hash) => census.follows(hash).then_some(hash),
        None => census.hash(),
    };
    // Deleted keys show which hash the producers use, but they are no obstacle.
    let mut census = Census::take(&session.core, before, Counted::KeyedRecords, deadline).await?;
    if fitting(&census).is_none() {
        census = Census::take(&session.core, before, Counted::LiveKeys, deadline).await?;
    }
    let hash = fitting(&census).ok_or_else(|| refusal("reads by key", &after, &census))?;
    if wanted.is_none() {
        changes.retain(|change| change.key != KEY_HASH_CONFIG);
        let value = Some(hash.name().to_owned());
        changes.push(ConfigChange { key: KEY_HASH_CONFIG.to_owned(), value });
    }
    Ok(())
}

/// The topic before and after `changes`, if they are valid and need a check of its records.
fn change_to_check<'m>(
    session: &Session,
    machine: &'m Machine,
    scope: ConfigScope,
    changes: &[ConfigChange],
) -> Option<(&'m Topic, Topic)> {
    let ConfigScope::Topic(id) = scope else { return None };
    let before = placed_by_producers(machine, id)?;
    let command = Command::SetConfigs { scope, changes: changes.to_vec() };
    machine.admit(&command).ok()?;
    let (_, preview) = machine.preview(&command, session.core.now()).ok()?;
    let after = preview.topic(id).filter(|topic| topic.is_read_by_hash())?;
    let needs_check = if before.is_read_by_hash() {
        // A first hash only stops further misplacement, so it is always welcome.
        before.configs.key_hash().is_some_and(|hash| after.configs.key_hash() != Some(hash))
    } else {
        // With an explicit `any`, the user accepts that reads fail instead of writes.
        let names_hash =
            changes.iter().any(|change| change.key == KEY_HASH_CONFIG && change.value.is_some());
        !names_hash || after.configs.key_hash().is_some()
    };
    needs_check.then(|| (before, after.clone()))
}

/// Prepares an existing topic for an ordered queue. On success, each stored key is in one partition,
/// and the leaders refuse it in the others.
pub async fn enforce_key_hash(session: &Session, topic: TopicId) -> Result<(), Error> {
    let deadline = Instant::now() + limits::ADMIN_TIMEOUT_DEFAULT;
    let machine = session.core.cluster()?.machine();
    let Some(topic) = placed_by_producers(&machine, topic) else { return Ok(()) };
    if topic.configs.key_hash().is_some() {
        return check_order(session, topic, deadline).await.map(drop);
    }
    authorize_adoption(session, topic)?;
    let hash = check_order(session, topic, deadline).await?;
    set_hash(session, topic, Some(hash)).await?;
    // A producer may have misplaced a key before the leaders enforced the hash.
    let machine = session.core.cluster()?.machine();
    let Some(enforced) = machine.topic(topic.id) else { return Ok(()) };
    let checked = check_order(session, enforced, deadline).await;
    if checked.is_err()
        && let Err(error) = set_hash(session, topic, None).await
    {
        warn!(topic = %topic.name, err = error.message, "cannot reset key.hash after refusing a queue");
    }
    checked.map(drop)
}

/// The config makes the topic refuse some producers, so a mere reader must not set it.
fn authorize_adoption(session: &Session, topic: &Topic) -> Result<(), Error> {
    let resource = Resource::Topic(topic.name.as_str());
    session.authorize(Operation::AlterConfigs, resource).map_err(|mut error| {
        error.message += &format!(
            "; an ordered queue needs key.hash on topic {}: ask its owner to set that config",
            topic.name
        );
        error
    })
}

/// Returns the hash that all records follow, which must be the topic's own if it has one.
async fn check_order(
    session: &Session,
    topic: &Topic,
    deadline: Instant,
) -> Result<KeyHash, Error> {
    let census = match topic.has_placed_keys() {
        true => Census::default(),
        // To a queue, a record without a value is a job like any other.
        false => Census::take(&session.core, topic, Counted::KeyedRecords, deadline).await?,
    };
    let hash = topic.configs.key_hash().or_else(|| census.hash());
    let hash = hash.filter(|hash| census.follows(*hash));
    hash.ok_or_else(|| refusal("ordered queues", topic, &census))
}

async fn set_hash(session: &Session, topic: &Topic, hash: Option<KeyHash>) -> Result<(), Error> {
    let value = hash.map(KeyHash::name);
    let configs = format_configs([(KEY_HASH_CONFIG, value)].into_iter());
    let change = ConfigChange { key: KEY_HASH_CONFIG.to_owned(), value: value.map(str::to_owned) };
    let command =
        Command::SetConfigs { scope: ConfigScope::Topic(topic.id), changes: vec![change] };
    let set = async {
        let cluster = session.core.cluster()?;
        cluster.machine().admit(&command).map_err(rejected)?;
        cluster.propose(&command, Instant::now() + limits::ADMIN_TIMEOUT_DEFAULT).await?;
        info!(topic = %topic.name, configs, "changed topic configs");
        Ok(())
    };
    session.audited(Some(Change::topic("AlterConfigs", topic.name.as_str(), &configs)), set).await
}

/// The topic, if these rules apply to it.
fn placed_by_producers(machine: &Machine, id: TopicId) -> Option<&Topic> {
    let has_level = machine.feature_level() >= FeatureLevel::SAFE_DEFAULTS;
    machine.topic(id).filter(|topic| has_level && topic.producers_place_keys())
}

fn refusal(feature: &str, topic: &Topic, census: &Census) -> Error {
    let violations = KeyHash::ALL.into_iter().filter_map(|hash| census.violation(topic, hash));
    let remedy = match census.hash() {
        Some(hash) => format!("set key.hash={}, which all keys follow", hash.name()),
        None => copy_advice(topic),
    };
    let message = format!(
        "{feature} need each key of topic {} in its own partition, but {}: {remedy}",
        topic.name,
        Vec::from_iter(violations).join(", and ")
    );
    Error::new(ErrorCode::InvalidConfig, message)
}
