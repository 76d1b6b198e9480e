"""A queue is a topic, so Kafka clients and AMQP clients see each other's messages."""

from dataclasses import replace

import pytest
from harness.amqp import Channel, drain, get, send
from harness.rdkafka import Rdkafka
from harness.records import numbered

pytestmark = pytest.mark.tidelog_only


def test_a_kafka_consumer_reads_a_message_that_is_already_acked(
    channel: Channel, queue: str, rdkafka: Rdkafka
) -> None:
    send(channel, queue, b"order", headers={"tenant": "a", "attempt": 2})
    get(channel, queue, auto_ack=True)
    (record,) = rdkafka.consume(queue, 1)
    headers = dict(record.headers)
    assert (record.value, headers["tenant"], headers["attempt"]) == (b"order", b"a", b"2")


@pytest.mark.slow
def test_a_queue_on_an_existing_topic_starts_empty_and_leaves_the_topic(
    channel: Channel, topic: str, rdkafka: Rdkafka
) -> None:
    old, new = numbered(2)
    rdkafka.produce(topic, [old])
    channel.queue_declare(topic)
    rdkafka.produce(topic, [replace(new, headers=(("tenant", b"a"),))])
    method, properties, body = get(channel, topic, auto_ack=True)
    assert (method.routing_key, properties.headers, body) == (topic, {"tenant": "a"}, new.value)
    assert drain(channel, topic) == []
    channel.queue_delete(topic)
    assert len(rdkafka.consume(topic, 2)) == 2


def test_a_consumer_is_told_of_the_headers_that_amqp_cannot_carry(
    channel: Channel, queue: str, rdkafka: Rdkafka
) -> None:
    (record,) = numbered(1)
    headers = (("large", b"x" * 100_000), ("too large", b"x" * 200_000), ("n" * 256, b"long name"))
    rdkafka.produce(queue, [replace(record, headers=headers)])
    _, properties, body = get(channel, queue)
    expected = {"large": "x" * 100_000, "x-tidelog-omitted-headers": 2}
    assert (properties.headers, body) == (expected, record.value)


def test_a_kafka_consumer_cannot_see_bcc(channel: Channel, queue: str, rdkafka: Rdkafka) -> None:
    send(channel, queue, b"memo", headers={"CC": ["visible"], "BCC": ["hidden"]})
    (record,) = rdkafka.consume(queue, 1)
    stored = b"".join(value for _, value in record.headers)
    assert (b"visible" in stored, b"hidden" in stored) == (True, False)
