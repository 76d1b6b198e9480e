//! `Metadata` and `DescribeCluster`. Every broker accepts admin requests, so each names itself as
//! the controller.

use std::collections::BTreeSet;
use std::time::Duration;

use tidelog_kafka_wire::messages::describe_cluster::DescribeClusterBroker;
use tidelog_kafka_wire::messages::metadata::{
    MetadataRequestTopic, MetadataResponseBroker, MetadataResponsePartition, MetadataResponseTopic,
};
use tidelog_kafka_wire::messages::{
    DescribeClusterRequest, DescribeClusterResponse, MetadataRequest, MetadataResponse,
};
use tidelog_kafka_wire::{Uuid, code};
use tidelog_listener::auth::Resource;
use tidelog_listener::{BrokerAddress, Error, PartitionLayout, TopicLayout, TopicRef, limits};
use tidelog_proto::v1::create_topics_result::Result as Created;
use tidelog_proto::v1::{CreateTopicsRequest, NewTopic};
use tidelog_types::{
    AUDIT_TOPIC, BrokerId, CONSUMER_GROUPS_TOPIC, CollectTree, ErrorCode, TopicId,
};
use tokio::time::Instant;

use crate::operations::{authorized_operations, cluster_operations};
use crate::{Context, errors};

/// Kafka's internal topics, which a `Metadata` request never auto-creates. Kafka tools ask for
/// these topics, and would mistake an auto-created one for the topic that really stores offsets or
/// transactions.
const NEVER_AUTO_CREATED: [&str; 3] =
    [CONSUMER_GROUPS_TOPIC, "__consumer_offsets", "__transaction_state"];

/// How long a `Metadata` request waits for the topics that it auto-created to elect leaders.
const LEADERS_TIMEOUT: Duration = Duration::from_secs(1);

/// How long `Metadata` still lists a broker that is down. This is Kafka's session timeout for
/// brokers. librdkafka stops reconnecting to a broker that is not listed, but only a failed
/// reconnect makes `send_offsets_to_transaction` look up the group's coordinator again. That call
/// would otherwise hang (librdkafka issue 5511).
const DOWN_BROKER_LISTED_FOR: Duration = Duration::from_secs(9);

/// The value of `endpoint_type` that asks for brokers instead of controllers (KIP-919).
const BROKERS_ENDPOINT: i8 = 1;

type Layouts = Vec<Result<TopicLayout, Error>>;

/// Handles a `Metadata` request.
///
/// # Errors
/// If this broker has no metadata yet.
pub(crate) async fn metadata(
    cx: &Context,
    request: MetadataRequest,
) -> Result<MetadataResponse, Error> {
    cx.session.brokers()?;
    // Version 0 has no null array, so an empty one asks for all topics.
    let mut topics: Vec<_> =
        match request.topics.filter(|topics| cx.version > 0 || !topics.is_empty()) {
            None => cx.session.all_topic_layouts().await?.into_iter().map(describe_topic).collect(),
            Some(requested) => {
                let requested = distinct_topics(requested);
                let mut layouts = cx.session.topic_layouts(&requested).await?;
                if request.allow_auto_topic_creation && cx.core.config().kafka.auto_create_topics {
                    create_missing(cx, &requested, &mut layouts).await;
                }
                let describe = |(topic, layout): (_, Result<_, _>)| {
                    layout.map_or_else(|error| failed_topic(cx, topic, &error), describe_topic)
                };
                requested.into_iter().zip(layouts).map(describe).collect()
            }
        };
    for topic in topics.iter_mut().filter(|_| request.include_topic_authorized_operations) {
        let resource = Resource::Topic(topic.name.as_deref().unwrap_or_default());
        topic.topic_authorized_operations = authorized_operations(&cx.session, resource);
    }
    // The response lists every leader that it names, even one that is down, because clients fail
    // if a leader is missing from the broker list.
    let partitions = topics.iter().flat_map(|topic| &topic.partitions);
    let leaders: BTreeSet<i32> = partitions.map(|partition| partition.leader_id).collect_tree();
    let brokers = cx.session.brokers()?;
    let listed = brokers.all.into_iter().filter(|broker| {
        broker.down_for < DOWN_BROKER_LISTED_FOR || leaders.contains(&node_id(broker.id))
    });
    let describe = |BrokerAddress { id, address, rack, .. }| MetadataResponseBroker {
        node_id: node_id(id),
        host: address.host,
        port: address.port.into(),
        rack,
    };
    Ok(MetadataResponse {
        brokers: listed.map(describe).collect(),
        cluster_id: Some(brokers.cluster_id),
        controller_id: node_id(brokers.local),
        topics,
        cluster_authorized_operations: cluster_operations(
            &cx.session,
            request.include_cluster_authorized_operations,
        ),
        ..Default::default()
    })
}

/// Handles a `DescribeCluster` request.
///
/// # Errors
/// If this broker has no metadata yet.
pub(crate) fn describe_cluster(
    cx: &Context,
    request: &DescribeClusterRequest,
) -> Result<DescribeClusterResponse, Error> {
    if request.endpoint_type != BROKERS_ENDPOINT {
        return Ok(DescribeClusterResponse {
            error_code: code::MISMATCHED_ENDPOINT_TYPE,
            error_message: Some(
                "Tidelog has no controller listener: use bootstrap.servers".to_owned(),
            ),
            ..Default::default()
        });
    }
    let brokers = cx.session.brokers()?;
    let listed = brokers.all.into_iter().filter(|it| it.is_live || request.include_fenced_brokers);
    let describe = |BrokerAddress { id, address, rack, is_live, .. }| DescribeClusterBroker {
        broker_id: node_id(id),
        host: address.host,
        port: address.port.into(),
        rack,
        is_fenced: !is_live,
    };
    Ok(DescribeClusterResponse {
        cluster_id: brokers.cluster_id,
        controller_id: node_id(brokers.local),
        brokers: listed.map(describe).collect(),
        cluster_authorized_operations: cluster_operations(
            &cx.session,
            request.include_cluster_authorized_operations,
        ),
        ..Default::default()
    })
}

/// Converts a broker id to Kafka's signed node id. It fits, since ids are at most `i32::MAX`.
pub(crate) const fn node_id(id: BrokerId) -> i32 {
    id.0 as i32
}

/// Removes repeated topics from a request. Otherwise a small request could cause a huge response by
/// naming a large topic many times.
fn distinct_topics(requested: Vec<MetadataRequestTopic>) -> Vec<TopicRef> {
    let topic_ref = |topic: MetadataRequestTopic| match topic.topic_id {
        Uuid(0) => TopicRef::Name(topic.name.unwrap_or_default()),
        Uuid(id) => TopicRef::Id(TopicId(id)),
    };
    let mut seen = BTreeSet::new();
    requested.into_iter().map(topic_ref).filter(|topic| seen.insert(topic.clone())).collect()
}

/// Auto-creates the requested topics that do not exist, and replaces their entries in `layouts`. It
/// creates at most `ADMIN_TOPICS_MAX` topics. The rest stay unknown until the client asks again.
async fn create_missing(cx: &Context, requested: &[TopicRef], layouts: &mut Layouts) {
    let missing =
        requested.iter().enumerate().filter_map(|(at, topic)| match (topic, &layouts[at]) {
            (TopicRef::Name(name), Err(error))
                if error.error_code() == Ok(ErrorCode::UnknownTopicOrPartition)
                    && !NEVER_AUTO_CREATED.contains(&name.as_str()) =>
            {
                Some((at, name.clone()))
            }
            _ => None,
        });
    let (positions, names): (Vec<_>, Vec<_>) = missing.take(limits::ADMIN_TOPICS_MAX).unzip();
    if names.is_empty() {
        return;
    }
    let partitions = cx.core.config().kafka.default_partitions;
    let topics = names.into_iter().map(|name| NewTopic { name, partitions, ..Default::default() });
    let request = CreateTopicsRequest { topics: topics.collect(), ..Default::default() };
    // If the whole call fails, the response reports the topics as unknown and the client retries.
    let Ok(created) = cx.session.create_topics(request).await else { return };
    let deadline = Instant::now() + LEADERS_TIMEOUT;
    for (at, result) in positions.into_iter().zip(created.results) {
        layouts[at] = match result.result {
            Some(Created::Error(error))
                if error.error_code() != Ok(ErrorCode::TopicAlreadyExists) =>
            {
                Err(error)
            }
            _ => layout_with_leaders(cx, &requested[at], deadline).await,
        };
    }
}

/// Describes a new topic once its partitions have leaders, or at `deadline`.
async fn layout_with_leaders(
    cx: &Context,
    topic: &TopicRef,
    deadline: Instant,
) -> Result<TopicLayout, Error> {
    let mut backoff = limits::Backoff::default();
    loop {
        let layout = cx.session.topic_layouts(std::slice::from_ref(topic)).await?.remove(0)?;
        let is_led = layout.partitions.iter().all(|partition| partition.leader.is_some());
        if is_led || !backoff.wait(deadline).await {
            return Ok(layout);
        }
    }
}

fn describe_topic(topic: TopicLayout) -> MetadataResponseTopic {
    let ids = |brokers: Vec<BrokerId>| brokers.into_iter().map(node_id).collect();
    let describe =
        |(partition_index, partition): (i32, PartitionLayout)| MetadataResponsePartition {
            error_code: partition.leader.map_or(code::LEADER_NOT_AVAILABLE, |_| code::NONE),
            partition_index,
            leader_id: partition.leader.map_or(-1, node_id),
            // Report an unknown leader epoch as -1 instead of guessing. After a guess that is too
            // high, clients would ignore later metadata with the real, lower epoch.
            leader_epoch: partition.leader_epoch.unwrap_or(-1),
            replica_nodes: ids(partition.replicas),
            isr_nodes: ids(partition.live_voters),
            offline_replicas: ids(partition.offline),
        };
    MetadataResponseTopic {
        // Consumers leave internal topics out of their patterns.
        is_internal: topic.name.as_str() == AUDIT_TOPIC,
        name: Some(topic.name.to_string()),
        topic_id: Uuid(topic.id.0),
        partitions: (0..).zip(topic.partitions).map(describe).collect(),
        ..Default::default()
    }
}

fn failed_topic(cx: &Context, topic: TopicRef, error: &Error) -> MetadataResponseTopic {
    let error_code = match errors::code(error) {
        code::REQUEST_TIMED_OUT => code::LEADER_NOT_AVAILABLE,
        code => code,
    };
    let (name, topic_id) = match topic {
        TopicRef::Name(name) => (Some(name), Uuid(0)),
        // The topic name can be null only from version 12 on. Older versions get an empty name.
        TopicRef::Id(id) => ((cx.version < 12).then(String::new), Uuid(id.0)),
    };
    MetadataResponseTopic { error_code, name, topic_id, ..Default::default() }
}
