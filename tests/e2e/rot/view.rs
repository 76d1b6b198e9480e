//! Bit flips in the metadata view (the sled files). The view is rebuilt rather than repaired, so
//! the broker must start and report the same metadata as before.

use std::fs;
use std::path::{Path, PathBuf};

use rand::RngExt;
use tidelog_client::admin::NewTopic;
use tidelog_proto::v1;
use tidelog_proto::v1::metadata_service_client::MetadataServiceClient;
use tonic::transport::Channel;

use super::Flip;
use crate::stage::{Stage, WAIT_MAX, rounds, until};

const TOPICS: usize = 8;

/// The broker whose view is corrupted.
const ROTTING: u32 = 3;

#[tokio::test(flavor = "multi_thread")]
async fn a_view_in_which_a_bit_has_flipped_tells_what_it_told_before() {
    let mut stage = Stage::new().await;
    stage.start_all().await;
    let topics = names().enumerate().map(|(n, name)| {
        NewTopic::new(name.parse().unwrap()).config("retention.ms", format!("{n}600000"))
    });
    for (_, created) in stage.client().await.admin().create_topics(topics).await.unwrap() {
        created.unwrap();
    }
    until("all topics show", async || described(&stage).await.len() == TOPICS).await;
    let before = described(&stage).await;

    let view = stage.cluster.broker(ROTTING).data_dir().join("view");
    let mut flips = 0;
    for _ in 0..rounds(9) {
        // A kill loses sled's unflushed writes and a clean stop does not, so test both.
        let broker = stage.cluster.broker_mut(ROTTING);
        match stage.rng.random_ratio(1, 4) {
            true => broker.kill().unwrap(),
            false => broker.stop(WAIT_MAX).await.unwrap(),
        }
        // There are no files if the broker stopped while rebuilding its view.
        let files = written(&view);
        let flip = match files.is_empty() {
            true => None,
            false => Flip::within(&mut stage.rng, &files, true).unwrap(),
        };
        flips += u32::from(flip.is_some());
        stage.start_all().await;
        assert_eq!(described(&stage).await, before, "{flip:?}");
    }
    assert!(flips > 0, "nothing was ever written to {}", view.display());
    println!("figure flips in views: {flips}");
}

fn names() -> impl Iterator<Item = String> {
    (0..TOPICS).map(|n| format!("topic-{n}"))
}

/// The topics as the corrupted broker describes them, without leaders, liveness and lag.
async fn described(stage: &Stage) -> Vec<v1::TopicDescription> {
    let address = stage.cluster.broker(ROTTING).ports().client_address();
    let channel = Channel::from_shared(format!("http://{address}")).unwrap().connect_lazy();
    let mut metadata = MetadataServiceClient::new(channel);
    let request = v1::DescribeTopicsRequest {
        topics: names().collect(),
        include_configs: true,
        catch_up: false,
    };
    let results = metadata.describe_topics(request).await.unwrap().into_inner().results;
    let topics = results.into_iter().filter_map(|result| match result.result? {
        v1::describe_topics_result::Result::Topic(topic) => Some(topic),
        v1::describe_topics_result::Result::Error(_) => None,
    });
    let lasting = |mut topic: v1::TopicDescription| {
        for partition in &mut topic.partitions {
            (partition.leader, partition.alive_replicas) = (None, Vec::new());
            partition.out_of_sync_replicas.clear();
            (partition.under_replicated, partition.last_leader) = (None, None);
        }
        topic
    };
    topics.map(lasting).collect()
}

/// The non-empty files under `path`, with their lengths excluding trailing zeros.
fn written(path: &Path) -> Vec<(PathBuf, u64)> {
    if path.is_dir() {
        let within = fs::read_dir(path).unwrap();
        return within.flat_map(|file| written(&file.unwrap().path())).collect();
    }
    let bytes = if path.exists() { fs::read(path).unwrap() } else { Vec::new() };
    let last = bytes.iter().rposition(|byte| *byte != 0);
    Vec::from_iter(last.map(|last| (path.to_owned(), last as u64 + 1)))
}
