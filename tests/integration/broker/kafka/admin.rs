//! Kafka's admin APIs, over the wire.

use bytes::Buf;
use tidelog_broker::config::HostPort;
use tidelog_broker::config::ports::free_ports;
use tidelog_broker::{Broker, Environment};
use tidelog_kafka_wire::messages::create_topics::{
    CreatableReplicaAssignment, CreatableTopic, CreatableTopicConfig,
};
use tidelog_kafka_wire::messages::describe_configs::{
    DescribeConfigsResource, DescribeConfigsResourceResult,
};
use tidelog_kafka_wire::messages::{
    self, alter_configs, alter_partition_reassignments, create_partitions, delete_records,
    delete_topics, describe_quorum, elect_leaders, incremental_alter_configs,
};
use tidelog_kafka_wire::{Call, Uuid, code, decode_response, encode_request};
use tidelog_metadata::ConfigSpec;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::cluster::{Cluster, WAIT_MAX};

const TOPIC: i8 = 2;
const BROKER: i8 = 4;

const SET: i8 = 0;
const DELETE: i8 = 1;
const APPEND: i8 = 2;
const SUBTRACT: i8 = 3;

/// A cluster with Kafka listeners, whose default partition count is 2.
struct Kafka {
    cluster: Cluster,
    ports: Vec<u16>,
}

impl Kafka {
    async fn start(brokers: u32) -> Self {
        let (mut cluster, ports) =
            (Cluster::prepare(brokers).await, free_ports(brokers as usize).unwrap());
        for (seat, port) in cluster.seats.iter_mut().zip(&ports) {
            let mut settings = seat.config.clone();
            settings.kafka.bind = Some(HostPort { host: "127.0.0.1".to_owned(), port: *port });
            settings.kafka.default_partitions = 2;
            let env = Environment::system(&seat.config).unwrap();
            seat.broker = Some(Broker::builder(settings, env).start().await.unwrap());
        }
        cluster.ready().await;
        Self { cluster, ports }
    }

    /// Sends a request to a broker in the newest version.
    async fn call<C: Call>(&self, broker: u32, request: C) -> C::Response {
        let version = *C::API.versions().end();
        let address = ("127.0.0.1", self.ports[broker as usize - 1]);
        let mut stream = TcpStream::connect(address).await.unwrap();
        let mut frame = encode_request(1, version, "test", &request);
        stream.write_all(&frame.copy_to_bytes(frame.remaining())).await.unwrap();
        let mut response = vec![0; stream.read_u32().await.unwrap() as usize];
        stream.read_exact(&mut response).await.unwrap();
        decode_response(version, response.into()).unwrap().1
    }

    async fn create(&self, topics: Vec<CreatableTopic>) -> Vec<i16> {
        let request = messages::CreateTopicsRequest { topics, ..Default::default() };
        self.call(1, request).await.topics.iter().map(|topic| topic.error_code).collect()
    }

    async fn configs(
        &self,
        broker: u32,
        kind: i8,
        name: &str,
    ) -> Vec<DescribeConfigsResourceResult> {
        let resource = DescribeConfigsResource {
            resource_type: kind,
            resource_name: name.to_owned(),
            configuration_keys: None,
        };
        let request = messages::DescribeConfigsRequest {
            resources: vec![resource],
            include_synonyms: true,
            ..Default::default()
        };
        self.call(broker, request).await.results.remove(0).configs
    }

    /// The configs that are set on a topic, as `name=value`.
    async fn overrides(&self, topic: &str) -> Vec<String> {
        let configs = self.configs(1, TOPIC, topic).await.into_iter();
        let set = configs.filter(|config| config.config_source == 1);
        set.map(|config| format!("{}={}", config.name, config.value.unwrap())).collect()
    }

    async fn alter(&self, kind: i8, name: &str, edits: &[(i8, &str, &str)]) -> i16 {
        let configs = edits.iter().map(|&(config_operation, name, value)| {
            let (name, value) = (name.to_owned(), Some(value.to_owned()));
            incremental_alter_configs::AlterableConfig { name, config_operation, value }
        });
        let resources = vec![incremental_alter_configs::AlterConfigsResource {
            resource_type: kind,
            resource_name: name.to_owned(),
            configs: configs.collect(),
        }];
        let request = messages::IncrementalAlterConfigsRequest { resources, validate_only: false };
        self.call(1, request).await.responses[0].error_code
    }

    /// Reassigns the first partitions of `orders`. `None` cancels a reassignment.
    async fn reassign(&self, targets: &[Option<&[i32]>]) -> Vec<i16> {
        let partitions = (0..).zip(targets).map(|(partition_index, replicas)| {
            let replicas = replicas.map(<[i32]>::to_vec);
            alter_partition_reassignments::ReassignablePartition { partition_index, replicas }
        });
        let topics = vec![alter_partition_reassignments::ReassignableTopic {
            name: "orders".to_owned(),
            partitions: partitions.collect(),
        }];
        let request = messages::AlterPartitionReassignmentsRequest { topics, ..Default::default() };
        let mut partitions = self.call(1, request).await.responses.remove(0).partitions;
        partitions.sort_by_key(|partition| partition.partition_index);
        partitions.iter().map(|partition| partition.error_code).collect()
    }

    /// The adding and the removing replicas of each reassignment in progress.
    async fn reassignments(&self) -> Vec<(Vec<i32>, Vec<i32>)> {
        let listed = self.call(1, messages::ListPartitionReassignmentsRequest::default()).await;
        let partitions = listed.topics.into_iter().flat_map(|topic| topic.partitions);
        partitions.map(|it| (it.adding_replicas, it.removing_replicas)).collect()
    }

    async fn wait_for_reassignments(&self) {
        let done = async {
            while !self.reassignments().await.is_empty() {
                tokio::time::sleep(std::time::Duration::from_millis(20)).await;
            }
        };
        tokio::time::timeout(WAIT_MAX, done).await.unwrap();
    }

    /// The partitions of `orders` that a broker hosts.
    async fn hosted(&self, broker: u32) -> Vec<i32> {
        let mut dirs = self.call(broker, messages::DescribeLogDirsRequest::default()).await.results;
        let replicas = dirs.remove(0).topics.into_iter().flat_map(|topic| topic.partitions);
        replicas.map(|replica| replica.partition_index).collect()
    }
}

fn topic(name: &str, configs: &[(&str, &str)]) -> CreatableTopic {
    let config = |&(name, value): &(&str, &str)| CreatableTopicConfig {
        name: name.to_owned(),
        value: Some(value.to_owned()),
    };
    CreatableTopic {
        name: name.to_owned(),
        num_partitions: -1,
        replication_factor: -1,
        assignments: Vec::new(),
        configs: configs.iter().map(config).collect(),
    }
}

fn assigned(name: &str, replicas: &[&[i32]]) -> CreatableTopic {
    let assignments = (0..).zip(replicas).map(|(partition_index, ids)| {
        CreatableReplicaAssignment { partition_index, broker_ids: ids.to_vec() }
    });
    CreatableTopic { assignments: assignments.collect(), ..topic(name, &[]) }
}

#[tokio::test(flavor = "multi_thread")]
async fn each_new_topic_gets_its_own_result() {
    let kafka = Kafka::start(1).await;
    let topics = vec![topic("orders", &[("preallocate", "TRUE")])];
    let request = messages::CreateTopicsRequest { topics, timeout_ms: -1, validate_only: true };
    let checked = kafka.call(1, request).await.topics.remove(0);
    assert_eq!((checked.num_partitions, checked.replication_factor), (2, 1), "{checked:?}");
    let preallocate = checked.configs.iter().flatten().find(|it| it.name == "preallocate");
    assert_eq!(preallocate.unwrap().value.as_deref(), Some("TRUE"), "Kafka echoes the text");

    let (topics, codes): (Vec<_>, Vec<_>) = [
        (topic("orders", &[]), code::NONE),
        (topic("a b", &[]), code::INVALID_TOPIC_EXCEPTION),
        (topic("config", &[("retention.hours", "1")]), code::INVALID_CONFIG),
        (CreatableTopic { num_partitions: 0, ..topic("empty", &[]) }, code::INVALID_PARTITIONS),
        (CreatableTopic { num_partitions: 1, ..assigned("both", &[&[1]]) }, code::INVALID_REQUEST),
        (assigned("elsewhere", &[&[2]]), code::INVALID_REPLICA_ASSIGNMENT),
    ]
    .into_iter()
    .unzip();
    assert_eq!(kafka.create(topics).await, codes);
    let again = vec![topic("twice", &[]), topic("orders", &[]), topic("twice", &[])];
    assert_eq!(kafka.create(again).await, [code::INVALID_REQUEST, code::TOPIC_ALREADY_EXISTS]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_topic_is_deleted_by_name_or_by_id() {
    let kafka = Kafka::start(1).await;
    let topics = vec![topic("a", &[]), topic("b", &[])];
    let created =
        kafka.call(1, messages::CreateTopicsRequest { topics, ..Default::default() }).await;
    let named = |name: &str| delete_topics::DeleteTopicState {
        name: Some(name.to_owned()),
        topic_id: Uuid(0),
    };
    let with_id = |topic_id| delete_topics::DeleteTopicState { name: None, topic_id };
    let topics =
        vec![named("a"), with_id(created.topics[1].topic_id), named("c"), with_id(Uuid(1))];
    let deleted =
        kafka.call(1, messages::DeleteTopicsRequest { topics, ..Default::default() }).await;
    let results: Vec<_> =
        deleted.responses.iter().map(|it| (it.name.as_deref(), it.error_code)).collect();
    let (no_name, no_id) = (code::UNKNOWN_TOPIC_OR_PARTITION, code::UNKNOWN_TOPIC_ID);
    assert_eq!(results, [(Some("a"), 0), (Some("b"), 0), (Some("c"), no_name), (None, no_id)]);
}

#[tokio::test(flavor = "multi_thread")]
async fn configs_are_described_with_their_source_synonyms_and_type() {
    let kafka = Kafka::start(1).await;
    assert_eq!(kafka.create(vec![topic("orders", &[("retention.ms", "5")])]).await, [0]);
    assert_eq!(kafka.alter(BROKER, "", &[(SET, "log.retention.ms", "7")]).await, code::NONE);

    let configs = kafka.configs(1, TOPIC, "orders").await;
    let retention = configs.iter().find(|config| config.name == "retention.ms").unwrap();
    assert_eq!((retention.config_source, retention.config_type), (1, 5));
    let synonyms: Vec<_> = (retention.synonyms.iter())
        .map(|it| (it.name.as_str(), it.value.as_deref().unwrap(), it.source))
        .collect();
    let inherited = "log.retention.ms";
    assert_eq!(
        synonyms,
        [("retention.ms", "5", 1), (inherited, "7", 3), (inherited, "604800000", 5)]
    );
    assert!(configs.iter().any(|it| it.name == "segment.index.bytes" && it.config_source == 5));

    let defaults = kafka.configs(1, BROKER, "").await;
    assert_eq!(defaults.iter().map(|it| &it.name).collect::<Vec<_>>(), [inherited]);
    let broker = kafka.configs(1, BROKER, "1").await;
    for (name, value) in [("broker.id", "1"), ("num.partitions", "2"), (inherited, "7")] {
        let config = broker.iter().find(|config| config.name == name).unwrap();
        assert_eq!(config.value.as_deref(), Some(value), "{name}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn configs_are_changed_incrementally_or_replaced() {
    const POLICY: &str = "cleanup.policy";
    let kafka = Kafka::start(1).await;
    assert_eq!(kafka.create(vec![topic("orders", &[("flush.ms", "5")])]).await, [0]);
    for (edit, code, policy) in [
        ((APPEND, POLICY, "compact"), code::NONE, "delete,compact"),
        ((SUBTRACT, POLICY, "delete"), code::NONE, "compact"),
        ((DELETE, "of.a.newer.kafka", ""), code::NONE, "compact"),
        ((SET, "of.a.newer.kafka", "1"), code::INVALID_CONFIG, "compact"),
        ((APPEND, "flush.ms", "1"), code::INVALID_CONFIG, "compact"),
        ((9, POLICY, "delete"), code::INVALID_REQUEST, "compact"),
    ] {
        assert_eq!(kafka.alter(TOPIC, "orders", &[edit]).await, code, "{edit:?}");
        assert_eq!(kafka.overrides("orders").await, [&format!("{POLICY}={policy}"), "flush.ms=5"]);
    }

    let (name, value) = ("segment.ms".to_owned(), Some("9".to_owned()));
    let resources = vec![alter_configs::AlterConfigsResource {
        resource_type: TOPIC,
        resource_name: "orders".to_owned(),
        configs: vec![alter_configs::AlterableConfig { name, value }],
    }];
    kafka.call(1, messages::AlterConfigsRequest { resources, validate_only: false }).await;
    assert_eq!(kafka.overrides("orders").await, ["segment.ms=9"]);

    let throttle = "leader.replication.throttled.rate";
    assert_eq!(kafka.alter(BROKER, "1", &[(SET, throttle, "1000")]).await, code::NONE);
    assert_eq!(kafka.alter(BROKER, "1", &[(DELETE, throttle, "")]).await, code::NONE);
    assert_eq!(kafka.alter(BROKER, "1", &[(SET, "log.roll.ms", "1")]).await, code::INVALID_REQUEST);
}

#[tokio::test(flavor = "multi_thread")]
async fn records_are_deleted_only_up_to_the_end_and_not_from_a_compacted_topic() {
    let kafka = Kafka::start(1).await;
    let topics = vec![topic("orders", &[]), topic("table", &[("cleanup.policy", "compact")])];
    assert_eq!(kafka.create(topics).await, [0, 0]);
    for (name, partition_index, offset, expected) in [
        ("orders", 0, -1, (code::NONE, 0)),
        ("orders", 0, 1, (code::OFFSET_OUT_OF_RANGE, -1)),
        ("orders", 0, -2, (code::OFFSET_OUT_OF_RANGE, -1)),
        ("orders", 2, 0, (code::UNKNOWN_TOPIC_OR_PARTITION, -1)),
        ("table", 0, 0, (code::POLICY_VIOLATION, -1)),
    ] {
        let partitions = vec![delete_records::DeleteRecordsPartition { partition_index, offset }];
        let topics = vec![delete_records::DeleteRecordsTopic { name: name.to_owned(), partitions }];
        let response =
            kafka.call(1, messages::DeleteRecordsRequest { topics, timeout_ms: 0 }).await;
        let result = &response.topics[0].partitions[0];
        assert_eq!((result.error_code, result.low_watermark), expected, "{name} {offset}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn replicas_go_where_they_are_assigned_and_a_reassignment_can_be_cancelled() {
    let mut kafka = Kafka::start(3).await;
    assert_eq!(kafka.create(vec![assigned("orders", &[&[2]])]).await, [0]);
    let assignments = vec![create_partitions::CreatePartitionsAssignment { broker_ids: vec![1] }];
    let topics = vec![create_partitions::CreatePartitionsTopic {
        name: "orders".to_owned(),
        count: 2,
        assignments: Some(assignments),
    }];
    let request = messages::CreatePartitionsRequest { topics, ..Default::default() };
    assert_eq!(kafka.call(3, request.clone()).await.results[0].error_code, code::NONE);
    assert_eq!(kafka.call(3, request).await.results[0].error_code, code::INVALID_PARTITIONS);
    assert_eq!((kafka.hosted(2).await, kafka.hosted(1).await), (vec![0], vec![1]));

    let codes = kafka.reassign(&[Some(&[1]), Some(&[9])]).await;
    assert_eq!(codes, [code::NONE, code::INVALID_REPLICA_ASSIGNMENT]);
    kafka.wait_for_reassignments().await;
    assert_eq!(kafka.hosted(1).await, [0, 1]);

    // A move to a stopped broker stays in progress.
    kafka.cluster.stop(3).await;
    assert_eq!(kafka.reassign(&[Some(&[3])]).await, [code::NONE]);
    assert_eq!(kafka.reassignments().await, [(vec![3], vec![1])]);
    let codes = kafka.reassign(&[None, None]).await;
    assert_eq!(codes, [code::NONE, code::NO_REASSIGNMENT_IN_PROGRESS]);
    kafka.wait_for_reassignments().await;
    assert_eq!(kafka.hosted(1).await, [0, 1]);
}

#[tokio::test(flavor = "multi_thread")]
async fn any_broker_elects_the_preferred_leader_and_describes_the_quorum() {
    let kafka = Kafka::start(3).await;
    assert_eq!(kafka.create(vec![assigned("orders", &[&[1, 2]])]).await, [0]);
    assert_eq!(kafka.reassign(&[Some(&[2, 1])]).await, [0]);
    let partitions =
        elect_leaders::TopicPartitions { topic: "orders".to_owned(), partitions: vec![0] };
    let request = messages::ElectLeadersRequest {
        topic_partitions: Some(vec![partitions]),
        ..Default::default()
    };
    let elect = async || {
        let response = kafka.call(3, request.clone()).await;
        response.replica_election_results[0].partition_result[0].error_code
    };
    // The brokers' own balancing may get there first.
    assert!([code::NONE, code::ELECTION_NOT_NEEDED].contains(&elect().await));
    assert_eq!(kafka.cluster.leader(3, "orders", 0).await, 2);
    assert_eq!(elect().await, code::ELECTION_NOT_NEEDED);

    let topics = vec![describe_quorum::TopicData {
        topic_name: "__cluster_metadata".to_owned(),
        partitions: vec![describe_quorum::PartitionData { partition_index: 0 }],
    }];
    for broker in 1..=3 {
        let response =
            kafka.call(broker, messages::DescribeQuorumRequest { topics: topics.clone() }).await;
        let quorum = &response.topics[0].partitions[0];
        assert_eq!((quorum.current_voters.len(), response.nodes.len()), (3, 3));
        let leader = quorum.current_voters.iter().find(|it| it.replica_id == quorum.leader_id);
        assert!(leader.unwrap().log_end_offset >= quorum.high_watermark, "{quorum:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn alter_configs_resets_only_the_omitted_configs_that_guard_nothing() {
    // A new config with an effect must stay, unless it is added here.
    const RESET: [&str; 12] = [
        "cleanup.policy",
        "compression.type",
        "delete.retention.ms",
        "max.compaction.lag.ms",
        "max.message.bytes",
        "message.timestamp.type",
        "min.cleanable.dirty.ratio",
        "min.compaction.lag.ms",
        "retention.bytes",
        "retention.ms",
        "segment.bytes",
        "segment.ms",
    ];
    let kafka = Kafka::start(1).await;
    for spec in ConfigSpec::all() {
        let name = spec.name();
        let value = ["true", "full", "cloudevents", "murmur2"]
            .into_iter()
            .find_map(|text| spec.canonical(text));
        let value = value
            .filter(|_| name != "key.partition.delimiter" && name != "remote.storage.enable")
            .unwrap_or_else(|| spec.default_value());
        assert_eq!(
            kafka.create(vec![topic(name, &[(name, &value)])]).await,
            [code::NONE],
            "{name}"
        );
        let implied = (name == "key.index").then(|| "key.hash=murmur2".to_owned());
        let set = Vec::from_iter(implied.into_iter().chain([format!("{name}={value}")]));
        assert_eq!(kafka.overrides(name).await, set);

        let resources = vec![alter_configs::AlterConfigsResource {
            resource_type: TOPIC,
            resource_name: name.to_owned(),
            configs: Vec::new(),
        }];
        let response =
            kafka.call(1, messages::AlterConfigsRequest { resources, validate_only: false }).await;
        assert_eq!(response.responses[0].error_code, code::NONE, "{name}");
        let stays = spec.has_effect() && !RESET.contains(&name);
        assert_eq!(kafka.overrides(name).await, if stays { set } else { Vec::new() }, "{name}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn alter_configs_keeps_what_queues_and_keys_rely_on() {
    let kafka = Kafka::start(1).await;
    for (name, config) in [
        ("queue.protection", ("max.message.bytes", "5000000")),
        ("key.index", ("cleanup.policy", "compact")),
    ] {
        assert_eq!(kafka.create(vec![topic(name, &[(name, "true"), config])]).await, [code::NONE]);
        let before = kafka.overrides(name).await;
        assert!(before.contains(&format!("{}={}", config.0, config.1)), "{before:?}");
        let resources = vec![alter_configs::AlterConfigsResource {
            resource_type: TOPIC,
            resource_name: name.to_owned(),
            configs: Vec::new(),
        }];
        kafka.call(1, messages::AlterConfigsRequest { resources, validate_only: false }).await;
        assert_eq!(kafka.overrides(name).await, before, "{name}");
    }
}
