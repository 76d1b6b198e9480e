"""A record that a topic accepts can be delivered and dead-lettered, or blocks no other."""

import pytest
from confluent_kafka import KafkaError
from harness.processes import wait_until
from harness.rdkafka import raises
from sqs.clients import Queue, bodies

from .operations import record

pytestmark = pytest.mark.tidelog_only

COMPRESSED = {"compression_type": "zstd", "message_max_bytes": 30_000_000}


def large(mebibytes):
    return [record(b"x" * (mebibytes << 20), b"k")]


def test_a_queues_topic_refuses_a_record_that_cannot_be_delivered(operator, rdkafka, name):
    operator.run("queue", "create", name)
    with raises(KafkaError.MSG_SIZE_TOO_LARGE):
        rdkafka.produce(name, large(18), **COMPRESSED)


def test_an_earlier_record_that_is_too_large_is_set_aside(operator, rdkafka, sqs, topic):
    rdkafka.produce(topic, large(18), **COMPRESSED)
    operator.run("queue", "create", topic, "--ordered")
    operator.run("queue", "send", topic, "next", "-k", "k")
    assert operator.take(topic, 1, "-f", "%V\\n") == ["4"]
    assert "offset 0 of partition 0 is set aside" in operator.run("queue", "describe", topic)
    wait_until(lambda: topic in operator.run("cluster", "health"), "the health warning")
    operator.run("queue", "send", topic, "last", "-k", "k")
    assert bodies(Queue(sqs, topic).receive()) == ["last"]


def test_a_compressed_record_fits_into_the_dead_letter_queue(operator, rdkafka, name):
    operator.run("queue", "create", name, "--ordered")
    rdkafka.produce(name, large(5), **COMPRESSED)
    operator.take(name, 1, "--then", "reject", "-f", "%V\\n")
    assert operator.take(f"{name}.dlq", 1, "-f", "%V\\n") == [str(5 << 20)]


def test_a_refused_dead_letter_does_not_block_its_key(operator, name):
    operator.run("queue", "create", name, "--ordered")
    operator.run("queue", "delete", f"{name}.dlq", "-y")
    operator.run("queue", "send", name, "poison", "next", "-k", "k")
    operator.take(name, 1, "--then", "reject")
    assert operator.take(name, 1) == ["next"]
    operator.run("queue", "create", name, "--ordered")
    assert operator.take(f"{name}.dlq", 1) == ["poison"]


@pytest.mark.slow
def test_a_backup_of_a_protected_topic_restores_a_record_above_its_limit(
    operator, rdkafka, topic, tmp_path
):
    rdkafka.produce(topic, large(17), **COMPRESSED)
    operator.run("topic", "config", topic, "--set", "queue.protection=true", "-y")
    operator.restore(topic, tmp_path)
    assert rdkafka.topic_config(topic)["queue.protection"].value == "true"


def test_a_due_time_in_microseconds_does_not_block_its_key(operator, rdkafka, name):
    operator.run("queue", "create", name, "--ordered")
    mistaken = record(b"never", b"k", (("tidelog-deliver-at", b"1798609679877220"),))
    rdkafka.produce(name, [mistaken, record(b"next", b"k")])
    assert operator.take(name, 1) == ["next"]
    assert "10 years ahead" in operator.run("queue", "describe", name)
