//! Bits that flip in the files of sled. Nothing mends them, for all of it can be made anew: what counts is that the broker
//! starts, and tells nothing but what it told before.

use std::fs;
use std::path::{Path, PathBuf};

use rand::Rng;
use tidelog_client::admin::NewTopic;
use tidelog_proto::v1;
use tidelog_proto::v1::metadata_service_client::MetadataServiceClient;
use tonic::transport::Channel;

use super::{Flip, with_length};
use crate::stage::{PATIENCE, Stage, rounds, until};

const TOPICS: usize = 8;

/// The broker whose view rots.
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
    let flips = rounds(9);
    for _ in 0..flips {
        // What sled has not written yet is lost by the one and not by the other.
        let broker = stage.cluster.broker_mut(ROTTING);
        match stage.rng.random_ratio(1, 4) {
            true => broker.kill().unwrap(),
            false => broker.stop(PATIENCE).await.unwrap(),
        }
        let files = files(&view);
        let flip = loop {
            if let Some(flip) = Flip::within(&mut stage.rng, &files, true).unwrap() {
                break flip;
            }
        };
        stage.start_all().await;
        assert_eq!(described(&stage).await, before, "{flip:?}");
    }
    println!("figure flips in views: {flips}");
}

fn names() -> impl Iterator<Item = String> {
    (0..TOPICS).map(|n| format!("topic-{n}"))
}

/// The topics as the broker that rots describes them, without who leads and who is alive.
async fn described(stage: &Stage) -> Vec<v1::TopicDescription> {
    let address = stage.cluster.broker(ROTTING).ports().client_address();
    let channel = Channel::from_shared(format!("http://{address}")).unwrap().connect_lazy();
    let mut metadata = MetadataServiceClient::new(channel);
    let request = v1::DescribeTopicsRequest { topics: names().collect(), include_configs: true };
    let results = metadata.describe_topics(request).await.unwrap().into_inner().results;
    let topics = results.into_iter().filter_map(|result| match result.result? {
        v1::describe_topics_result::Result::Topic(topic) => Some(topic),
        v1::describe_topics_result::Result::Error(_) => None,
    });
    let lasting = |mut topic: v1::TopicDescription| {
        for partition in &mut topic.partitions {
            (partition.leader, partition.alive_replicas) = (None, Vec::new());
        }
        topic
    };
    topics.map(lasting).collect()
}

/// The files in a directory and below it, with their lengths.
fn files(dir: &Path) -> Vec<(PathBuf, u64)> {
    let within = |path: PathBuf| match path.is_dir() {
        true => files(&path),
        false => Vec::from_iter(with_length(path)),
    };
    fs::read_dir(dir).unwrap().flat_map(|file| within(file.unwrap().path())).collect()
}
