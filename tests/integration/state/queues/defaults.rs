//! What the feature level `safe-defaults` gives to queues: protection, shared topics and amendments.

use std::collections::BTreeMap;
use std::time::Duration;

use tidelog_metadata::{
    Amendment, Command, ConfigChange, ConfigScope, Machine, QUEUE_TOPIC_RETENTION, QueueChange,
};
use tidelog_state::queue::{DeadLetterTarget, Delegator, QualifiedName, Queue, QueueSettings};
use tidelog_types::{ErrorCode, FeatureLevel};

use super::TOPIC;
use super::metadata::{Cluster, new_topic, plain};
use crate::bytes::survives_corruption;
use crate::golden::{check, hex};

const DAY: Duration = Duration::from_secs(86_400);
const WEEK: Duration = Duration::from_secs(7 * 86_400);

/// A cluster with the plain topic `events`.
fn with_topic(level: FeatureLevel) -> Cluster {
    let mut cluster = Cluster::at(level);
    cluster.apply(&new_topic("events").command(TOPIC)).unwrap();
    cluster
}

/// A cluster with the queue `jobs`, and the topic that was created for it.
fn with_owner(level: FeatureLevel) -> (Cluster, Queue) {
    let mut cluster = Cluster::at(level);
    let mut topic = new_topic("jobs");
    topic.configs =
        QUEUE_TOPIC_RETENTION.map(|(key, max)| (key.to_string(), max.to_string())).into();
    let queue = cluster.create(plain("jobs", TOPIC), Some(topic));
    (cluster, queue)
}

fn set(cluster: &mut Cluster, scope: ConfigScope, key: &str, value: Option<&str>) {
    let change = ConfigChange { key: key.to_owned(), value: value.map(str::to_owned) };
    cluster.apply(&Command::SetConfigs { scope, changes: vec![change] }).unwrap();
}

fn retention(cluster: &Cluster) -> (Option<Duration>, Option<u64>) {
    let config = cluster.0.topic_config(TOPIC).unwrap();
    (config.retention, config.retention_bytes)
}

fn amend(queue: &Queue, edit: impl FnOnce(&mut QueueSettings)) -> QueueChange {
    let mut after = queue.settings.clone();
    edit(&mut after);
    let amendment = Amendment { before: queue.settings.clone(), after, delegator: None };
    QueueChange::Amend(queue.id, Box::new(amendment))
}

#[test]
fn a_new_queue_is_protected_unless_it_is_a_guest_or_a_share_group() {
    let mut cluster = with_topic(FeatureLevel::SAFE_DEFAULTS);
    set(&mut cluster, ConfigScope::Cluster, "retention.ms", Some("1000"));
    let mut guest = plain("guest", TOPIC);
    guest.is_guest = true;
    let mut shared = plain("events", TOPIC);
    shared.name = QualifiedName::new("share:billing", "events");
    for (queue, is_protected) in [(plain("jobs", TOPIC), true), (guest, false), (shared, false)] {
        let queue = cluster.create(queue, None);
        assert_eq!(cluster.0.protects(&queue), is_protected, "{}", queue.name);
        assert_eq!(cluster.0.unprotected_reason(&queue).is_none(), is_protected);
    }
    assert_eq!(cluster.0.queues_with_earlier_defaults(), []);
}

#[test]
fn only_the_limits_that_a_user_set_on_the_topic_apply_to_a_new_queue() {
    let (mut cluster, topic) = (with_topic(FeatureLevel::SAFE_DEFAULTS), ConfigScope::Topic(TOPIC));
    let queue = cluster.create(plain("jobs", TOPIC), None);
    set(&mut cluster, topic, "retention.bytes", Some("5000"));
    assert!(!cluster.0.protects(&queue));
    assert_eq!(retention(&cluster), (None, Some(5000)));

    set(&mut cluster, topic, "retention.bytes", Some("-1"));
    assert!(cluster.0.protects(&queue));
    assert_eq!(retention(&cluster), (Some(WEEK), None));

    set(&mut cluster, topic, "retention.bytes", Some("5000"));
    cluster.change(QueueChange::Delete(queue.id)).unwrap();
    assert_eq!(retention(&cluster), (Some(WEEK), Some(5000)));
}

#[test]
fn a_default_that_a_move_has_set_on_the_topic_is_no_users_limit() {
    let mut source = with_topic(FeatureLevel::SAFE_DEFAULTS);
    set(&mut source, ConfigScope::Cluster, "retention.ms", Some("1000"));
    let original = source.create(plain("jobs", TOPIC), None);

    let (mut target, topic) = (with_topic(FeatureLevel::SAFE_DEFAULTS), ConfigScope::Topic(TOPIC));
    set(&mut target, topic, "retention.ms", Some("1000"));
    let mut copy = plain("jobs", TOPIC);
    copy.source_defaults = source.0.defaults_to_export(&original);
    let copy = target.create(copy, None);
    assert!(target.0.protects(&copy));
    assert_eq!(target.0.defaults_to_export(&copy), copy.source_defaults);
    set(&mut target, topic, "retention.ms", Some("2000"));
    assert!(!target.0.protects(&copy));
}

#[test]
fn a_stored_queue_is_listed_until_its_remedy_is_applied() {
    let (mut cluster, topic) = (with_topic(FeatureLevel::BALANCER), ConfigScope::Topic(TOPIC));
    let queue = cluster.create(plain("jobs", TOPIC), None);
    let reasons = |cluster: &Cluster| -> String {
        cluster.0.queues_with_earlier_defaults().into_iter().map(|(_, reason)| reason).collect()
    };
    assert!(!cluster.0.protects(&queue));
    assert!(reasons(&cluster).contains("topic config events --set queue.protection=true"));
    set(&mut cluster, topic, "cleanup.policy", Some("compact"));
    assert!(reasons(&cluster).contains("cleanup.policy=delete"));
    set(&mut cluster, topic, "cleanup.policy", Some("delete"));
    set(&mut cluster, topic, "queue.protection", Some("true"));
    assert_eq!(reasons(&cluster), "");
}

#[test]
fn a_shared_topic_gets_the_default_retention_and_outlives_its_queue() {
    let (mut cluster, queue) = with_owner(FeatureLevel::SAFE_DEFAULTS);
    assert!(cluster.0.deletes_topic_with(&queue));
    assert_eq!(retention(&cluster), (Some(DAY), Some(1 << 30)));
    cluster.change(QueueChange::ShareTopics(vec![TOPIC])).unwrap();
    assert_eq!(retention(&cluster), (Some(WEEK), None));

    // The limit is now a user's.
    set(&mut cluster, ConfigScope::Topic(TOPIC), "retention.ms", Some("86400000"));
    cluster.change(QueueChange::ShareTopics(vec![TOPIC])).unwrap();
    cluster.change(QueueChange::Delete(queue.id)).unwrap();
    assert!(cluster.0.topic_by_name("jobs").is_some());
    assert_eq!(retention(&cluster), (Some(DAY), None));
}

#[test]
fn sharing_keeps_a_users_limit_and_never_shortens_the_retention() {
    let (mut cluster, _) = with_owner(FeatureLevel::SAFE_DEFAULTS);
    set(&mut cluster, ConfigScope::Cluster, "retention.ms", Some("1000"));
    set(&mut cluster, ConfigScope::Topic(TOPIC), "retention.bytes", Some("5000"));
    let mut guest = plain("tap", TOPIC);
    guest.is_guest = true;
    cluster.create(guest, None);
    assert!(!cluster.0.is_private_to_queue(TOPIC));
    assert_eq!(retention(&cluster), (Some(DAY), Some(5000)));
}

#[test]
fn amendments_of_different_settings_both_apply() {
    let (mut cluster, queue) = with_owner(FeatureLevel::SAFE_DEFAULTS);
    let tag = |name: &str| amend(&queue, |new| _ = new.attributes.insert(name.into(), "x".into()));
    let lease = amend(&queue, |new| new.lease_ms = 1);
    for change in
        [lease.clone(), tag("a"), amend(&queue, |new| new.ttl_ms = Some(2)), tag("b"), lease]
    {
        cluster.change(change).unwrap();
    }
    let settings = &cluster.0.queues().get(queue.id).unwrap().settings;
    assert_eq!((settings.lease_ms, settings.ttl_ms, settings.attributes.len()), (1, Some(2), 2));
}

#[test]
fn conflicting_amendments_are_rejected() {
    let mut cluster = with_topic(FeatureLevel::SAFE_DEFAULTS);
    let mut queue = plain("jobs", TOPIC);
    queue.settings.backoff_max_ms = 10;
    let queue = cluster.create(queue, None);
    let target =
        |name: &str| amend(&queue, |new| new.dead_letter = DeadLetterTarget::Queue(name.into()));
    let backoffs =
        (amend(&queue, |new| new.backoff_min_ms = 8), amend(&queue, |new| new.backoff_max_ms = 5));
    for (first, second) in [(target("a"), target("b")), backoffs] {
        cluster.change(first).unwrap();
        assert_eq!(cluster.change(second), Err(ErrorCode::ConditionFailed));
    }
}

#[test]
fn the_new_formats_are_pinned_and_need_their_level() {
    let (mut cluster, queue) = with_owner(FeatureLevel::SAFE_DEFAULTS);
    let mut amendment = Amendment {
        before: queue.settings.clone(),
        after: queue.settings.clone(),
        delegator: Some(Delegator::default()),
    };
    amendment.after.dead_letter = DeadLetterTarget::Queue("dead".into());
    let configs = BTreeMap::from([("a".to_owned(), Some("1".to_owned())), ("b".to_owned(), None)]);
    let mut bytes = String::new();
    for change in [
        QueueChange::Amend(queue.id, Box::new(amendment)),
        QueueChange::AmendShareGroup("billing".parse().unwrap(), configs),
        QueueChange::ShareTopics(vec![TOPIC]),
    ] {
        let command = Command::ChangeQueues { change };
        assert_eq!(Command::decode(&command.encode()).as_ref(), Ok(&command));
        survives_corruption(&command.encode(), Command::decode);
        let (mut old, _) = with_owner(FeatureLevel::BALANCER);
        assert_eq!(old.apply(&command), Err(ErrorCode::Unsupported));
        cluster.apply(&command).unwrap();
        bytes += &hex(&command.encode());
    }
    let stored = cluster.0.queues().get(queue.id).unwrap();
    assert!(stored.has_safe_defaults && stored.shares_topic && stored.delegator.is_some());
    survives_corruption(&cluster.0.encode(), Machine::decode);
    check("bytes/metadata_of_safe_queues.hex", &(bytes + &hex(&cluster.0.encode())));
}
