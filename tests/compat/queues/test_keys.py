"""A key belongs to one partition, and a name to one group or queue at a time."""

import pytest
from confluent_kafka import KafkaError, KafkaException, ShareConsumer
from harness.amqp import Inbox
from harness.processes import wait_until

from .operations import record

pytestmark = pytest.mark.tidelog_only

KEYED = [record(b"v", b"k")]


def test_a_new_ordered_queue_refuses_a_key_in_another_partition(operator, rdkafka, name):
    operator.run("queue", "create", name, "--ordered", "-p", 2)
    accepted = []
    for partition in (0, 1):
        try:
            accepted += rdkafka.produce(name, KEYED, partition)
        except KafkaException as error:
            assert error.args[0].code() == KafkaError.INVALID_RECORD
    assert len(accepted) == 1


def test_the_broker_follows_the_topics_key_hash(operator, rdkafka):
    topic = rdkafka.create_topic(5, {"key.hash": "crc32"})
    operator.run("queue", "create", topic, "--ordered")
    keys = [f"key-{number}" for number in range(6)]
    for key in keys:
        operator.run("queue", "send", topic, "first", "-k", key)
    # librdkafka's default partitioner.
    rdkafka.produce(topic, [record(b"second", key.encode()) for key in keys], -1)
    places = operator.run("consume", topic, "--until", "end", "-f", "%k %p\\n").splitlines()
    assert (len(places), len(set(places))) == (12, 6)


def test_an_ordered_queue_on_an_existing_topic_keeps_its_producers(operator, rdkafka):
    topic = rdkafka.create_topic(5)
    keyed = [record(b"v", b"key-%d" % number) for number in range(20)]
    rdkafka.produce(topic, keyed, -1)
    operator.run("queue", "create", topic, "--ordered")
    rdkafka.produce(topic, keyed, -1)
    with pytest.raises(KafkaException) as refused:
        rdkafka.produce(topic, keyed, -1, partitioner="murmur2_random", acks="all")
    assert refused.value.args[0].code() == KafkaError.INVALID_RECORD


def test_keys_cannot_move_under_a_deduplication_window(operator, name):
    operator.run("queue", "create", name, "-p", 2, "--dedup-window", "1m")
    refused = operator.attempt("topic", "add-partitions", name, "--total", 3, "-y")
    assert "deduplication window" in refused.stderr
    refused = operator.attempt("topic", "config", name, "--set", "key.hash=crc32", "-y")
    assert "cannot change key.hash" in refused.stderr


@pytest.mark.slow
def test_a_share_group_gets_the_first_record_of_a_topic_that_it_awaited(
    cluster, operator, rdkafka, topic, group, name
):
    received = []

    def receives(value):
        received.extend(message.value() for message in consumer.poll(0.2) if not message.error())
        return value in received

    with ShareConsumer({"bootstrap.servers": cluster.bootstrap, "group.id": group}) as consumer:
        consumer.subscribe([topic, name])
        wait_until(lambda: receives(None) or group in operator.run("queue", "list"), "the group")
        operator.run("topic", "create", name, "-p", 1)
        operator.run("produce", name, stdin="first\n")
        wait_until(lambda: receives(b"first"), "the first record")

    refused = operator.attempt("consume", name, "-g", group, "--from", "start", "-n", 1)
    assert "is a share group" in refused.stderr


def test_an_auto_delete_queue_can_be_declared_again_at_once(cluster, channel, name):
    for _ in range(25):
        channel.queue_declare(name, durable=True, auto_delete=True)
        channel.queue_bind(name, "amq.direct", name)
        inbox = Inbox(channel, name, auto_ack=True)
        channel.basic_publish("amq.direct", name, b"pong", mandatory=True)
        inbox.wait(1)
        channel.basic_cancel(inbox.tag)
    logs = "".join(path.read_text() for path in cluster.folder.glob("broker?.*") if path.is_file())
    assert [line for line in logs.splitlines() if " ERROR " in line] == []
