"""The admin client of confluent-kafka."""

import pytest
from confluent_kafka import (
    ConsumerGroupState,
    ConsumerGroupTopicPartitions,
    ConsumerGroupType,
    KafkaError,
    TopicCollection,
    TopicPartition,
)
from confluent_kafka.admin import (
    AlterConfigOpType,
    ConfigEntry,
    ConfigResource,
    ConfigSource,
    NewPartitions,
    NewTopic,
    OffsetSpec,
)
from harness.clusters import Cluster
from harness.processes import TIMEOUT_S, wait_until
from harness.rdkafka import Member, Rdkafka, raises, result, unique, wait_for_shares
from harness.records import numbered


def alter(rdkafka: Rdkafka, topic: str, operation: str, name: str, value: str | None) -> None:
    entry = ConfigEntry(name, value, incremental_operation=AlterConfigOpType[operation])
    resource = ConfigResource("topic", topic, incremental_configs=[entry])
    result(rdkafka.admin.incremental_alter_configs([resource]))


def wait_for_config(rdkafka: Rdkafka, topic: str, name: str, value: str) -> None:
    wait_until(lambda: rdkafka.topic_config(topic)[name].value == value, f"{name}={value}")


def test_the_cluster_lists_its_brokers(rdkafka: Rdkafka, cluster: Cluster) -> None:
    described = rdkafka.admin.describe_cluster().result(TIMEOUT_S)
    assert {node.id: f"{node.host}:{node.port}" for node in described.nodes} == cluster.addresses
    assert described.controller.id in cluster.ids
    assert described.cluster_id


def test_a_topic_is_created_extended_and_deleted(rdkafka: Rdkafka) -> None:
    topic = rdkafka.create_topic(partitions=2)
    result(rdkafka.admin.create_partitions([NewPartitions(topic, 3)]))
    rdkafka.wait_for_topic(topic, partitions=3)

    described = result(rdkafka.admin.describe_topics(TopicCollection([topic])))
    assert [len(partition.replicas) for partition in described.partitions] == [3, 3, 3]
    assert not described.is_internal

    result(rdkafka.admin.delete_topics([topic]))
    wait_until(lambda: topic not in rdkafka.topics(), "the topic to disappear")


@pytest.mark.slow
def test_each_of_many_topics_in_a_request_gets_its_own_result(rdkafka: Rdkafka) -> None:
    # More topics than a broker admits concurrent admin calls.
    admin, names = rdkafka.admin, [unique("many") for _ in range(70)]
    created = admin.create_topics([NewTopic(name, 1, 1) for name in ["not a name", *names]])
    with raises(KafkaError.TOPIC_EXCEPTION):
        created["not a name"].result(TIMEOUT_S)
    assert [created[name].result(TIMEOUT_S) for name in names] == [None] * len(names)
    wait_until(lambda: set(names) <= set(rdkafka.topics()), "the topics to appear")
    for future in admin.delete_topics(names).values():
        future.result(TIMEOUT_S)
    wait_until(lambda: set(names).isdisjoint(rdkafka.topics()), "the topics to disappear")


def test_authorized_operations_are_those_of_kafka(rdkafka: Rdkafka, topic: str, group: str) -> None:
    admin, shared = rdkafka.admin, {"DESCRIBE", "DESCRIBE_CONFIGS", "ALTER_CONFIGS"}
    cluster = admin.describe_cluster(include_authorized_operations=True).result(TIMEOUT_S)
    on_cluster = {operation.name for operation in cluster.authorized_operations}
    assert on_cluster == shared | {"CREATE", "ALTER", "CLUSTER_ACTION", "IDEMPOTENT_WRITE"}
    rdkafka.commit(group, topic, 0)
    described = result(admin.describe_consumer_groups([group], include_authorized_operations=True))
    on_group = {operation.name for operation in described.authorized_operations}
    assert on_group == shared | {"READ", "DELETE"}


def test_a_topic_gets_the_replicas_that_it_asks_for(rdkafka: Rdkafka) -> None:
    topic = unique("assigned")
    result(rdkafka.admin.create_topics([NewTopic(topic, 2, replica_assignment=[[2], [3]])]))
    rdkafka.wait_for_topic(topic, partitions=2)
    partitions = rdkafka.topics()[topic].partitions
    assert [partitions[number].replicas for number in range(2)] == [[2], [3]]


def test_validation_creates_nothing(rdkafka: Rdkafka) -> None:
    topic = unique("validated")
    result(rdkafka.admin.create_topics([NewTopic(topic, 1)], validate_only=True))
    assert topic not in rdkafka.topics()


INVALID_TOPICS = {
    "name": (NewTopic("not a name", 1), KafkaError.TOPIC_EXCEPTION),
    "replication factor": (NewTopic("invalid", 1, 5), KafkaError.INVALID_REPLICATION_FACTOR),
    "broker": (
        NewTopic("invalid", 1, replica_assignment=[[9]]),
        KafkaError.INVALID_REPLICA_ASSIGNMENT,
    ),
    "config name": (NewTopic("invalid", 1, config={"no.such": "1"}), KafkaError.INVALID_CONFIG),
    "config value": (
        NewTopic("invalid", 1, config={"retention.ms": "soon"}),
        KafkaError.INVALID_CONFIG,
    ),
}


@pytest.mark.parametrize(("new_topic", "code"), INVALID_TOPICS.values(), ids=INVALID_TOPICS)
def test_an_invalid_topic_is_rejected(rdkafka: Rdkafka, new_topic: NewTopic, code: int) -> None:
    with raises(code):
        result(rdkafka.admin.create_topics([new_topic]))


def test_a_topic_cannot_be_created_twice_or_shrunk(rdkafka: Rdkafka) -> None:
    topic = rdkafka.create_topic(partitions=2)
    with raises(KafkaError.TOPIC_ALREADY_EXISTS):
        result(rdkafka.admin.create_topics([NewTopic(topic, 2)]))
    with raises(KafkaError.INVALID_PARTITIONS):
        result(rdkafka.admin.create_partitions([NewPartitions(topic, 1)]))


def test_calls_on_a_missing_topic_fail(rdkafka: Rdkafka) -> None:
    admin, topic = rdkafka.admin, unique("missing")
    for futures in [
        admin.delete_topics([topic]),
        admin.create_partitions([NewPartitions(topic, 2)]),
        admin.describe_topics(TopicCollection([topic])),
        admin.describe_configs([ConfigResource("topic", topic)]),
    ]:
        with raises(KafkaError.UNKNOWN_TOPIC_OR_PART):
            result(futures)


def test_topic_configs_are_described_with_their_source(rdkafka: Rdkafka) -> None:
    config = {"retention.ms": "86400000", "segment.index.bytes": "1048576"}
    entries = rdkafka.topic_config(rdkafka.create_topic(config=config))
    overrides = {
        name: entry.value
        for name, entry in entries.items()
        if ConfigSource(entry.source) == ConfigSource.DYNAMIC_TOPIC_CONFIG
    }
    assert overrides == config
    assert entries["cleanup.policy"].value == "delete"
    assert entries["cleanup.policy"].is_default


def test_topic_configs_are_altered_one_by_one(rdkafka: Rdkafka, topic: str) -> None:
    alter(rdkafka, topic, "SET", "retention.ms", "86400000")
    wait_for_config(rdkafka, topic, "retention.ms", "86400000")
    alter(rdkafka, topic, "APPEND", "cleanup.policy", "compact")
    alter(rdkafka, topic, "SUBTRACT", "cleanup.policy", "delete")
    wait_for_config(rdkafka, topic, "cleanup.policy", "compact")
    alter(rdkafka, topic, "DELETE", "retention.ms", None)
    wait_for_config(rdkafka, topic, "retention.ms", "604800000")
    with raises(KafkaError.INVALID_CONFIG):
        alter(rdkafka, topic, "SET", "cleanup.policy", "never")


def test_a_broker_describes_its_configs(rdkafka: Rdkafka) -> None:
    entries = result(rdkafka.admin.describe_configs([ConfigResource("broker", "2")]))
    assert entries["num.partitions"].value == "1"
    assert entries["auto.create.topics.enable"].value == "true"


def test_deleting_records_moves_the_log_start(rdkafka: Rdkafka, topic: str) -> None:
    rdkafka.produce(topic, numbered(10))
    deleted = result(rdkafka.admin.delete_records([TopicPartition(topic, 0, 4)]))
    assert deleted.low_watermark == 4
    assert rdkafka.list_offset(topic, OffsetSpec.earliest()).offset == 4
    assert rdkafka.consume(topic, 6) == numbered(6, start=4)
    with raises(KafkaError.OFFSET_OUT_OF_RANGE):
        result(rdkafka.admin.delete_records([TopicPartition(topic, 0, 11)]))


@pytest.mark.parametrize(("protocol", "assignor"), [("classic", "range"), ("consumer", "uniform")])
def test_a_group_is_listed_described_and_deleted_once_empty(
    rdkafka: Rdkafka, topic: str, group: str, protocol: str, assignor: str
) -> None:
    admin, kind = rdkafka.admin, ConsumerGroupType[protocol.upper()]
    member = Member(rdkafka.consumer(group, group_protocol=protocol, client_id="reader"), topic)
    wait_for_shares([member], 1)

    def listed(state: ConsumerGroupState) -> bool:
        groups = admin.list_consumer_groups(states={state}, types={kind}).result(TIMEOUT_S)
        return group in [listing.group_id for listing in groups.valid]

    wait_until(lambda: listed(ConsumerGroupState.STABLE), "a stable group")
    assert not listed(ConsumerGroupState.EMPTY)
    described = result(admin.describe_consumer_groups([group]))
    assert (described.type, described.partition_assignor) == (kind, assignor)
    (found,) = described.members
    assert (found.client_id, found.host) == ("reader", "/127.0.0.1")
    assert found.assignment.topic_partitions == [TopicPartition(topic, 0)]

    member.consumer.commit(offsets=[TopicPartition(topic, 0, 0)], asynchronous=False)
    with raises(KafkaError.NON_EMPTY_GROUP):
        result(admin.delete_consumer_groups([group]))
    member.consumer.close()
    wait_until(lambda: listed(ConsumerGroupState.EMPTY), "an empty group")
    result(admin.delete_consumer_groups([group]))
    assert rdkafka.committed(group, topic) == {}
    with raises(KafkaError.GROUP_ID_NOT_FOUND):
        result(admin.delete_consumer_groups([group]))


def test_the_offsets_of_an_empty_group_are_altered(
    rdkafka: Rdkafka, topic: str, group: str
) -> None:
    rdkafka.commit(group, topic, 7)
    offsets = ConsumerGroupTopicPartitions(group, [TopicPartition(topic, 0, 2)])
    result(rdkafka.admin.alter_consumer_group_offsets([offsets]))
    request = ConsumerGroupTopicPartitions(group)
    (listed,) = result(rdkafka.admin.list_consumer_group_offsets([request])).topic_partitions
    assert (listed.topic, listed.partition, listed.offset) == (topic, 0, 2)
