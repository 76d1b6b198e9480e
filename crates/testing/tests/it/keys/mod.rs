//! Conditional appends and reads by key, with the Rust client.

mod appends;
mod placement;
mod reads;
mod tokens;
mod watches;

use std::time::Duration;

use tidelog_client::admin::NewTopic;
use tidelog_client::keys::{Append, AppendError, Keys};
use tidelog_client::{Client, ErrorCode, ReadRecord};
use tidelog_testing::Cluster;

use crate::transactions::connect;

pub(crate) const VERSIONED: (&str, &str) = ("key.versions", "true");
const INDEXED: (&str, &str) = ("key.index", "true");
/// Lets an indexed topic accept a key in any partition, as one from before feature level 27 does.
const UNENFORCED: (&str, &str) = ("key.hash", "any");

/// Starts a cluster with the topic `t`.
pub(crate) async fn start(
    brokers: u32,
    partitions: u32,
    configs: &[(&str, &str)],
) -> (Cluster, Client, Keys) {
    let cluster = Cluster::start(brokers).await.unwrap();
    let client = connect(&cluster).await;
    let keys = create(&client, "t", partitions, configs).await;
    (cluster, client, keys)
}

/// Starts one broker with the indexed topic `t`, and compacts it as often as possible.
async fn start_compacted(configs: &[(&str, &str)]) -> (Cluster, Client, Keys) {
    let builder = Cluster::builder()
        .brokers(1)
        .configure(|config| config.storage.clean_every.0 = Duration::from_millis(100));
    let cluster = builder.start().await.unwrap();
    let client = connect(&cluster).await;
    let compact = [
        INDEXED,
        ("cleanup.policy", "compact"),
        ("segment.ms", "1"),
        ("min.cleanable.dirty.ratio", "0"),
    ];
    let keys = create(&client, "t", 1, &[&compact, configs].concat()).await;
    (cluster, client, keys)
}

pub(crate) async fn create(
    client: &Client,
    name: &str,
    partitions: u32,
    configs: &[(&str, &str)],
) -> Keys {
    let topic = NewTopic::new(name.parse().unwrap()).partitions(partitions);
    let topic = configs.iter().fold(topic, |topic, (key, value)| topic.config(*key, *value));
    client.admin().create_topics([topic]).await.unwrap().remove(0).1.unwrap();
    client.keys(name)
}

fn put(key: &str, value: &str) -> Append {
    Append::new().put(key.to_owned(), value.to_owned())
}

/// A record as `key=value`, or only `key` for a tombstone.
fn pair(record: &ReadRecord) -> String {
    let parts = [&record.key, &record.value].into_iter().flatten();
    Vec::from_iter(parts.map(|it| String::from_utf8_lossy(it))).join("=")
}

async fn value(keys: &Keys, key: &str) -> Option<String> {
    keys.get(key.to_owned())
        .await
        .unwrap()
        .value()
        .map(|it| String::from_utf8_lossy(it).into_owned())
}

#[track_caller]
fn assert_refused<T: std::fmt::Debug>(
    result: Result<T, impl Into<AppendError>>,
    code: ErrorCode,
    words: &str,
) {
    let AppendError::Client(error) = result.map_err(Into::into).unwrap_err() else {
        panic!("a conflict")
    };
    assert!(error.code() == Some(code) && error.to_string().contains(words), "{error}");
}
