//! Which topics are known to have each key in its partition, and which changes they refuse.

use tidelog_metadata::{Command, ConfigChange, ConfigScope, Machine};
use tidelog_types::partitioner::KeyHash;
use tidelog_types::{ErrorCode, FeatureLevel};

use crate::events::{Cluster, TOPIC};
use crate::golden::hex;

const INDEXED: (&str, &str) = ("key.index", "true");

fn creation(configs: &[(&str, &str)]) -> Command {
    Command::CreateTopic {
        topic: TOPIC,
        name: "users".to_owned(),
        partitions: Some(3),
        replication_factor: Some(1),
        configs: configs.iter().map(|(key, value)| ((*key).into(), (*value).into())).collect(),
        rotation: 0,
        unreachable: Vec::new(),
    }
}

fn created(configs: &[(&str, &str)]) -> Cluster {
    let mut cluster = Cluster::at(FeatureLevel::SAFE_DEFAULTS);
    cluster.apply(&creation(configs)).unwrap();
    cluster
}

fn set(key: &str, value: Option<&str>) -> Command {
    let changes = vec![ConfigChange { key: key.to_owned(), value: value.map(str::to_owned) }];
    Command::SetConfigs { scope: ConfigScope::Topic(TOPIC), changes }
}

fn confirm(hash: &str) -> Command {
    Command::ConfirmKeyPlacement { topic: TOPIC, hash: hash.to_owned() }
}

fn grow(partitions: u32) -> Command {
    Command::AddPartitions { topic: TOPIC, partitions, rotation: 0, unreachable: Vec::new() }
}

fn placement(cluster: &Cluster) -> (Option<KeyHash>, bool) {
    let topic = cluster.0.topic(TOPIC).unwrap();
    assert_eq!(Machine::decode(&cluster.0.encode()).as_ref(), Ok(&cluster.0));
    (topic.configs.key_hash(), topic.has_placed_keys())
}

#[test]
fn only_a_new_indexed_topic_gets_a_hash() {
    assert_eq!(placement(&created(&[INDEXED])), (Some(KeyHash::Murmur2), true));
    assert_eq!(
        placement(&created(&[INDEXED, ("key.hash", "crc32")])),
        (Some(KeyHash::Crc32), true)
    );
    assert_eq!(placement(&created(&[INDEXED, ("key.hash", "any")])), (None, false));
    assert_eq!(placement(&created(&[("cleanup.policy", "compact")])), (None, false));
    assert_eq!(placement(&created(&[("key.versions", "true")])), (None, false));
}

#[test]
fn a_topic_from_a_lower_level_gets_no_hash_and_no_confirmation() {
    let mut cluster = Cluster::at(FeatureLevel::BALANCER);
    cluster.apply(&creation(&[INDEXED])).unwrap();
    assert_eq!(placement(&cluster), (None, false));
    cluster.apply(&set("key.hash", Some("murmur2"))).unwrap();
    assert_eq!(cluster.apply(&confirm("murmur2")), Err(ErrorCode::Unsupported));
}

#[test]
fn a_confirmation_ends_with_any_change_that_can_misplace_a_key() {
    for change in [set("key.hash", Some("crc32")), set("key.index", None), grow(4)] {
        let mut cluster = created(&[INDEXED]);
        cluster.apply(&set("retention.ms", Some("60000"))).unwrap();
        assert!(placement(&cluster).1);
        cluster.apply(&change).unwrap();
        // A late retry of the creation says nothing about the records.
        cluster.apply(&creation(&[INDEXED])).unwrap();
        assert!(!placement(&cluster).1, "{change:?}");
    }
}

#[test]
fn a_confirmation_counts_only_for_the_current_hash() {
    let mut cluster = created(&[INDEXED, ("key.hash", "any")]);
    cluster.apply(&set("key.hash", Some("crc32"))).unwrap();
    cluster.apply(&confirm("murmur2")).unwrap();
    assert_eq!(placement(&cluster), (Some(KeyHash::Crc32), false));
    cluster.apply(&confirm("crc32")).unwrap();
    assert_eq!(placement(&cluster), (Some(KeyHash::Crc32), true));
}

#[test]
fn an_indexed_topic_keeps_its_hash_and_its_partition_count() {
    let cluster = created(&[INDEXED]);
    for lifted in [None, Some("any")] {
        let rejection = cluster.0.admit(&set("key.hash", lifted)).unwrap_err();
        assert!(rejection.message.contains("key.index=false"), "{rejection}");
    }
    for cluster in [cluster, created(&[INDEXED, ("key.hash", "any")])] {
        assert_eq!(cluster.0.admit(&grow(3)), Ok(()));
        let rejection = cluster.0.admit(&grow(4)).unwrap_err();
        assert!(rejection.message.contains("tidelog topic copy users"), "{rejection}");
    }
}

#[test]
fn the_bytes_of_a_confirmation_stay_the_same() {
    let snapshot = created(&[INDEXED]).0.encode();
    let text = [hex(&confirm("crc32").encode()), hex(&snapshot)].join("\n");
    crate::golden::check("bytes/metadata_key_placement.hex", &text);
}
