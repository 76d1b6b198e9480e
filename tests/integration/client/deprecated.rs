//! Tests that code written against the former public names still works.
#![allow(deprecated, reason = "the deprecated names are under test")]

use tidelog_client::admin::{self, ClusterFacts, PartitionFacts, TopicFacts};
use tidelog_client::{Listening, RebalanceListener, StartPolicy, TopicPartition};

use crate::fake::{Cluster, fill};

struct Listener;

impl RebalanceListener for Listener {
    fn assigned<'a>(&'a self, _: &'a [TopicPartition]) -> Listening<'a> {
        Box::pin(async {})
    }
}

#[test]
fn former_type_names_are_aliases() {
    let _: Option<admin::BrokerFacts> = None::<admin::BrokerDescription>;
    let _: Option<admin::ConfigFacts> = None::<admin::ConfigEntry>;
    let _: Option<admin::FeatureFacts> = None::<admin::FeatureDescription>;
    let _: Option<admin::GroupFacts> = None::<admin::GroupDescription>;
    let _: Option<admin::HoldingFacts> = None::<admin::OwnedPartition>;
    let _: Option<admin::LeaderFacts> = None::<admin::LeaderInfo>;
    let _: Option<admin::MemberFacts> = None::<admin::MemberDescription>;
    let _: Option<admin::OutageFacts> = None::<admin::BrokerOutage>;
    let _: Option<admin::RaftFacts> = None::<admin::RaftDescription>;
    let _: Option<admin::ReplicaFacts> = None::<admin::ReplicaDescription>;
    let _: Option<admin::ScrubFacts> = None::<admin::ScrubReport>;
    let _: Option<admin::SoftwareFacts> = None::<admin::BrokerSoftware>;
    let _: Option<admin::Sought> = None::<admin::OffsetChange>;
}

#[tokio::test(flavor = "multi_thread")]
async fn former_names_work_against_a_cluster() {
    let cluster = Cluster::start(1);
    cluster.world.create("orders", 1);
    fill(&cluster.world, "orders", 0, &[("a", 1)]);
    let client = cluster.client().connect().await.unwrap();

    let ClusterFacts { brokers, .. } = client.admin().cluster().await.unwrap();
    assert_eq!(brokers.len(), 1);
    let topic = client.admin().describe_topic(&"orders".parse().unwrap()).await.unwrap();
    assert_eq!(TopicFacts::replication_factor(&topic), 1);
    assert!(topic.partitions.iter().all(PartitionFacts::is_settled));

    let reader = client.reader().inflate_bytes_max(1234);
    assert!(format!("{reader:?}").contains("decompressed_bytes_max: 1234"));
    let consumer = client.consumer("billing").topics(["orders"]).start(StartPolicy::Earliest);
    let consumer = consumer.listener(Listener).inflate_bytes_max(1234);
    assert!(format!("{consumer:?}").contains("decompressed_bytes_max: 1234"));
    let mut consumer = consumer.build().await.unwrap();
    assert!(consumer.recv().await.unwrap().unwrap().is_held());
}
